from django.db import models


class Barriers(models.Model):  # type: ignore[misc]
    """An empty table that stands for the barriers' tables, which are in a schema of their own.

    `flush` truncates only the tables of models, so this one has a trigger that passes that on. The
    signal `post_migrate` would not do: migrations send it too, in production.
    """

    id = models.SmallIntegerField(primary_key=True)

    class Meta:
        default_permissions = ()

from typing import Any

from django.db import migrations, models

from quorumlock import barriers

_TRIGGER = """
CREATE OR REPLACE FUNCTION quorumlock.django_flush() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    TRUNCATE quorumlock.fences, quorumlock.keys;
    RETURN NULL;
END $$;

CREATE TRIGGER flush AFTER TRUNCATE ON quorumlock_barriers
    EXECUTE FUNCTION quorumlock.django_flush();
"""


def install(apps: Any, editor: Any) -> None:
    db = editor.connection
    if db.vendor == "postgresql":
        barriers.install(db)
        editor.execute(_TRIGGER, params=None)


class Migration(migrations.Migration):  # type: ignore[misc]
    initial = True
    operations = (
        migrations.CreateModel(
            "Barriers",
            [("id", models.SmallIntegerField(primary_key=True, serialize=False))],
            options={"default_permissions": ()},
        ),
        # Reversing it keeps the keys, whose loss would repeat payments.
        migrations.RunPython(install, migrations.RunPython.noop, hints={"model_name": "barriers"}),
    )

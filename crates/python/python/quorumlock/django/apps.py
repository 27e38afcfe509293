from django.apps import AppConfig


class QuorumlockConfig(AppConfig):  # type: ignore[misc]
    name = "quorumlock.django"
    label = "quorumlock"

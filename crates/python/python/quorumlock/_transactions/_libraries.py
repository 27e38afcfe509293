"""What the locks need of Django and SQLAlchemy. Neither is imported: a program has them or not."""

import sys

from . import _django, _owners, _sqlalchemy
from ._transaction import Transaction
from ._writes import Writes


def watch() -> bool:
    """Hooks into the libraries that are loaded by now, and returns whether there is any."""
    has_django = "django.db" in sys.modules and _django.watch()
    return ("sqlalchemy" in sys.modules and _sqlalchemy.watch()) or has_django


def open_transactions(writes: Writes) -> set[Transaction]:
    """The transactions in which these writes wait for a commit."""
    found = (
        subject if isinstance(subject, Transaction) else _sqlalchemy.unflushed(subject)
        for subject in writes.noted()
    )
    return {transaction for transaction in found if transaction and transaction.is_open()}


def owned() -> list[object]:
    """The caller's sessions and connections."""
    has_django = "django.db" in sys.modules and _django.watch()
    return _owners.owned() + (_django.connections() if has_django else [])

"""Sees the writes of Django's connections, and the end of their transactions."""

import sys
import threading
import weakref
from collections.abc import Callable
from typing import Any

from ._transaction import Transaction
from ._writes import may_write, recording

# The latest transaction of each connection.
_transactions = weakref.WeakKeyDictionary[object, Transaction]()
_this_thread = threading.local()


class _Callback:
    """Django calls this after a commit, and silently drops it after a rollback."""

    def __init__(self) -> None:
        self.transaction = Transaction(self)

    def __call__(self) -> None:
        self.transaction.end()


def watch() -> bool:
    """Returns whether Django's connections are being watched. Cheap after a thread's first call."""
    if "is_watched" in _this_thread.__dict__:
        return True

    modules: dict[str, Any] = sys.modules
    created = getattr(modules.get("django.db.backends.signals"), "connection_created", None)
    if created is None or modules["django"].VERSION < (4, 1):
        return False

    # A thread sees only its own connections, and the signal only those that open later.
    created.connect(_wrap)
    for connection in connections():
        _wrap(connection)
    _this_thread.is_watched = True
    return True


def connections() -> list[Any]:
    """The caller's connections."""
    modules: dict[str, Any] = sys.modules
    handler = getattr(modules.get("django.db"), "connections", None)
    if handler is None or not modules["django.conf"].settings.configured:
        return []
    return list(handler.all(initialized_only=True))


def _wrap(connection: Any, **_: object) -> None:
    if _execute not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _execute)  # The application's are popped off the end.


def _execute(
    execute: Callable[..., object], sql: object, params: object, many: bool, context: dict[str, Any]
) -> object:
    connection = context["connection"]
    if connection.in_atomic_block and (records := recording()) and may_write(sql):
        if _will_commit(connection):
            transaction = _transaction_of(connection)
            for writes in records:
                writes.note(transaction)
    return execute(sql, params, many, context)


def _will_commit(connection: Any) -> bool:
    """A `TestCase` never commits, and with manual commits Django runs no callbacks."""
    in_test = any(block._from_testcase for block in connection.atomic_blocks)
    return connection.commit_on_exit and not in_test


def _transaction_of(connection: Any) -> Transaction:
    """The callback belongs to the open savepoints, and so is dropped if they undo the write."""
    if (known := _transactions.get(connection)) and known.is_open():
        return known

    callback = _Callback()
    callback.transaction.users.add(connection)
    _transactions[connection] = callback.transaction

    # It goes first, since the application's callbacks start tasks that want the lock.
    connection.on_commit(callback)
    connection.run_on_commit.insert(0, connection.run_on_commit.pop())
    return callback.transaction

"""Sees the writes of SQLAlchemy's sessions and connections, and the end of their transactions.

The asynchronous classes wrap these, and run their events in the task's context.
"""

import contextlib
import sys
import weakref
from typing import Any

from . import _owners
from ._transaction import Transaction
from ._writes import may_write, recording

# By session, or else by the root transaction of a connection.
_transactions = weakref.WeakKeyDictionary[object, Transaction]()
# The session that has last begun on each connection.
_sessions = weakref.WeakKeyDictionary[object, weakref.ref[Any]]()
_watched: set[object] = set()


def watch() -> bool:
    """Returns whether SQLAlchemy is being watched. Cheap once that is so."""
    modules: dict[str, Any] = sys.modules

    engine = getattr(modules.get("sqlalchemy"), "Engine", None)  # From 2.0 on.
    if engine is None:
        return False
    if engine not in _watched:
        _listen(engine, begin=_owners.handle_begin, before_cursor_execute=_handle_statement)

    session = getattr(modules.get("sqlalchemy.orm"), "Session", None)
    if session and session not in _watched:
        _listen(
            session,
            after_transaction_create=_handle_create,
            after_begin=_handle_begin,
            do_orm_execute=_handle_query,
            after_attach=_handle_use,
            after_commit=_handle_commit,
            after_transaction_end=_handle_end,
        )
    return True


def _listen(target: object, **listeners: Any) -> None:
    """Ours go first, since the application's `after_commit` starts tasks that want the lock."""
    event: Any = sys.modules["sqlalchemy.event"]
    for name, listener in listeners.items():
        event.listen(target, name, listener, insert=True)
    _watched.add(target)


def unflushed(session: Any) -> Transaction | None:
    """Returns the session's transaction if it has changes that a flush will write."""
    with contextlib.suppress(RuntimeError):  # A thread that the block has started is using it.
        if session.in_transaction() and (session.new or session.dirty or session.deleted):
            return _transaction_of_session(session)
    return None


# ---- Writes


def _handle_statement(connection: Any, _: object, statement: str, *rest: object) -> None:
    if (records := recording()) and may_write(statement):
        if transaction := _transaction_of(connection):
            for writes in records:
                writes.note(transaction)


def _handle_query(state: Any) -> None:
    _handle_use(state.session)


def _handle_use(session: object, *_: object) -> None:
    for writes in recording():
        writes.note(session)


def _transaction_of(connection: Any) -> Transaction | None:
    root = connection.get_transaction()
    if root is None or connection._is_autocommit_isolation():
        return None

    # A session's end counts even if the connection's transaction goes on, as around a test.
    reference = _sessions.get(connection)
    if (session := reference() if reference else None) and session.in_transaction():
        transaction = _transaction_of_session(session)
    else:
        transaction = _transaction_of_root(root)

    transaction.users.add(connection)
    return transaction


def _transaction_of_root(root: object) -> Transaction:
    """A connection announces only that it is about to commit. It drops `root` afterwards."""
    if (transaction := _transactions.get(root)) is None:
        weak = weakref.ref(root)
        transaction = Transaction(root, lambda: getattr(weak(), "is_active", False))
        _transactions[root] = transaction
    return transaction


def _transaction_of_session(session: object) -> Transaction:
    if (transaction := _transactions.get(session)) is None:
        transaction = _transactions[session] = Transaction(session)
        transaction.users.add(session)
    return transaction


# ---- The life of a session's transaction


def _handle_create(session: object, transaction: Any) -> None:
    if transaction.parent is None:
        _owners.handle_begin(session)
        _handle_use(session)


def _handle_begin(session: object, _: object, connection: object) -> None:
    _sessions[connection] = weakref.ref(session)
    _owners.handle_begin(session)


def _handle_commit(session: Any) -> None:
    if session in _transactions and not session.in_nested_transaction():
        _end(session)


def _handle_end(session: object, transaction: Any) -> None:
    if transaction.parent is None:
        _end(session)


def _end(session: object) -> None:
    if transaction := _transactions.pop(session, None):
        transaction.end()

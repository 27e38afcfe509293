"""Sees the writes of SQLAlchemy's sessions and connections, and the end of their transactions.

The asynchronous classes wrap these, and run their events in the task's context.
"""

import contextlib
import functools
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
_watched: dict[object, object] = {}


def watch() -> bool:
    """Returns whether SQLAlchemy is being watched. Cheap once that is so."""
    if len(_watched) == 2:  # Its dialects and its sessions.
        return True
    modules: dict[str, Any] = sys.modules

    dialect = getattr(modules.get("sqlalchemy"), "Dialect", None)  # From 2.0 on.
    if dialect is None:
        return False

    # An engine's events, or a session's `do_orm_execute`, would slow every query noticeably.
    if _is_new(dialect):
        names = ("do_execute", "do_executemany", "do_execute_no_params")
        _listen(dialect, **dict.fromkeys(names, _handle_statement))

    session = getattr(modules.get("sqlalchemy.orm"), "Session", None)
    if session and _is_new(session):
        _listen(
            session,
            after_begin=_handle_begin,
            after_attach=_handle_use,
            after_commit=_handle_commit,
            after_transaction_end=_handle_end,
        )
        _watch_creation(session)
        _find_begun_sessions()
    return True


def _is_new(target: object) -> bool:
    """True once, for one thread."""
    return target not in _watched and _watched.setdefault(target, mine := object()) is mine


def _listen(target: object, **listeners: Any) -> None:
    """Ours go first, since the application's `after_commit` starts tasks that want the lock."""
    event: Any = sys.modules["sqlalchemy.event"]
    for name, listener in listeners.items():
        event.listen(target, name, listener, insert=True)


def _watch_creation(session_class: Any) -> None:
    """There is no event for it. A session's first event can come after the request for a lock."""
    initialize = session_class.__init__

    @functools.wraps(initialize)
    def initialize_and_tell(self: object, *args: object, **kwargs: object) -> None:
        initialize(self, *args, **kwargs)
        _owners.handle_new_session(self)

    session_class.__init__ = initialize_and_tell


def _find_begun_sessions() -> None:
    """Catches up on `after_begin`, if the client is older than the import. No public call can."""
    everyone: Any = getattr(sys.modules["sqlalchemy.orm.session"], "_sessions", None)
    for reference in everyone.valuerefs() if everyone else ():
        if session := reference():
            begun = getattr(session.get_transaction(), "_connections", {})
            for connection, *_ in begun.copy().values():
                _sessions[connection] = weakref.ref(session)


def unflushed(session: Any) -> Transaction | None:
    """Returns the session's transaction if it has changes that a flush will write."""
    with contextlib.suppress(RuntimeError):  # A thread that the block has started is using it.
        if session.in_transaction() and (session.new or session.dirty or session.deleted):
            return _transaction_of_session(session)
    return None


# ---- Writes


def _handle_statement(_: object, statement: str, *rest: Any) -> None:
    context = rest[-1]
    if not (records := recording()) or context is None:
        return

    connection = context.root_connection
    reference = _sessions.get(connection)
    session = reference() if reference else None
    transaction = _transaction_of(connection, session) if may_write(statement) else None

    # The rows that a session reads can be changed without any event.
    if subject := transaction or session:
        for writes in records:
            writes.note(subject)


def _handle_use(session: object, *_: object) -> None:
    for writes in recording():
        writes.note(session)


def _transaction_of(connection: Any, session: Any) -> Transaction | None:
    root = connection.get_transaction()
    autocommit = getattr(connection.connection.dbapi_connection, "autocommit", None)
    if root is None or autocommit is True or connection._is_autocommit_isolation():
        return None

    # A session's end counts even if the connection's transaction goes on, as around a test.
    if session and session.in_transaction():
        return _transaction_of_session(session)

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


def _handle_begin(session: object, _: object, connection: object) -> None:
    _sessions[connection] = weakref.ref(session)


def _handle_commit(session: Any) -> None:
    if _transactions and session in _transactions and not session.in_nested_transaction():
        _end(session)


def _handle_end(session: object, transaction: Any) -> None:
    if _transactions and transaction.parent is None:
        _end(session)


def _end(session: object) -> None:
    if transaction := _transactions.pop(session, None):
        transaction.end()

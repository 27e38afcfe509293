"""Tells whether a request comes from the code that will end a transaction, and so must not wait.

SQLAlchemy has no current session, so the evidence is who has created or used one:
1. A task, thread or executor's call owns what its blocks have written through.
2. A context, and its copies, own a session that it has written through or that is the only one that
   it has created. A caller that awaits a task or a thread would otherwise wait for itself.
3. A task that creates a session inherits nothing. uvicorn can copy a request's context from the
   previous request on its connection.
"""

import sys
import threading
import weakref
from collections.abc import Iterable
from contextvars import Context, ContextVar

from .._stack._callers import Job, executor_job, running_task
from ._thread_pool import host_task
from ._transaction import Transaction

Reference = weakref.ref[object]

# Enough to know that there are several, even if some of them end.
_MAX_CREATED = 8

# Each with the executor's call that wrote, if any: all calls of a thread share one context.
_written: ContextVar[frozenset[tuple[Reference, Job | None]]] = ContextVar(
    "quorumlock.written", default=frozenset()
)
_created: ContextVar[tuple[Reference, ...]] = ContextVar("quorumlock.created", default=())

# FastAPI runs each `def` of a request in a context that it then discards, so these go by the task.
_written_by = weakref.WeakKeyDictionary[object, weakref.WeakSet[object]]()
_created_on_threads = weakref.WeakSet[object]()


def handle_new_session(session: object) -> None:
    if running_task():
        _written.set(frozenset())
    elif host := host_task():
        _created_on_threads.add(host)
        return
    elif threading.current_thread() is not threading.main_thread():
        return  # It may be an executor's, whose next call has the same context.

    earlier = [each for each in _created.get()[-_MAX_CREATED:] if each()]
    _created.set((*earlier, weakref.ref(session)))


def adopt(users: Iterable[object]) -> None:
    """Makes the caller an owner of these sessions and connections."""
    users = list(users)
    if task := _task():
        _written_by.setdefault(task, weakref.WeakSet()).update(users)

    job = None
    if running_task():  # Nothing shows that another task has a connection of its own.
        connection = getattr(sys.modules.get("sqlalchemy"), "Connection", ())
        users = [user for user in users if not isinstance(user, connection)]
    else:
        job = executor_job()
    _written.set(frozenset([*_still_written(), *((weakref.ref(user), job) for user in users)]))


def adopt_from(child: Context) -> None:
    """Makes the caller an owner of what the blocks of a finished thread have written through."""
    if written := child.get(_written, frozenset()) - _written.get():
        adopt(user for reference, _ in written if (user := reference()))


def owned() -> list[object]:
    """The caller's sessions and connections."""
    task = _task()
    own = list(_written_by.get(task, ())) if task else []
    if task in _created_on_threads:
        return own

    created = [session for each in _created.get() if (session := each())]
    written = [user for each, _ in _still_written() if (user := each())]
    return own + written + (created if len(created) == 1 else [])


def is_among(transaction: Transaction, users: list[object]) -> bool:
    return any(user in transaction.users for user in users)


def _task() -> object | None:
    running = running_task()
    return running() if running else host_task()


def _still_written() -> list[tuple[Reference, Job | None]]:
    def is_running(job: Job) -> bool:
        return (call := job()) is not None and not call.future.done()

    return [(user, job) for user, job in _written.get() if user() and (not job or is_running(job))]

"""Tells whether a request comes from the code that will end a transaction, and so must not wait.

SQLAlchemy has no current session, so the evidence is who has used one. A context owns the sessions
and connections through which its blocks have written, and the last session that it has begun.
Its copies inherit them, since a caller that awaits a task or a thread would wait for itself too.
"""

import asyncio
import sys
import threading
import weakref
from collections.abc import Iterable
from contextvars import Context, ContextVar
from typing import Any

from .._diagnostics._hints import running_task
from .._stack._callers import Job, executor_job
from ._transaction import Transaction

Reference = weakref.ref[object]

# Each with the executor's call that wrote, if any: all calls of a thread share one context.
_written: ContextVar[frozenset[tuple[Reference, Job | None]]] = ContextVar(
    "quorumlock.written", default=frozenset()
)
# Only the last, or each task would own the sessions that its parent began for earlier tasks.
_begun: ContextVar[Reference | None] = ContextVar("quorumlock.begun", default=None)
# FastAPI runs each `def` of a request in a context that it then discards.
_by_task = weakref.WeakKeyDictionary[object, weakref.WeakSet[object]]()


def handle_begin(user: object) -> None:
    if running_task() or threading.current_thread() is threading.main_thread():
        _begun.set(weakref.ref(user))


def adopt(users: Iterable[object]) -> None:
    """Makes the caller an owner of these sessions and connections."""
    users = list(users)
    if task := _anyio_host():
        _by_task.setdefault(task, weakref.WeakSet()).update(users)

    job = None if running_task() else executor_job()
    _written.set(frozenset([*_still_written(), *((weakref.ref(user), job) for user in users)]))


def adopt_from(child: Context) -> None:
    """Makes the caller an owner of what the blocks of a finished thread have written through."""
    if written := child.get(_written):
        adopt(user for reference, _ in written if (user := reference()))


def owned() -> list[object]:
    """The caller's sessions and connections."""
    references = [user for user, _ in _still_written()]
    users = [each() for each in (*references, _begun.get()) if each]

    task = _anyio_host() or ((running := running_task()) and running())
    return [*filter(None, users), *(_by_task.get(task, ()) if task else ())]


def is_among(transaction: Transaction, users: list[object]) -> bool:
    return any(user in transaction.users for user in users)


def _still_written() -> list[tuple[Reference, Job | None]]:
    def is_running(job: Job) -> bool:
        return (call := job()) is not None and not call.future.done()

    return [(user, job) for user, job in _written.get() if user() and (not job or is_running(job))]


def _anyio_host() -> asyncio.Task[object] | None:
    """The task that awaits this thread of anyio's pool. It has no public way to tell."""
    local: Any = getattr(sys.modules.get("anyio._core._eventloop"), "threadlocals", None)
    return getattr(getattr(local, "current_cancel_scope", None), "_host_task", None)

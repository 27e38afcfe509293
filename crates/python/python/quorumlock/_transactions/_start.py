"""Starts and awaits an acquisition, with regard for the locks that this process keeps."""

from collections.abc import Awaitable

from .._backend._connection import Connection
from .._diagnostics._hints import is_other_task_of_loop
from .._native import Acquisition, Guard
from .._options._request import Request
from .._stack._callers import running_task
from . import _kept, _thread_pool
from ._reentry import Reentry

Started = Acquisition[Guard] | Reentry

# For a commit that a thread has already begun. No other can begin while the loop is blocked.
_LOOP_SECONDS = 0.1


def start(connection: Connection, request: Request, *, is_blocking: bool) -> Started:
    if not _kept.locks:
        return connection.acquire(request)
    if reentry := Reentry.of(connection, request):
        return reentry

    # A synchronous wait on an event loop would stop the task that has to commit.
    if is_blocking and (task := running_task()):
        rivals = _kept.overlapping(connection, request)
        if any(is_other_task_of_loop(rival.task, task) for rival in rivals):
            request = request.only(request.resources)
            request.wait = (
                _LOOP_SECONDS if request.wait is None else min(request.wait, _LOOP_SECONDS)
            )
    return connection.acquire(request)


def finish(started: Started, connection: Connection, request: Request) -> Guard:
    if (host := _thread_pool.host_task()) is None:
        return _finish(started, connection, request)

    with _thread_pool.Waiter(host) as waiter:
        if _kept.locks and _kept.overlapping(connection, request):
            waiter.lend()
        return _finish(started, connection, request)


def _finish(started: Started, connection: Connection, request: Request) -> Guard:
    return started.finish() if type(started) is Reentry else connection.finish(started, request)


def finish_async(started: Started, connection: Connection, request: Request) -> Awaitable[Guard]:
    if type(started) is Reentry:
        return started.finish_async()
    return connection.finish_async(started, request)

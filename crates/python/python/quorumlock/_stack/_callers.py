"""Numbers the jobs that request locks, so that the PostgreSQL client can tell which are nested.

A task's address or a thread's ID will not do, because a lock can outlive the call that took it.
After `wait_for(lock.acquire_async())`, an unrelated task gets the same address, and after
`to_thread(lock.acquire)`, an unrelated job gets the same thread. Both would pass the queue.
"""

import asyncio
import itertools
import sys
import threading
import weakref
from contextvars import ContextVar
from types import FrameType
from typing import Any

# A call in a `ThreadPoolExecutor`.
Job = weakref.ref[Any]
# Weak, so that a lock does not keep an abandoned task alive.
TaskRef = weakref.ref[asyncio.Task[Any]]

_numbers = itertools.count()
# A job and its number. Other jobs get copies of a context, so the number alone is not enough.
_latest: ContextVar[tuple[object, int]] = ContextVar("quorumlock.caller")


def current() -> int:
    """The number of the running job."""
    job = _running_job()
    latest = _latest.get(None)
    if latest is not None and latest[0] == job:
        return latest[1]

    number = next(_numbers)
    _latest.set((job, number))
    return number


def inherit() -> None:
    """Makes the running job continue the one from which its context was copied."""
    if (latest := _latest.get(None)) is not None:
        _latest.set((_running_job(), latest[1]))


def _running_job() -> object:
    """Identifies the task, or else the call in a `ThreadPoolExecutor`, or else the thread."""
    if task := running_task():
        return task

    # The main thread is no executor's, and so needs no walk up a stack that may be deep.
    thread = threading.get_ident()
    return thread if thread == threading.main_thread().ident else executor_job() or thread


def running_task() -> TaskRef | None:
    # Every acquisition asks. Outside a loop, `current_task` alone would cost it an exception.
    loop = asyncio._get_running_loop()
    task = asyncio.current_task(loop) if loop else None
    return weakref.ref(task) if task else None


def executor_job() -> Job | None:
    """An executor runs all calls of a thread in one context. Only the stack tells them apart."""
    frame: FrameType | None = sys._getframe().f_back
    while frame is not None:
        if frame.f_code.co_qualname == "_WorkItem.run":
            if frame.f_globals.get("__name__") == "concurrent.futures.thread":
                return weakref.ref(frame.f_locals["self"])
        frame = frame.f_back
    return None

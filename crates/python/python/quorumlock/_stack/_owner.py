"""Identifies the owner of a reentrant lock: the running task, or else the greenlet or thread.

Invariant: code that can run concurrently never has the same owner, since that would be a second
holder. So owners are objects, whose IDs could be reused, and doubtful callers are refused.
"""

import asyncio
import inspect
import sys
import threading
import weakref
from types import FrameType
from typing import Any, NamedTuple

# The modules that run functions on pool threads, and the functions that return inside a block.
_POOLS = ("anyio._backends.", "asgiref.", "concurrent.futures.")
_ENTERING = ("__enter__", "enter_context")
# The module that runs IPython's cells, and the first frame of a worker of `multiprocessing`.
_SHELL, _WORKER = "IPython.core.interactiveshell", "BaseProcess._bootstrap"


class Owner(NamedTuple):
    """Weak references, so that a lock does not keep an abandoned task or greenlet alive."""

    task: weakref.ref[Any] | None
    greenlet_or_thread: weakref.ref[Any]


class _Thread:
    """Stands for one thread. `threading` reuses its own objects for threads that C code starts."""


_local = threading.local()


def current_owner() -> Owner:
    """Raises `RuntimeError` if unrelated work could be taken for the caller."""
    try:
        task = asyncio.current_task()
    except RuntimeError:
        _refuse_shared_thread()
        return Owner(None, weakref.ref(_greenlet_or_thread()))

    if task is None:
        raise RuntimeError(
            "a reentrant lock has no owner in an event loop's callback; take it in a task"
        )
    # The task alone is not enough: while it blocks under gevent, other greenlets see it as theirs.
    return Owner(weakref.ref(task), weakref.ref(_greenlet_or_thread()))


def _greenlet_or_thread() -> object:
    module: Any = sys.modules.get("greenlet")
    if hasattr(module, "getcurrent"):  # Another thread may still be importing it.
        greenlet = module.getcurrent()
        # SQLAlchemy runs a task's synchronous code in a greenlet, as part of that task.
        while getattr(greenlet, "__sqlalchemy_greenlet_provider__", False):
            greenlet = greenlet.parent
        # A main greenlet counts as its thread, which was the owner before the module was imported.
        if greenlet.parent is not None:
            return greenlet

    if not hasattr(_local, "thread"):
        _local.thread = _Thread()
    return _local.thread


def _refuse_shared_thread() -> None:
    """Raises if the thread will go on to other work while the caller's block is open."""
    frame: FrameType = sys._getframe()
    while caller := frame.f_back:
        if frame.f_code.co_flags & (inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR):
            raise RuntimeError("a reentrant lock has no owner in a coroutine outside asyncio")

        # IPython runs each cell from a coroutine, and a forked worker has its parent's frames.
        # Neither goes on to other work, as another coroutine that calls `exec` could.
        module = str(caller.f_globals.get("__name__"))
        if module == _SHELL or frame.f_code.co_qualname == _WORKER:
            return

        if frame.f_code.co_name in _ENTERING and module.startswith(_POOLS):
            raise RuntimeError(
                "a reentrant lock has no owner in a `def` dependency, or another block that a"
                " thread pool only enters: that thread's next job would nest in it; use the lock's"
                " `run_in_thread` in an `async def` endpoint"
            )
        frame = caller

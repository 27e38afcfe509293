"""Keeps waiters from taking all threads of anyio's pool, on which FastAPI runs each `def`.

A request that keeps a lock needs another of those threads before it commits. So while a lock is
kept, each waiter lends its place back to the pool.
"""

import asyncio
import contextlib
import sys
from typing import Any

_waiters: set["Waiter"] = set()


def host_task() -> asyncio.Task[object] | None:
    """The task that awaits this thread of the pool. anyio has no public way to tell."""
    local: Any = getattr(sys.modules.get("anyio._core._eventloop"), "threadlocals", None)
    return local and getattr(getattr(local, "current_cancel_scope", None), "_host_task", None)


def lend_places() -> None:
    for waiter in _waiters.copy():
        waiter.lend()


class Waiter:
    """A wait on a thread of the pool, for the length of a `with` block."""

    def __init__(self, host: asyncio.Task[object]) -> None:
        self._loop = host.get_loop()
        self._place = [True]  # A flag that only one thread can pop.
        self._changes = [-1, +1]  # The loan comes first, whichever thread reaches the loop first.

    def __enter__(self) -> "Waiter":
        _waiters.add(self)
        return self

    def __exit__(self, *exception: object) -> None:
        _waiters.discard(self)
        if not self._take_place():
            self._resize()

    def lend(self) -> None:
        if self._take_place():
            self._resize()

    def _take_place(self) -> bool:
        try:
            return self._place.pop()
        except IndexError:
            return False

    def _resize(self) -> None:
        async def resize() -> None:  # Older versions of anyio need a task.
            pool: Any = sys.modules["anyio.to_thread"]
            pool.current_default_thread_limiter().total_tokens += self._changes.pop()

        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(lambda: self._loop.create_task(resize()))

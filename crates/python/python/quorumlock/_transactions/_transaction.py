"""An open transaction of the application, whichever library runs it."""

import asyncio
import weakref
from collections.abc import Callable
from typing import Protocol


class Dependent(Protocol):
    """A lock that is kept for a transaction."""

    def release_if_unused(self, *, in_background: bool) -> Callable[[], None] | None: ...


class Transaction:
    """It ends with a call of `end`, or when its `anchor` is deallocated.

    `users` are the session and the connections through which it runs. `is_active` is for an anchor
    whose library announces no end.
    """

    def __init__(self, anchor: object, is_active: Callable[[], bool] | None = None) -> None:
        self.users = weakref.WeakSet[object]()
        self.locks: set[Dependent] = set()
        self.has_warned = False
        self._is_active = is_active
        self._anchor: weakref.ref[object] | None = weakref.ref(anchor, self._handle_collected)

    def is_open(self) -> bool:
        return self._anchor is not None and (self._is_active is None or self._is_active())

    def end(self) -> None:
        """Waits for the releases, so that what follows the commit finds the locks free."""
        # An asynchronous session's event must not block its loop.
        self._end(in_background=asyncio._get_running_loop() is not None)

    def _handle_collected(self, _: object) -> None:
        self._end(in_background=True)

    def _end(self, *, in_background: bool) -> None:
        self._anchor = None
        waits = [lock.release_if_unused(in_background=in_background) for lock in self.locks.copy()]
        for wait in filter(None, waits):
            wait()

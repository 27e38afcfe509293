"""A request for a lock, and the blocks that run under it."""

import asyncio
import logging
import os
import threading
from collections.abc import Callable
from typing import NamedTuple, ParamSpec, TypeVar

from ._connection import Connection
from ._decorator import decorate
from ._errors import Error, InvalidArgument, LockLost
from ._held import Held, unreleased
from ._native import Guard
from ._request import Request
from ._wait import Interrupt, wait, wait_async

P = ParamSpec("P")
T = TypeVar("T")

_log = logging.getLogger("quorumlock")


class _Block(NamedTuple):
    owner: object
    held: Held
    pid: int
    interrupt: Interrupt | None = None

    def failure(self, raised: BaseException | None) -> BaseException | None:
        """Treats the holder's `sys.exit(0)` as success, so it hides no loss and repeats no job."""
        exits = isinstance(raised, SystemExit) and raised.code in (0, None)
        return None if exits and self.pid == os.getpid() else raised


class Lock:
    """A request from `Redlock.lock`: a context manager, sync or async, and a decorator.

    Threads and tasks can share one, and each use is an acquisition of its own. It is not reentrant.

    If the lock is lost, an `async with` body is cancelled, and leaving either kind of block raises
    `LockLost`. An exception from the body takes precedence and gets the loss as a note.
    """

    def __init__(self, connection: Connection, request: Request) -> None:
        self._connection = connection
        self._request = request
        self._blocks: list[_Block] = []

    def __repr__(self) -> str:
        return f"<quorumlock.Lock {self._request.names!r}>"

    def acquire(self) -> Held:
        """Waits for the lock, which stays held until `Held.release` or the end of the process.

        Raises `Unavailable` when the wait ends without it.
        """
        self._refuse_periodic()
        return unreleased.keep(self._acquire())

    async def acquire_async(self) -> Held:
        """As `acquire`. Cancellation rolls the attempt back."""
        self._refuse_periodic()
        return unreleased.keep(await self._acquire_async())

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        return decorate(function, lambda *args, **kwargs: Lock(self._connection, self._request))

    def __enter__(self) -> Held:
        self._refuse_second_entry()
        held = self._acquire()
        self._blocks.append(_Block(_owner(), held, os.getpid()))
        return held

    def __exit__(self, kind: object, raised: BaseException | None, traceback: object) -> None:
        block = self._leave()
        held, raised = block.held, block.failure(raised)
        try:
            try:
                if raised is None and (recording := held._guard.complete_period()):
                    wait(recording)
            except Error as error:
                _log.warning("%s", error)
            finally:
                held.release()
        except Error as error:
            _report(error, raised)

    async def __aenter__(self) -> Held:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("`async with` on a lock needs an asyncio task")
        self._refuse_second_entry()
        held = await self._acquire_async()
        self._blocks.append(_Block(task, held, os.getpid(), Interrupt(task, held._guard.lost())))
        return held

    async def __aexit__(
        self, kind: object, raised: BaseException | None, traceback: object
    ) -> None:
        block = self._leave()
        held, interrupt, raised = block.held, block.interrupt, block.failure(raised)
        cancelled = interrupt and interrupt.stop() and isinstance(raised, asyncio.CancelledError)
        try:
            try:
                if raised is None and (recording := held._guard.complete_period()):
                    await wait_async(recording)
            except Error as error:
                _log.warning("%s", error)
            finally:
                await held.release_async()
        except Error as error:
            _report(error, None if cancelled else raised)

    def _acquire(self) -> Held:
        acquisition = self._connection.client.acquire(self._request)
        return self._held(self._connection.wait(acquisition))

    async def _acquire_async(self) -> Held:
        acquisition = self._connection.client.acquire(self._request)
        return self._held(await wait_async(acquisition))

    def _held(self, guard: Guard) -> Held:
        if guard.period_is_unknown():
            _log.warning("%r may have run in this period: masters are down or restarted", self)
        return Held(guard, self._request.names)

    def _refuse_periodic(self) -> None:
        if self._request.once_per is not None:
            raise InvalidArgument("once_per must see whether the work succeeds; use `with`")

    def _refuse_second_entry(self) -> None:
        """One caller's blocks can end in any order, so the wrong slot might be released."""
        has_slots = self._request.permits is not None
        if has_slots and any(block.owner == _owner() for block in self._blocks.copy()):
            raise RuntimeError("this thread or task is inside the lock; call lock() per block")

    def _leave(self) -> _Block:
        """Removes the caller's block. Frameworks may leave a block on another thread or task."""
        blocks = self._blocks.copy()
        if len(blocks) > 1:
            owner = _owner()
            blocks = [block for block in blocks if block.owner == owner]
        if not blocks:
            raise RuntimeError("this thread or task did not enter the lock; call lock() per block")
        self._blocks.remove(blocks[-1])
        return blocks[-1]


def _owner() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return threading.get_ident()


def _report(error: Error, raised: BaseException | None) -> None:
    """Handles a failed release at the end of a block, whose body may have raised."""
    if not isinstance(error, LockLost):
        # The work finished under the lock, so an exception would invite a needless retry.
        _log.warning("release not confirmed; the lock may remain until it expires: %s", error)
    elif raised is None:
        raise error
    elif not isinstance(raised, LockLost):
        raised.add_note(f"quorumlock: {error}")

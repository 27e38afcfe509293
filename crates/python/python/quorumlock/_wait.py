"""Runs native operations to completion, on a thread or in an asyncio task.

Waiting is an ordinary read from a socket, so it releases the GIL, is interrupted by signals and
cooperates with gevent. However a wait ends, the operation is closed, which rolls it back.
"""

import asyncio
import contextlib
import os
import socket
import weakref
from collections import deque
from collections.abc import Callable
from typing import TypeVar

from ._native import Operation, notifier

T = TypeVar("T")


class _Channel:
    """A socket that becomes readable when operations can make progress."""

    def __init__(self, *, blocking: bool) -> None:
        self.pid = os.getpid()
        self.notifier, descriptor = notifier()
        self.socket = socket.socket(fileno=descriptor)
        self.socket.setblocking(blocking)
        # In a reference cycle the socket could be finalized before `__del__` closes it, and warn.
        weakref.finalize(self, self.socket.close).atexit = False

    def __del__(self) -> None:
        if hasattr(self, "socket"):
            self.socket.close()

    def read(self) -> list[int]:
        self.socket.recv(4096)
        return self.notifier.take()


_idle: deque[_Channel] = deque(maxlen=32)
# At once, because a child that daemonizes goes on to reuse the descriptors' numbers.
os.register_at_fork(after_in_child=_idle.clear)


def _take_channel() -> _Channel:
    try:
        channel = _idle.pop()
    except IndexError:
        return _Channel(blocking=True)
    # A fork from C code does not run Python's hooks.
    return channel if channel.pid == os.getpid() else _take_channel()


def wait(operation: Operation[T]) -> T:
    """Blocks until the operation completes."""
    channel = _take_channel()
    try:
        while (ready := operation.poll(channel.notifier, 0)) is None:
            channel.read()
        return ready[0]
    finally:
        operation.close()
        _idle.append(channel)


class _Dispatcher:
    """Shares one channel among all operations of an event loop, which keeps it alive."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop  # Its id must not be reused while this is in `_dispatchers`.
        self._channel = _Channel(blocking=False)
        self._callbacks: dict[int, Callable[[], None]] = {}
        loop.add_reader(self._channel.socket, self._dispatch)

    def poll(self, operation: Operation[T], on_progress: Callable[[], None]) -> tuple[T] | None:
        self._callbacks[id(operation)] = on_progress
        return operation.poll(self._channel.notifier, id(operation))

    def close(self, operation: Operation[object]) -> None:
        self._callbacks.pop(id(operation), None)
        operation.close()

    def _dispatch(self) -> None:
        with contextlib.suppress(BlockingIOError):
            for key in self._channel.read():
                if callback := self._callbacks.pop(key, None):
                    callback()


_dispatchers = weakref.WeakValueDictionary[int, _Dispatcher]()


def _dispatcher() -> _Dispatcher:
    loop = asyncio.get_running_loop()
    return _dispatchers.get(id(loop)) or _dispatchers.setdefault(id(loop), _Dispatcher(loop))


async def wait_async(operation: Operation[T]) -> T:
    """Awaits the operation. The task itself polls, so a cancellation cannot strand a result."""
    dispatcher, progress = _dispatcher(), asyncio.Event()
    try:
        while (ready := dispatcher.poll(operation, progress.set)) is None:
            await progress.wait()
            progress.clear()
        return ready[0]
    finally:
        dispatcher.close(operation)


class Interrupt:
    """Cancels a task when an operation completes, in the manner of `asyncio.timeout`."""

    def __init__(self, task: asyncio.Task[object], operation: Operation[object]) -> None:
        self._task = task
        self._operation = operation
        self._dispatcher = _dispatcher()
        self._earlier_cancellations = task.cancelling()
        self._fired = False
        # Only a suspended task is cancelled, so that the cancellation arrives before `stop`.
        self._first_poll = task.get_loop().call_soon(self._poll)

    def _poll(self) -> None:
        if self._dispatcher.poll(self._operation, self._poll) is not None:
            self._dispatcher.close(self._operation)
            self._fired = self._task.cancel()

    def stop(self) -> bool:
        """Stops watching, and returns whether this alone has cancelled the task."""
        self._first_poll.cancel()
        self._dispatcher.close(self._operation)
        return self._fired and self._task.uncancel() <= self._earlier_cancellations

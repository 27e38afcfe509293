"""Runs native operations to completion, on a thread, in a greenlet or in an asyncio task.

A thread blocks without the GIL. The greenlets of a hub, or the tasks of a loop, share one wake-up
socket, and poll on a timer if the process is out of descriptors. However a wait ends, the operation
is closed, which rolls back an unfinished acquisition.

Windows has no such socket. There, one thread wakes all event loops, and greenlets poll.
"""

import asyncio
import contextlib
import functools
import os
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterable
from typing import Any, TypeVar, cast

from .._errors import Failure, from_native
from .._native import Notifier, Operation
from . import _threads

T = TypeVar("T")
Ready = tuple[T | None, Failure | None]

# The longest single native wait. It is short on the main thread, because Python runs signal
# handlers only there, and only between waits.
_MAIN_THREAD_MS, _OTHER_THREAD_MS = 50, 1000
_POLL_SECONDS = 0.005


def unwrap(ready: Ready[T]) -> T:
    value, failure = ready
    if failure:
        raise from_native(failure)
    return value  # type: ignore[return-value]


def wait(operation: Operation[T]) -> T:
    """Blocks the thread, or only the greenlet, until the operation completes."""
    try:
        if greenlets := _greenlet_dispatcher():
            return greenlets.wait(operation)

        # Usually the first call sleeps until the reply, and the second takes it.
        limit = _MAIN_THREAD_MS
        while (ready := operation.wait(limit) or operation.wait(limit)) is None:
            if threading.get_ident() != threading.main_thread().ident:
                limit = _OTHER_THREAD_MS
        return unwrap(ready)
    finally:
        operation.close()


class Dispatcher:
    """Shares one notifier among operations, and calls back when one of them can make progress."""

    def __init__(self, notifier: Notifier) -> None:
        self.pid = os.getpid()
        self.notifier = notifier
        self.descriptor = self.notifier.descriptor()
        self._callbacks: dict[int, Callable[[], object]] = {}

    def poll(self, operation: Operation[T], on_progress: Callable[[], object]) -> Ready[T] | None:
        self._callbacks[id(operation)] = on_progress
        return operation.poll(self.notifier, id(operation))

    def close(self, operation: Operation[object]) -> None:
        self._callbacks.pop(id(operation), None)
        operation.close()

    def dispatch(self, keys: Iterable[int]) -> None:
        for key in keys:
            if callback := self._callbacks.get(key):
                callback()

    def _notify_all(self) -> None:
        for key in list(self._callbacks):
            self.notifier.notify(key)


class _GreenletDispatcher(Dispatcher):
    """Serves one hub of gevent or eventlet. Its reader exists only while a greenlet waits."""

    def __init__(self, spawn: Any, event: Any, wait_readable: Any) -> None:
        super().__init__(Notifier(socket=True))
        self._spawn, self._event, self._wait_readable = spawn, event, wait_readable
        self._reader: Any = None

    def wait(self, operation: Operation[T]) -> T:
        progress = self._event()
        try:
            while (ready := self.poll(operation, progress.set)) is None:
                if self.descriptor is None:
                    progress.wait(_POLL_SECONDS)
                    continue
                if self._reader is None or self._reader.dead:
                    self._reader = self._spawn(self._read)
                progress.wait()
                progress.clear()
            return unwrap(ready)
        finally:
            self.close(operation)
            if not self._callbacks and self._reader is not None and not self._reader.dead:
                self.notifier.notify(0)  # Wakes the reader, so that it exits.

    def _read(self) -> None:
        try:
            while self._callbacks and self.pid == os.getpid():
                self._wait_readable(self.descriptor)
                self.dispatch(self.notifier.take())
        finally:
            self._reader = None  # It would keep the hub of a finished thread alive.
            # After an exception in this greenlet, one of the waiters starts another reader.
            if self.pid == os.getpid():
                self.dispatch(list(self._callbacks))


_hubs = weakref.WeakKeyDictionary[object, _GreenletDispatcher]()


def eventlet_is_active() -> bool:
    patcher = sys.modules.get("eventlet.patcher")
    return hasattr(patcher, "is_monkey_patched") and cast(Any, patcher).is_monkey_patched("socket")


def wait_for_keys(notifier: Notifier, milliseconds: int) -> list[int]:
    """As `Notifier.wait`, for the package's threads. Under eventlet they are green, and poll."""
    if eventlet_is_active():
        time.sleep(0.05)
        return notifier.take()
    return notifier.wait(milliseconds)


def pause(milliseconds: int) -> None:
    """As `time.sleep`, whose patched form raises in a signal handler that has interrupted a hub."""
    if _greenlet_dispatcher():
        time.sleep(milliseconds / 1000)
    else:
        Notifier().wait(milliseconds)


def _greenlet_dispatcher() -> _GreenletDispatcher | None:
    """Asks at each wait, because patching may come later and other threads have other hubs."""
    modules: dict[str, Any] = sys.modules
    if "gevent.hub" not in modules and "eventlet.patcher" not in modules:
        return None

    if (gevent := modules.get("gevent.hub")) and (hub := _gevent_hub(gevent)) is not None:
        running, tools = hub, _gevent_tools
    elif eventlet_is_active():
        hub = modules["eventlet.hubs"].get_hub()
        running, tools = hub.greenlet, _eventlet_tools
    else:
        return None
    if modules["greenlet"].getcurrent() is running:
        return None  # A signal handler or a destructor, which the hub cannot switch away from.
    dispatcher = _hubs.get(hub)
    if dispatcher is None or dispatcher.pid != os.getpid() or dispatcher.descriptor is None:
        dispatcher = _hubs[hub] = _GreenletDispatcher(*tools())
    return dispatcher


def _gevent_hub(module: Any) -> Any:
    """Returns this thread's hub without creating one. Another thread may be importing gevent."""
    return module._get_hub() if hasattr(module, "_get_hub") else None


def gevent_main_hub() -> Any:
    """Returns the main thread's hub to any thread, once it has served a wait in this process."""
    for reference in _hubs.keyrefs():
        if getattr(hub := reference(), "main_hub", False) and _hubs[hub].pid == os.getpid():
            return hub
    return None


def _gevent_tools() -> tuple[Any, Any, Any]:
    from gevent import event, socket, spawn_raw

    return spawn_raw, event.Event, socket.wait_read


def _eventlet_tools() -> tuple[Any, Any, Any]:
    from eventlet import hubs, spawn_n
    from eventlet.green import threading

    return spawn_n, threading.Event, functools.partial(hubs.trampoline, read=True)


class _LoopDispatcher(Dispatcher):
    """Serves one event loop, which keeps it alive."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__(Notifier(socket=True))
        self._loop = loop  # Its id must not be reused while this is in `_loops`.
        if self.descriptor is not None:
            loop.add_reader(self.descriptor, self._read)
        self._timer: asyncio.TimerHandle | None = None

    def poll(self, operation: Operation[T], on_progress: Callable[[], object]) -> Ready[T] | None:
        if self.descriptor is None and self._timer is None:
            self._timer = self._loop.call_later(_POLL_SECONDS, self._read)
        return super().poll(operation, on_progress)

    def _read(self) -> None:
        self._timer = None
        try:
            self.dispatch(self.notifier.take())
        except BaseException:  # From a signal handler. The loop may carry on, so lose no wake-up.
            self._notify_all()
            raise
        finally:
            if self.descriptor is None and self._timer is None and self._callbacks:
                self._timer = self._loop.call_later(_POLL_SECONDS, self._read)


class _Relay:
    """The thread that wakes event loops on Windows, whose default loop has no `add_reader`."""

    def __init__(self) -> None:
        self.notifier = Notifier()
        # Those with operations. Nothing else may be keeping their tasks alive.
        self.waiting: set[_RelayedDispatcher] = set()
        self._started = False
        self._starting = threading.Lock()

    def start(self) -> bool:
        """Returns whether the thread is running."""
        with self._starting:
            self._started = self._started or _threads.start(self._run)
        return self._started

    def _run(self) -> None:
        while True:
            self._forward(self.notifier.wait(_OTHER_THREAD_MS))

    def _forward(self, keys: list[int]) -> None:
        for dispatcher in self.waiting.copy():
            dispatcher.forward(keys)


class _RelayedDispatcher(Dispatcher):
    """Serves one event loop through the relay."""

    def __init__(self, loop: asyncio.AbstractEventLoop, relay: _Relay) -> None:
        super().__init__(relay.notifier)
        self._loop, self._waiting = loop, relay.waiting

    def poll(self, operation: Operation[T], on_progress: Callable[[], object]) -> Ready[T] | None:
        self._waiting.add(self)
        return super().poll(operation, on_progress)

    def close(self, operation: Operation[object]) -> None:
        super().close(operation)
        if not self._callbacks:
            self._waiting.discard(self)

    def forward(self, keys: list[int]) -> None:
        """Passes this loop's keys to it. The relay's thread calls this."""
        if self._loop.is_closed():
            self._waiting.discard(self)
        elif own := [key for key in keys if key in self._callbacks]:
            with contextlib.suppress(RuntimeError):  # It has just been closed.
                self._loop.call_soon_threadsafe(self._receive, own)

    def _receive(self, keys: list[int]) -> None:
        try:
            self.dispatch(keys)
        except BaseException:  # As in `_LoopDispatcher._read`.
            self._notify_all()
            raise


_relay = _Relay() if sys.platform == "win32" else None
_loops = weakref.WeakValueDictionary[int, Dispatcher]()


def loop_dispatcher(loop: asyncio.AbstractEventLoop) -> Dispatcher:
    return _loops.get(id(loop)) or _loops.setdefault(id(loop), _dispatcher_for(loop))


def _dispatcher_for(loop: asyncio.AbstractEventLoop) -> Dispatcher:
    if _relay and _relay.start():
        return _RelayedDispatcher(loop, _relay)
    return _LoopDispatcher(loop)


async def wait_async(operation: Operation[T]) -> T:
    """Awaits the operation. The task itself polls, so a cancellation cannot strand a result."""
    loop = asyncio.get_running_loop()
    dispatcher = loop_dispatcher(loop)
    progress: asyncio.Future[None] | None = None
    # A wake-up can come before the future exists, since a signal handler may run the loop.
    was_woken = False

    def wake() -> None:
        nonlocal was_woken
        was_woken = True
        if progress and not progress.done():
            progress.set_result(None)

    try:
        while (ready := dispatcher.poll(operation, wake)) is None:
            progress = loop.create_future()
            if not was_woken:
                await progress
            was_woken = False
        return unwrap(ready)
    finally:
        dispatcher.close(operation)

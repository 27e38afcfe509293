"""Passes metrics from the native buffer to the application's libraries, the sinks.

Invariants:
1. Until there is a sink, there is no thread, fork hook or exit handler, and no sample is kept.
2. Sinks run on a thread of their own, so that one that blocks delays no report of a lost lock. Only
   a flush in a process that cannot start that thread calls them itself. Under an old gevent, that
   thread hands them to a greenlet.
3. A fork waits for the sinks, whose mutexes would otherwise stay locked in the child.
"""

import _thread
import atexit
import contextlib
import logging
import os
import sys
from collections.abc import Callable, Iterator

from .. import _native
from .._runtime import _clock, _forks, _old_gevent, _shutdown, _threads
from .._runtime._wait import pause, wait_async, wait_for_keys

# Takes a metric's name and the values of its labels. Its result adds to that counter, or
# observes a value in that histogram.
Sink = Callable[[str, list[str]], Callable[[float], object]]

_INTERVAL_MS = 500
# How long a flush and a fork wait for a sink that blocks. An earlier fork risks a hung child.
_FLUSH_SECONDS, _FORK_SECONDS = 2.0, 5.0
_POLL_MS = 1

# By library.
_sinks: dict[str, Sink] = {}
_failed: set[Sink] = set()
# Held while sinks run. Neither gevent nor eventlet replaces this type.
_reporting = _thread.RLock()


class _Reporter:
    """The state and main loop of one process's thread."""

    def __init__(self) -> None:
        self.notifier = _native.Notifier()
        # A ticket for each flush that is waiting.
        self.flushes: set[object] = set()
        # A flush has timed out during the current report, so further ones do not wait.
        self.is_blocked = False
        self.is_stopped = False

    def run(self) -> None:
        while True:
            wait_for_keys(self.notifier, _INTERVAL_MS)
            if self.is_stopped:
                return
            served = self.flushes.copy()
            _old_gevent.call_safely(_report)
            self.flushes.difference_update(served)
            self.is_blocked = False


# By process id, because a fork from C code runs no hook.
_reporters: dict[int, _Reporter] = {}


def use(library: str, sink: Sink) -> None:
    """Replaces any earlier sink for this library."""
    if not _sinks and sys.platform != "win32":
        os.register_at_fork(
            before=_pause_sinks, after_in_parent=_resume_sinks, after_in_child=_forget_parent
        )
    _sinks[library] = sink
    _native.keep_samples()
    _flush_at_exit()


def _flush_at_exit() -> None:
    # Exit handlers run in reverse order, so this precedes the shutdown of every exporter so far.
    atexit.register(_handle_exit)

    # A child of multiprocessing may run only its finalizers. Elsewhere that module may be absent,
    # or still being imported by another thread.
    parent_process = getattr(sys.modules.get("multiprocessing"), "parent_process", None)
    if parent_process and parent_process():
        from multiprocessing.util import Finalize

        Finalize(None, flush, exitpriority=0)


def _handle_exit() -> None:
    if _shutdown.has_interrupted_package():
        abandon()
    else:
        flush()


def start() -> _Reporter | None:
    """Starts this process's thread if there is a sink. Returns `None` unless it is running."""
    if not _sinks:
        return None

    pid = os.getpid()
    if (found := _reporters.get(pid)) is None:
        created = _Reporter()
        if (found := _reporters.setdefault(pid, created)) is created:
            started = False
            try:
                started = _threads.start(created.run)
            finally:
                if not started:  # The next call tries again.
                    created.is_stopped = True
                    del _reporters[pid]
            if started:
                _flush_at_exit()
    return None if found.is_stopped else found


def stop() -> None:
    """Flushes for the last time: a daemon thread must not be writing during shutdown."""
    flush()

    # A thread that a sink has blocked stays in charge, or a later flush would wait for ever.
    if (found := _reporters.get(os.getpid())) and not found.flushes:
        found.is_stopped = True


def abandon() -> None:
    """Stops the thread without a flush."""
    if found := _reporters.get(os.getpid()):
        found.is_stopped = True


def flush() -> None:
    for _ in _until_flushed():
        pause(_POLL_MS)


async def flush_async() -> None:
    with contextlib.suppress(OSError):  # The timer needs a thread.
        for _ in _until_flushed():
            await wait_async(_native.sleep(_POLL_MS))


def _until_flushed() -> Iterator[None]:
    """Yields until the sinks have all samples so far, or for as long as a flush may take."""
    if not _sinks:
        return
    if not (reporter := start()):
        _report()
        return

    ticket, deadline = object(), _clock.monotonic() + _FLUSH_SECONDS
    reporter.flushes.add(ticket)
    reporter.notifier.notify(0)
    while ticket in reporter.flushes and not reporter.is_blocked:
        yield
        if _clock.monotonic() >= deadline and ticket in reporter.flushes:
            reporter.is_blocked = True


def _report() -> None:
    if not (samples := _native.take_samples()):
        return

    with _reporting:
        for library, sink in _sinks.copy().items():
            for name, labels, count, observations in samples:
                try:
                    record = sink(name, labels)
                    for value in observations or [count]:
                        record(value)
                except Exception:
                    _log_failure(library, sink)


def _log_failure(library: str, sink: Sink) -> None:
    if sink not in _failed:
        _failed.add(sink)
        with contextlib.suppress(Exception):  # From a log handler or filter.
            logging.getLogger("quorumlock").exception("%s has failed to record a metric", library)


def _pause_sinks() -> None:
    _forks.wait_in_hook(lambda: _reporting.acquire(True, _FORK_SECONDS))


def _resume_sinks() -> None:
    with contextlib.suppress(RuntimeError):  # The pause has timed out.
        _reporting.release()


def _forget_parent() -> None:
    global _reporting
    _reporting = _thread.RLock()
    _reporters.clear()

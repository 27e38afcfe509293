"""Starts the package's Python threads: operating-system threads even under gevent."""

import _thread
import contextlib
import functools
import signal
import sys
from collections.abc import Callable, Iterable

if sys.platform == "win32":  # It has no signal masks.
    _BLOCKED: set[int] = set()

    def _block(_: Iterable[int]) -> Iterable[int]:
        return ()

    _set_mask = _block
else:
    # New threads block every signal except those that crash handlers and profilers need.
    _NEEDED = {signal.SIGBUS, signal.SIGFPE, signal.SIGSEGV, signal.SIGPROF}
    _BLOCKED = signal.valid_signals() - _NEEDED
    _block = functools.partial(signal.pthread_sigmask, signal.SIG_BLOCK)
    _set_mask = functools.partial(signal.pthread_sigmask, signal.SIG_SETMASK)


def signal_mask() -> Iterable[int]:
    return _block([])


def start(run: Callable[[], object], mask: Iterable[int] = _BLOCKED) -> bool:
    """Starts a daemon thread that blocks the signals in `mask`. Returns whether it started."""
    start_thread = _thread.start_new_thread
    if monkey := sys.modules.get("gevent.monkey"):
        start_thread = monkey.get_original("_thread", "start_new_thread")

    def main() -> None:
        if mask is not _BLOCKED:
            _set_mask(mask)
        run()

    # A thread inherits its creator's mask, so block the signals here until it has been created.
    previous = signal_mask()
    with contextlib.suppress(RuntimeError):  # Out of threads, or the interpreter is exiting.
        try:
            _block(_BLOCKED)
            start_thread(main, ())
            return True
        finally:
            _set_mask(previous)
    return False

"""Starts the package's Python threads: operating-system threads even under gevent."""

import _thread
import contextlib
import signal
import sys
from collections.abc import Callable, Iterable

# New threads block every signal except those that crash handlers and profilers need.
_BLOCKED = signal.valid_signals() - {signal.SIGBUS, signal.SIGFPE, signal.SIGSEGV, signal.SIGPROF}


def signal_mask() -> Iterable[int]:
    return signal.pthread_sigmask(signal.SIG_BLOCK, [])


def start(run: Callable[[], object], mask: Iterable[int] = _BLOCKED) -> bool:
    """Starts a daemon thread that blocks the signals in `mask`. Returns whether it started."""
    start_thread = _thread.start_new_thread
    if monkey := sys.modules.get("gevent.monkey"):
        start_thread = monkey.get_original("_thread", "start_new_thread")

    def main() -> None:
        if mask is not _BLOCKED:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        run()

    # A thread inherits its creator's mask, so block the signals here until it has been created.
    previous = signal_mask()
    with contextlib.suppress(RuntimeError):  # Out of threads, or the interpreter is exiting.
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, _BLOCKED)
            start_thread(main, ())
            return True
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, previous)
    return False

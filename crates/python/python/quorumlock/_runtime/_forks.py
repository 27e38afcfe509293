"""Makes a fork wait for calls of a provider, whose mutexes would stay locked in the child.

`_reporter.py` waits for its sinks in the same way, and shares the last invariant.

Invariants:
1. No call begins during a fork.
2. A call that hangs delays only one fork.
3. A thread with a call of its own does not wait. Either the provider itself forks, or the calls are
   greenlets, which cannot run meanwhile and go on in the child.
4. Nor does `subprocess`, whose child calls no provider, or an event loop. A provider may be
   awaiting that loop, and uvloop forks for every subprocess.
5. An exception from a signal handler, or from another thread, is raised by the fork in the parent.
   The child then ends at once, because the parent never learns its ID and so could not stop it.
"""

import _thread
import asyncio
import contextlib
import functools
import operator
import os
import signal
import sys
import warnings
from collections.abc import Callable, Iterator

from . import _clock

# Enough for a request to a token service.
_FORK_SECONDS = 2.0


class _Call:
    def __init__(self) -> None:
        # Unlike `Lock` and `get_ident`, these are left alone by gevent and eventlet.
        self.running = _thread.RLock()
        self.thread = _thread.get_native_id()
        self.has_delayed_a_fork = False


class _Process:
    def __init__(self) -> None:
        self.forking = _thread.RLock()
        self.calls: set[_Call] = set()


# By process id, because a fork from C code runs no hook.
_processes: dict[int, _Process] = {}


@functools.cache
def install_hooks() -> None:
    """Hooks run in reverse order, so a late call puts the wait before those that take mutexes."""
    if sys.platform != "win32":
        os.register_at_fork(before=_pause, after_in_parent=_resume, after_in_child=_processes.clear)


@contextlib.contextmanager
def delayed() -> Iterator[None]:
    """Delays the forks of other threads while the block runs."""
    process = _this_process()
    call = _Call()
    with call.running:
        try:
            with process.forking:
                process.calls.add(call)
            yield
        finally:
            process.calls.discard(call)


def _this_process() -> _Process:
    return _processes.setdefault(os.getpid(), _Process())


def _pause() -> None:
    caller = sys._getframe().f_back
    if asyncio._get_running_loop() or (caller and caller.f_globals.get("__name__") == "subprocess"):
        return

    process = _this_process()
    if any(call.thread == _thread.get_native_id() for call in process.calls.copy()):
        return

    wait_in_hook(lambda: _wait_for_calls(process))


def wait_in_hook(wait: Callable[[], object]) -> None:
    """Runs `wait` for the hook that calls this, and keeps an exception that interrupts it.

    `wait` must call `acquire` without keywords. After a call with them, Python 3.14 does not look
    for another thread's exception, which would then be raised outside this function.
    """
    try:
        wait()
    except BaseException as error:  # CPython would print and drop it.
        # After a fork by C code alone, there is nobody to raise it in.
        if sys._getframe(1).f_back is None:
            raise
        _raise_after_fork(error)


def _raise_after_fork(error: BaseException) -> None:
    """Interrupts this thread again, as if the first interruption came just as the fork returns."""
    try:
        interrupt = _as_signal(error)
    except ValueError:  # Only the main thread has signal handlers.
        interrupt = _as_asynchronous_exception(error)

    thread = _thread.get_ident()
    this_fork = iter([interrupt])  # Hooks cannot be removed, so the next fork uses this up.

    def end_child() -> None:
        if next(this_fork, None) and _thread.get_ident() == thread:
            os._exit(0)

    # The error is raised in the next Python code, which must be the caller's. So the parent's hook
    # comes last and is no Python function, and the fork's own warning (3.13 on) is not shown.
    interrupt_once = functools.partial(next, map(operator.call, this_fork), None)
    warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)
    os.register_at_fork(after_in_parent=interrupt_once, after_in_child=end_child)


def _as_signal(error: BaseException) -> Callable[[], object]:
    carrier = signal.SIGURG  # Few programs use it, and by default it does nothing.

    def raise_again(*_arguments: object) -> None:
        signal.signal(carrier, previous or signal.SIG_DFL)
        raise error

    # If two waits of one fork are interrupted, the handler runs only once, for the first.
    previous = signal.signal(carrier, raise_again)
    if getattr(previous, "__module__", None) == __name__:
        signal.signal(carrier, previous)
    return functools.partial(_thread.interrupt_main, carrier)


def _as_asynchronous_exception(error: BaseException) -> Callable[[], object]:
    """Dramatiq's time limit, for one, stops a worker thread in this way."""
    import ctypes  # Not every build of Python has it.

    thread = ctypes.c_ulong(_thread.get_ident())
    send = ctypes.pythonapi.PyThreadState_SetAsyncExc
    return functools.partial(send, thread, ctypes.py_object(type(error)))


def _wait_for_calls(process: _Process) -> None:
    deadline = _clock.monotonic() + _FORK_SECONDS
    process.forking.acquire(True, _FORK_SECONDS)
    for call in process.calls.copy():
        if not call.has_delayed_a_fork:
            call.has_delayed_a_fork = True
            call.running.acquire(True, max(0, deadline - _clock.monotonic()))


def _resume() -> None:
    with contextlib.suppress(RuntimeError):  # There was no pause.
        _this_process().forking.release()

"""Keeps the package's threads off the mutexes of gevent before 26.8.

gevent replaces `threading.Lock` with a semaphore. In those versions, a release by an ordinary
thread can leave a greenlet that waits for it asleep for ever.
"""

import os
import re
import sys
from collections.abc import Callable
from typing import Any

from .._native import Notifier
from ._wait import gevent_main_hub

_FIXED_IN = (26, 8)
# How long the hub may take to start a function, and how often its end is checked.
_PATIENCE_MS = 1000

# The processes whose hub has yet to see a function that it was given.
_blocked: set[int] = set()


def call_safely(function: Callable[[], object]) -> None:
    """Calls a function that takes the application's mutexes, if necessary in a greenlet.

    If the hub is blocked, as in an idle worker of multiprocessing, this thread calls it instead.
    """
    pid = os.getpid()
    hub = gevent_main_hub() if _is_affected() else None
    if hub is None or (loop := hub.loop) is None or pid in _blocked:
        function()
        return

    done = Notifier()
    # Only the first of the greenlet and this thread gets the function.
    offer = iter([function])

    def run() -> None:
        _blocked.discard(pid)
        try:
            # A forked child inherits the hub's callbacks.
            if pid == os.getpid() and (taken := next(offer, None)):
                taken()
        finally:
            done.notify(0)

    # A callback of the hub must not wait for a mutex, but a greenlet may.
    _blocked.add(pid)
    loop.run_callback_threadsafe(sys.modules["gevent"].spawn_raw, run)
    while not done.wait(_PATIENCE_MS):
        if taken := next(offer, None):
            taken()
            return
        if hub.loop is not loop:
            return


def _is_affected() -> bool:
    """Asks at each call, because patching may come later."""
    monkey: Any = sys.modules.get("gevent.monkey")
    if not hasattr(monkey, "is_module_patched"):
        return False

    # Without the patch of `time`, a flush would block the hub for which it waits.
    if not (monkey.is_module_patched("threading") and monkey.is_module_patched("time")):
        return False
    version = re.findall(r"\d+", sys.modules["gevent"].__version__)
    return tuple(map(int, version[:2])) < _FIXED_IN

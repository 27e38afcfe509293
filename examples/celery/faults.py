"""Lets `demo.py` hold up and observe the tasks, through files in the working directory."""

import ctypes
import fcntl
from pathlib import Path

from celery import current_task, signals

TTL = 2


def slow_step(payment: str) -> None:
    """Stands for a fraud check. On the first delivery it lasts until both gates are unlocked."""
    if current_task.request.delivery_info["redelivered"]:
        return
    Path(f"{payment}.stalled").touch()
    # A call through PyDLL keeps the GIL, as a careless C extension does.
    libc = ctypes.PyDLL(None) if "blocked GIL" in payment else ctypes.CDLL(None)
    with open("start.gate") as start, open("finish.gate") as finish:
        fcntl.flock(start, fcntl.LOCK_SH)
        while libc.flock(finish.fileno(), fcntl.LOCK_SH) != 0:
            pass  # Interrupted by a signal.


@signals.task_postrun.connect
def record_end(args: list[str], retval: object, **_: object) -> None:
    delivery = "second" if current_task.request.delivery_info["redelivered"] else "first"
    outcome = Path(f"{args[0]}.{delivery}.new")
    outcome.write_text(type(retval).__name__ if retval else "ok")
    outcome.rename(outcome.with_suffix(""))

"""Warns of a wait that can deadlock FastAPI's thread pool.

FastAPI runs a `def` dependency up to its `yield` on a pool thread, and the endpoint on another.
Once waiters occupy all threads, the holder gets none, and the watchdog extends its lock for ever.
"""

import sys
import warnings
from types import FrameType

from .._options._request import Request

_MESSAGE = (
    "waiting for a lock in a `def` dependency can deadlock FastAPI's thread pool; "
    "use the lock's `run_in_thread` in an `async def` endpoint"
)


def warn_if_in_dependency(request: Request) -> None:
    """Warns at the caller's caller, if a pool thread was given a context manager to enter."""
    if "fastapi" not in sys.modules or request.wait == 0:
        return
    frame: FrameType = sys._getframe()
    while caller := frame.f_back:
        if str(caller.f_globals.get("__name__")).startswith("anyio._backends."):
            if frame.f_code.co_qualname == "_GeneratorContextManager.__enter__":
                warnings.warn(_MESSAGE, RuntimeWarning, stacklevel=3)
            return
        frame = caller

"""Distinguishes a job's own `sys.exit(0)` from one by a signal handler that interrupted the job.

Only the first means that the job finished. They differ in the frames of their tracebacks.
"""

import functools
import re
import signal
import traceback
from types import CodeType, FrameType


def is_own_success(raised: BaseException) -> bool:
    """Returns whether this is an exit with status 0 that no interruption caused."""
    if not isinstance(raised, SystemExit) or raised.code not in (0, None):
        return False
    handlers = {_code(signal.getsignal(number)) for number in signal.valid_signals()}
    seen = set()
    # The job may also have caught an interruption, and exited while handling it.
    error: BaseException | None = raised
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        if not isinstance(error, Exception | SystemExit):
            return False
        if isinstance(error, SystemExit) and error.__cause__ is not None:
            return False  # From a process pool, whose worker's frames cannot be inspected.
        frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
        if any(frame.f_code in handlers or _is_handler(frame) for frame in frames[1:]):
            return False
        error = error.__context__
    return True


def _code(handler: object) -> CodeType | None:
    """Returns the code object that runs when a signal handler is called."""
    while isinstance(handler, functools.partial):
        handler = handler.func
    if callable(handler) and not hasattr(handler, "__code__"):
        handler = type(handler).__call__
    return getattr(handler, "__code__", None)


def _is_handler(frame: FrameType) -> bool:
    """Recognizes a handler that has uninstalled itself, by its argument: the interrupted frame."""
    if frame.f_globals.get("__name__") in ("gevent.hub", "gevent.greenlet"):
        return True  # Thrown in from another greenlet, as by `gevent.signal_handler`.
    for value in frame.f_locals.values():
        for argument in value if type(value) is tuple else (value,):
            if argument is frame.f_back is not None:
                return True
    # After `del signum, frame`, only the parameters' names are left.
    parameters = frame.f_code.co_varnames[: frame.f_code.co_argcount][-2:]
    named_like_handler = re.fullmatch(r"\w*sig\w* \w*frame_?", " ".join(parameters))
    return bool(named_like_handler) and parameters[-1] not in frame.f_locals

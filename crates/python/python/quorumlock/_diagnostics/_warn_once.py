"""Logs a warning about one of the application's functions, once in each process."""

import functools
import inspect
from typing import Any

from ._monitor import log

# Each message so far, with its function's name and code. A view may be decorated for every request.
_warned: set[tuple[str, str, object]] = set()


def warn_once(function: object, message: str) -> None:
    """`message` has a `%s` for the function's name."""
    name, code = _identify(function)
    if (message, name, code) not in _warned:
        _warned.add((message, name, code))
        log.warning(message, name)


def name_of(function: object) -> str:
    """Returns the name of what the application wrote, beneath any wrappers."""
    return _identify(function)[0]


def _identify(function: Any) -> tuple[str, object]:
    """Returns the name and the code of what the application wrote, beneath any wrappers."""
    function = inspect.unwrap(function)
    while isinstance(function, functools.partial):
        function = inspect.unwrap(function.func)

    # Django's class-based views all share one function.
    named = getattr(function, "view_class", function)
    if not hasattr(named, "__qualname__"):
        named = type(named)
    name = f"{getattr(named, '__module__', None)}.{named.__qualname__}"
    return name, getattr(function, "__code__", None)

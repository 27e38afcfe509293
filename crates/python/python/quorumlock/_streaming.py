"""Warns of a locked function that returns a web framework's streaming response.

The frameworks are recognized by the names of their classes, so none is imported.
"""

import functools
import inspect
import sys
from types import GeneratorType
from typing import Any

from ._monitor import log

RECIPES = 'see "Streamed responses" in docs/frameworks.md'

_ALWAYS_STREAMED = {
    ("starlette.responses", "StreamingResponse"),
    ("sse_starlette.sse", "EventSourceResponse"),
    ("django.http.response", "StreamingHttpResponse"),
}
_FLASK_RESPONSE = ("werkzeug.wrappers.response", "Response")

# The name and code of each function so far. A view may be decorated anew for every request.
_warned: set[tuple[str, object]] = set()


def warn_if_streamed(function: object, result: object) -> None:
    """Warns once for each function. It is no error, since the body may be finished data."""
    if not _is_streamed(result):
        return

    name, code = _identify(function)
    if (name, code) not in _warned:
        _warned.add((name, code))
        log.warning(
            "%s returned a streaming response, so its lock ends before the body is sent;"
            " if the body needs the lock, %s",
            name,
            RECIPES,
        )


def _is_streamed(result: Any) -> bool:
    # Not `isinstance`, which would evaluate a lazy object.
    if type(result) is tuple and len(result) in (2, 3):  # Flask's body, status and headers.
        return _is_streaming_response(result[0]) or _is_flask_generator(result)
    return _is_streaming_response(result)


def _is_streaming_response(result: Any) -> bool:
    for kind in type(result).__mro__:
        name = (getattr(kind, "__module__", None), kind.__name__)
        if name in _ALWAYS_STREAMED:
            return True
        if name == _FLASK_RESPONSE:
            return bool(result.is_streamed)
    return False


def _is_flask_generator(result: tuple[object, ...]) -> bool:
    """Recognizes a view's `return generate(), headers`, or the same with a status of 200."""
    body, last = result[0], result[-1]
    if type(body) is not GeneratorType:
        return False

    in_request = getattr(sys.modules.get("flask"), "has_request_context", None)
    is_like_response = type(last) is dict or (type(last) is int and last == 200)
    return bool(is_like_response and in_request and in_request())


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

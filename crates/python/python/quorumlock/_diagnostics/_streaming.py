"""Warns of a locked function that returns a web framework's streaming response.

The frameworks are recognized by the names of their classes, so none is imported.
"""

import sys
from types import GeneratorType
from typing import Any

from ._warn_once import warn_once

RECIPES = 'see "Streamed responses" in docs/frameworks.md'

_ALWAYS_STREAMED = {
    ("starlette.responses", "StreamingResponse"),
    ("sse_starlette.sse", "EventSourceResponse"),
    ("django.http.response", "StreamingHttpResponse"),
}
_FLASK_RESPONSE = ("werkzeug.wrappers.response", "Response")


def warn_if_streamed(function: object, result: object) -> None:
    """Warns once for each function. It is no error, since the body may be finished data."""
    if _is_streamed(result):
        warn_once(
            function,
            "%s returned a streaming response, so its lock ends before the body is sent;"
            f" if the body needs the lock, {RECIPES}",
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

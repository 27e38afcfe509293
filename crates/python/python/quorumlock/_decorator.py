"""Runs each call of a function under a lock."""

import contextlib
import functools
import inspect
import re
import string
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast

from ._arguments import wrong_type
from ._errors import InvalidArgument
from ._held import Held

if TYPE_CHECKING:
    from ._lock import Lock

P = ParamSpec("P")
T = TypeVar("T")

_current: ContextVar[Held] = ContextVar("quorumlock.current")


def current() -> Held:
    """Returns the lock of the innermost decorated function that is running."""
    held = _current.get(None)
    if held is None:
        raise RuntimeError("current() works only inside a function that is decorated with a lock")
    return held


@contextlib.contextmanager
def _as_current(held: Held) -> Iterator[None]:
    token = _current.set(held)
    try:
        yield
    finally:
        _current.reset(token)


def decorate(function: Callable[P, T], lock_for: Callable[..., "Lock"]) -> Callable[P, T]:
    if not callable(function):
        raise wrong_type("the decorated object", "a function", function)
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError("a generator would run after the release; take the lock inside it")

    async def call_async(*args: P.args, **kwargs: P.kwargs) -> Any:
        async with lock_for(*args, **kwargs) as held:
            with _as_current(held):
                return await cast(Any, function(*args, **kwargs))

    def call(*args: P.args, **kwargs: P.kwargs) -> Any:
        with lock_for(*args, **kwargs) as held, _as_current(held):
            result = function(*args, **kwargs)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("the coroutine would run after the release; decorate the `async def`")
        return result

    wrapper = call_async if inspect.iscoroutinefunction(function) else call
    return cast(Callable[P, T], functools.wraps(function)(wrapper))


def formatter(template: str, function: Callable[..., object]) -> Callable[..., str]:
    """Returns a function that fills in the template from the arguments of a call."""
    signature = inspect.signature(function)
    for _, field, _, _ in string.Formatter().parse(template):
        if field is not None and re.split(r"[.\[]", field)[0] not in signature.parameters:
            raise InvalidArgument(f"{field!r} in {template!r} is not a parameter of the function")

    def fill(*args: object, **kwargs: object) -> str:
        call = signature.bind(*args, **kwargs)
        call.apply_defaults()
        return template.format_map(call.arguments)

    return fill

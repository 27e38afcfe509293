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

_GENERATOR = "a generator would run after the release; take the lock inside it"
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


def _finished(result: T) -> T:
    """Rejects a result whose work has not run yet."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the coroutine would run after the release; decorate the `async def`")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(_GENERATOR)
    return result


def decorate(function: Callable[P, T], lock_for: Callable[..., "Lock"]) -> Callable[P, T]:
    if not callable(function):
        raise wrong_type("the decorated object", "a function", function)
    for layer in (function, inspect.unwrap(function)):
        if inspect.isgeneratorfunction(layer) or inspect.isasyncgenfunction(layer):
            raise TypeError(_GENERATOR)

    async def call_async(*args: P.args, **kwargs: P.kwargs) -> Any:
        async with lock_for(*args, **kwargs) as held:
            with _as_current(held):
                return _finished(await cast(Any, function(*args, **kwargs)))

    def call(*args: P.args, **kwargs: P.kwargs) -> Any:
        with lock_for(*args, **kwargs) as held, _as_current(held):
            return _finished(function(*args, **kwargs))

    wrapper = call_async if inspect.iscoroutinefunction(function) else call
    return cast(Callable[P, T], functools.wraps(function)(wrapper))


class _NameFormatter(string.Formatter):
    def convert_field(self, value: object, conversion: str | None) -> Any:
        if str(value) == object.__repr__(value):
            kind = type(value).__name__
            raise TypeError(f"a {kind} has another name in each process; use one of its attributes")
        return super().convert_field(value, conversion)


def formatter(template: str, function: Callable[..., object]) -> Callable[..., str]:
    """Returns a function that fills in the template from the arguments of a call."""
    signature = inspect.signature(function)
    for _, field, _, _ in string.Formatter().parse(template):
        if field is not None and re.split(r"[.\[]", field)[0] not in signature.parameters:
            raise InvalidArgument(f"{field!r} in {template!r} is not a parameter of the function")

    def fill(*args: object, **kwargs: object) -> str:
        call = signature.bind(*args, **kwargs)
        call.apply_defaults()
        return _NameFormatter().vformat(template, (), call.arguments)

    return fill

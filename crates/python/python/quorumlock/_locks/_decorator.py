"""Runs each call of a function under a lock."""

import asyncio
import contextlib
import functools
import inspect
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast

from .._diagnostics._misplaced import refuse_if_misplaced
from .._diagnostics._streaming import RECIPES, warn_if_streamed
from .._options._arguments import wrong_type
from ._held import Held

if TYPE_CHECKING:
    from ._lock import Lock

P = ParamSpec("P")
T = TypeVar("T")

_GENERATOR = (
    "a generator would run after the release; take the lock around the loop that consumes it,"
    f" or for a web response {RECIPES}"
)
_current: ContextVar[Held | None] = ContextVar("quorumlock.current", default=None)


def current() -> Held:
    """Returns the lock of the innermost decorated function that is running."""
    held = _current.get()
    if held is None:
        raise RuntimeError("current() works only inside a function that is decorated with a lock")
    return held


def _finished(lock: "Lock", function: object, result: T) -> T:
    """Rejects a result whose work has not run yet, and warns of one whose work may not have."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the coroutine would run after the release; decorate the `async def`")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(_GENERATOR)
    if lock._request.is_periodic and isinstance(result, asyncio.Future | Future):
        _require_success(result)
    warn_if_streamed(function, result)
    return result


def _require_success(future: asyncio.Future[Any] | Future[Any]) -> None:
    message = "once_per cannot record a future that has not succeeded; wait for its result"
    if not future.done() or future.cancelled():
        future.cancel()  # Otherwise its work would run without the lock, and then be repeated.
        raise TypeError(message)
    if (failure := future.exception()) is not None:
        raise TypeError(message) from failure


class Decorator:
    """The result of `Redlock.locked`. Unlike a function, it cannot pass for a true answer."""

    def __init__(self, apply: Callable[[Any], Any]) -> None:
        self._apply = apply

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        return cast(Callable[P, T], self._apply(function))

    def __bool__(self) -> bool:
        raise TypeError(
            "locked() returns a decorator, which is neither true nor false; to hold the lock, use"
            " `with redlock.lock(name):`, and to look at it, `redlock.status(name).state`"
        )


def decorate(function: Callable[P, T], lock_for: Callable[..., "Lock"]) -> Callable[P, T]:
    if not callable(function):
        raise wrong_type("the decorated object", "a function", function)
    for layer in (function, inspect.unwrap(function)):
        if inspect.isgeneratorfunction(layer) or inspect.isasyncgenfunction(layer):
            raise TypeError(_GENERATOR)
    refuse_if_misplaced(function)

    async def call_async(*args: P.args, **kwargs: P.kwargs) -> Any:
        return await _call_async(lock_for(*args, **kwargs), function, args, kwargs)

    def call(*args: P.args, **kwargs: P.kwargs) -> Any:
        return _call(lock_for(*args, **kwargs), function, args, kwargs)

    wrapper = call_async if inspect.iscoroutinefunction(function) else call
    return cast(Callable[P, T], functools.wraps(function)(wrapper))


# These two are separate from the wrappers above, because cloudpickle copies a wrapper with the
# globals that it uses, and `_current` cannot be pickled.
def _call(lock: "Lock", function: Any, args: Any, kwargs: Any) -> Any:
    with lock as held:
        return call_under(lock, held, function, args, kwargs)


def call_under(lock: "Lock", held: Held, function: Callable[..., T], args: Any, kwargs: Any) -> T:
    outer = _current.get()
    try:
        _current.set(held)
        return _finished(lock, function, function(*args, **kwargs))
    finally:
        _current.set(outer)


async def _call_async(lock: "Lock", function: Any, args: Any, kwargs: Any) -> Any:
    async with lock as held:
        token = _current.set(held)
        try:
            return _finished(lock, function, await function(*args, **kwargs))
        finally:
            # The garbage collector closes a coroutine in another context.
            with contextlib.suppress(ValueError):
                _current.reset(token)

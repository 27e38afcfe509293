"""Ties a lock to the `with` statement that holds it.

A signal handler can raise on entry to `__exit__`, before any `try` takes effect. But the
interpreter keeps the bound `__exit__` for exactly as long as the statement runs. So the bound
method is given a tether: a native object that releases the lock when it is deallocated.

A `with` statement looks up `__exit__` before it calls `__enter__`. The lookup remembers the bound
method, and `__enter__` fetches it with `starting`.
"""

import functools
import opcode
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from types import MethodType
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])
# A statement is represented by its bound `__exit__`.
Statement = functools.partial[Any]

# The opcodes with which a `with` statement looks up `__exit__`, in the supported Python versions.
_WITH = {opcode.opmap.get(name) for name in ("BEFORE_WITH", "BEFORE_ASYNC_WITH", "LOAD_SPECIAL")}

# Its `exit` refers to the statement that has looked that up, and is about to call `__enter__`.
_starting = threading.local()
# The statements that `prolong` keeps alive, by a weak reference to their exit coroutine.
_leaving: dict[object, Statement | None] = {}


class _ExitMethod:
    """A descriptor that binds like a method, and notices when a `with` statement looks it up."""

    def __init__(
        self, function: Callable[..., Any], is_needed: Callable[[Any], bool] | None = None
    ) -> None:
        self._function, self._is_needed = function, is_needed

    def __get__(self, manager: object, owner: object = None) -> Callable[..., Any]:
        if manager is None:
            return self._function
        if self._is_needed and not self._is_needed(manager):
            return MethodType(self._function, manager)

        bound = functools.partial(self._function, manager)
        try:
            caller = sys._getframe(1)
        except ValueError:  # Only C code is running.
            return bound
        if caller.f_code.co_code[caller.f_lasti] in _WITH:
            _starting.exit = weakref.ref(bound)
        return bound


def exit_method(function: F) -> F:
    """Decorates `__exit__` or `__aexit__`, so that `starting` can find the statement."""
    return cast(F, _ExitMethod(function))


def exit_method_if(is_needed: Callable[[Any], bool]) -> Callable[[F], F]:
    """As `exit_method`, but a plain and faster method for a manager that needs no tether."""

    def decorate(function: F) -> F:
        return cast(F, _ExitMethod(function, is_needed))

    return decorate


def starting(manager: object) -> Statement | None:
    """Returns the statement that is entering `manager`, or `None` for an ordinary call."""
    reference = _starting.__dict__.pop("exit", None)
    bound = reference() if reference else None
    return bound if bound and bound.args[0] is manager else None


def starting_weakly(manager: object) -> weakref.ref[Statement] | None:
    """As `starting`, for frames that a traceback may keep after the lock is acquired."""
    bound = starting(manager)
    return weakref.ref(bound) if bound else None


def attach(bound: Statement, leave: Callable[..., object], tether: object) -> None:
    """Makes the statement call `leave` in place of `__exit__`, and keep `tether` while it runs."""
    # As in a pickle: the function, its arguments, its keywords, and the partial's own attributes.
    bound.__setstate__((leave, (), None, {"tether": tether}))  # type: ignore[attr-defined]


def prolong(
    statement: weakref.ref[Statement] | None, leaving: Coroutine[Any, Any, None]
) -> Coroutine[Any, Any, None]:
    """Keeps the lock as long as `leaving`: the interpreter drops `__aexit__` before it awaits."""
    if statement:
        # Not in the coroutine's frame, which a traceback keeps. No signal interrupts `pop`.
        _leaving[weakref.ref(leaving, _leaving.pop)] = statement()
    return leaving

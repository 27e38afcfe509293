"""Reads a callable's parameters, even if its annotations cannot be evaluated.

From Python 3.14 on, annotations are evaluated on demand, and `inspect.signature` demands them.
They may name a class that does not exist yet.
"""

import inspect
import sys
from collections.abc import Callable
from functools import partial
from types import FunctionType, MethodType
from typing import Any

if sys.version_info >= (3, 14):
    from annotationlib import Format

    _read = partial(inspect.signature, annotation_format=Format.STRING)
else:
    _read = inspect.signature


def signature_of(function: Callable[..., object]) -> inspect.Signature:
    try:
        return _read(function)
    except Exception:
        if sys.version_info < (3, 14):
            raise
        # `STRING` tolerates any missing name, but not an expression like `"Account" | None`.
        return _read(_without_annotations(function))


def _without_annotations(target: Any) -> Any:
    """Returns a callable with the same parameters. The cases are in the order of `inspect`."""
    target = inspect.unwrap(target, stop=_hides_wrapped)

    if isinstance(target, MethodType):
        return MethodType(_without_annotations(target.__func__), target.__self__)
    if getattr(target, "__signature__", None) is not None:
        return target
    if isinstance(target, partial):
        return partial(_without_annotations(target.func), *target.args, **target.keywords)

    if isinstance(target, FunctionType):
        copy = FunctionType(target.__code__, {}, None, target.__defaults__, target.__closure__)
        copy.__kwdefaults__ = target.__kwdefaults__
        vars(copy).update(vars(target))  # `partialmethod` leaves its arguments there.
        return copy

    method = _called_method(target)
    return MethodType(_without_annotations(method), target) if method else target


def _hides_wrapped(wrapper: object) -> bool:
    """Whether a wrapper has other parameters than its `__wrapped__`."""
    return isinstance(wrapper, MethodType) or hasattr(wrapper, "__signature__")


def _called_method(target: object) -> FunctionType | None:
    """Returns the Python method that gets the arguments of a call to an object or a class."""
    methods = [inspect.getattr_static(type(target), "__call__", None)]
    for base in target.__mro__ if isinstance(target, type) else ():
        methods += [getattr(base, name) for name in ("__new__", "__init__") if name in vars(base)]
    return next((method for method in methods if isinstance(method, FunctionType)), None)

"""Templates of resource names: fills them in, and warns of one that is used as a plain name.

A value whose text differs between processes is refused.
"""

import gc
import inspect
import re
import string
from collections import deque
from collections.abc import Callable
from types import FunctionType, ModuleType
from typing import Any

from .._diagnostics._monitor import log
from .._errors import InvalidArgument
from .._options._advisory import AdvisoryKey
from ._signature import signature_of

_ADDRESS = re.compile(r" at 0x[0-9a-f]+")
_MAX_PARTS = 10_000
# A replacement field, with the name of its argument.
_FIELD = re.compile(r"\{(\w+)(?:[.\[!:][^{}]*)?\}")

# The code and parameter of each warning so far. A view may decorate anew for every request.
_warned: set[tuple[object, str]] = set()


class _NameFormatter(string.Formatter):
    def convert_field(self, value: object, conversion: str | None) -> Any:
        if isinstance(value, AdvisoryKey):
            raise TypeError(
                f"a template would turn {value} into a name, which is another lock; pass `locked` "
                "a function that returns the key"
            )

        converted = super().convert_field(value, conversion)
        if cause := _instability(value, str(converted)):
            raise TypeError(
                f"a {type(value).__name__} has another name in each process, because it shows "
                f"{cause}; use one of its attributes, or a function that builds the name"
            )
        return converted


def _instability(value: object, text: str) -> str | None:
    """Returns what makes `text`, the formatted `value`, differ between processes, if anything."""
    if isinstance(value, str | bytes) or not ("0x" in text or "{" in text):
        return None
    parts = _parts(value)
    # An address inside one of the caller's strings is only data.
    data = " ".join(repr(part) for part in parts if isinstance(part, str | bytes))
    if any(address not in data for address in _ADDRESS.findall(text)):
        return "a memory address"
    for part in parts:
        if isinstance(part, set | frozenset) and len(part) > 1:
            if "{" + ", ".join(map(repr, part)) + "}" in text:
                return "a set, whose order varies"
    return None


def _parts(value: object) -> list[object]:
    """Returns what the value contains, nearest first, whatever kind of container it is."""
    found: dict[int, object] = {}
    pending = deque([value])
    while pending and len(found) < _MAX_PARTS:
        part = pending.popleft()
        if id(part) not in found and not isinstance(part, type | ModuleType | FunctionType):
            found[id(part)] = part
            pending.extend(gc.get_referents(part))
            if isinstance(part, dict):
                pending.extend(part)
    return list(found.values())


def formatter(template: str, function: Callable[..., object]) -> Callable[..., str]:
    """Returns a function that fills in the template from the arguments of a call."""
    signature = signature_of(function)
    for _, field, _, _ in string.Formatter().parse(template):
        if field is not None and re.split(r"[.\[]", field)[0] not in signature.parameters:
            raise InvalidArgument(f"{field!r} in {template!r} is not a parameter of the function")

    def fill(*args: object, **kwargs: object) -> str:
        call = signature.bind(*args, **kwargs)
        call.apply_defaults()
        return _NameFormatter().vformat(template, (), call.arguments)

    return fill


def warn_if_template(resource: bytes, function: Callable[..., object]) -> None:
    """Warns if a name that is locked as it is has one of the function's parameters in braces.

    Other braces are no sign of a mistake: a Cluster's hash tags have them too.
    """
    name = resource.decode(errors="replace")
    if not (fields := _FIELD.findall(name)):
        return
    try:
        parameters = signature_of(function).parameters
    except Exception:  # As for a built-in. A mere warning must not fail the import.
        return

    field = next((field for field in fields if field in parameters), None)
    code = getattr(inspect.unwrap(function), "__code__", type(function))
    if field and (code, field) not in _warned:
        _warned.add((code, field))
        log.warning(
            "lock(%.200r) locks that literal name in every call; to fill in the parameter %r,"
            " decorate with `locked` instead",
            name,
            field,
        )

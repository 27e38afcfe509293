"""PostgreSQL's advisory locks by number, and the checks of an argument that may be one."""

from typing import final, overload

from .._errors import InvalidArgument
from ._arguments import Name, integer, name, wrong_type


@final
class AdvisoryKey:
    """The number, or the pair, that other programs pass to PostgreSQL's `pg_advisory_lock`.

    Use it in place of a name, to share a lock with them. The client's prefix does not apply.
    `AdvisoryKey(7)`, `AdvisoryKey(0, 7)` and the name "7" are three different locks.

    Raises `InvalidArgument` unless one number fits a `bigint`, or each of two fits an `integer`.
    Both types are signed. A client of Redis refuses the key with the same error.
    """

    # The native module reads this attribute.
    __slots__ = ("_numbers",)

    @overload
    def __init__(self, number: int, /) -> None: ...

    @overload
    def __init__(self, first: int, second: int, /) -> None: ...

    def __init__(self, *numbers: int) -> None:
        if len(numbers) == 1:
            argument, bound = "an advisory key", 2**63
        elif len(numbers) == 2:
            argument, bound = "each number of an advisory key's pair", 2**31
        else:
            raise TypeError(f"AdvisoryKey takes one or two numbers, not {len(numbers)}")

        # `int` turns a member of an `IntEnum` into its value, which any process can unpickle.
        self._numbers = tuple(int(integer(argument, each, -bound, bound - 1)) for each in numbers)

    def __repr__(self) -> str:
        return f"AdvisoryKey({', '.join(map(str, self._numbers))})"

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, AdvisoryKey):
            return NotImplemented
        return self._numbers == other._numbers

    def __hash__(self) -> int:
        return hash(self._numbers)

    def __reduce__(self) -> tuple[object, ...]:
        return AdvisoryKey, self._numbers


Resource = Name | AdvisoryKey
# A checked resource. Two are equal if they are the same lock of one client.
Key = bytes | AdvisoryKey


def key_of(argument: str, resource: Resource) -> Key:
    if isinstance(resource, Name):
        return name(argument, resource)
    if isinstance(resource, AdvisoryKey):
        return resource
    raise wrong_resource(argument, "str or bytes", resource)


def redis_name(resource: Name) -> bytes:
    """Checks the resource of a call that only Redis supports."""
    if isinstance(resource, AdvisoryKey):
        raise InvalidArgument(
            f"{resource} needs PostgreSQL, but status, holder and election need Redis masters"
        )
    return name("the resource", resource)


def wrong_resource(argument: str, expected: str, value: object) -> TypeError:
    """As `wrong_type`, with a hint for a number: it may be an ID, or another program's lock."""
    error = wrong_type(argument, expected, value)
    if isinstance(value, bool) or not isinstance(value, int):
        return error
    return TypeError(
        f"{error}\n  hint: to share a lock with callers of PostgreSQL's pg_advisory_lock, pass"
        ' quorumlock.AdvisoryKey(number); otherwise use a name, such as f"order:{number}"'
    )

"""The options of a lock."""

import copy
import inspect
import re
from collections.abc import Callable, Iterable, Mapping
from datetime import time, timedelta
from typing import Any, Literal, Self, TypedDict, get_args
from zoneinfo import ZoneInfo

from .._errors import InvalidArgument, LockLost
from .._stack import _callers
from ._advisory import AdvisoryKey, Key, Resource, key_of, wrong_resource
from ._arguments import Duration, duration, flag, integer, name, seconds, wrong_type

Resources = Resource | Iterable[Resource]
Calendar = Literal["minute", "hour", "hourly", "day", "daily", "week", "weekly", "month", "monthly"]


class OtherOptions(TypedDict, total=False):
    """All options but `fenced`, which decides the type of `Held.fence`."""

    ttl: Duration | None
    wait: Duration | None
    max_hold: Duration | None
    min_validity: Duration | None
    watchdog: bool
    on_loss: Callable[[LockLost], object] | None
    shared: bool
    permits: int | None
    label: str | None
    once_per: Duration | Calendar | None
    offset: Duration | time | str | None
    time_zone: str | ZoneInfo | None
    at_most_once: bool
    reentrant: bool


class LockOptions(OtherOptions, total=False):
    """The keyword arguments of `Redlock.lock`, which describes them."""

    fenced: bool


class Request:
    """Checked options. The native module reads those that are set, and has the same defaults.

    Every use of a lock makes a request, so only the options that are given cost time.
    """

    # In seconds, since a `timedelta` is slow to create and to read.
    ttl: float | None = None
    wait: float | None = None
    max_hold: float | None = None
    min_validity: float | None = None

    fenced: bool = False
    watchdog: bool = True
    on_loss: Callable[[LockLost], object] | None = None
    shared: bool = False
    permits: int | None = None
    label: str | None = None
    once_per: timedelta | None = None
    # `once_per` if it was given as a word.
    calendar: str | None = None
    offset: timedelta | None = None
    time_zone: str | None = None
    at_most_once: bool = False
    reentrant: bool = False

    is_periodic = False
    # Whether it is a candidacy in an election.
    campaign = False
    # Whether it comes from a method that has the option `reentrant`.
    offers_reentrancy = False

    def __init__(self, resources: Resources, options: Mapping[str, object]) -> None:
        for option in options:
            if option not in _CHECKS:
                known = ", ".join(LockOptions.__annotations__)
                raise TypeError(f"unknown option {option!r}; the options are {known}")
            if (value := options[option]) is not None or _CHECKS[option] is flag:
                setattr(self, option, _CHECKS[option](option, value))

        if isinstance(resources, (str, bytes)):
            self.names: tuple[Resource, ...] = (resources,)
            self.resources: list[Key] = [name("a resource", resources)]
        else:
            self.names = _members(resources)
            self.resources = [key_of("a resource", each) for each in self.names]

        if not _INTERDEPENDENT.isdisjoint(options):
            self._combine(options.get("once_per"))

    def _combine(self, once_per: object) -> None:
        """Checks the options of `_INTERDEPENDENT` against the others."""
        if isinstance(once_per, str):
            self.calendar = once_per
        self.is_periodic = once_per is not None
        if not self.is_periodic:
            if self.offset or self.at_most_once or self.time_zone is not None:
                raise InvalidArgument("offset, time_zone and at_most_once need once_per")
        elif self.shared or self.permits or len(self.names) > 1:
            raise InvalidArgument("once_per needs an exclusive lock on one resource")

        if self.reentrant and (self.is_periodic or self.permits):
            raise InvalidArgument("reentrant cannot be combined with once_per or permits")

    def __str__(self) -> str:
        more = len(self.names) - 1
        return f"{self.names[0]!r:.200}" + (f" and {more} more" if more else "")

    @property
    def could_nest(self) -> bool:
        """Whether the caller could have made it reentrant."""
        return self.offers_reentrancy and not self.is_periodic and self.permits is None

    @property
    def can_outlast_block(self) -> bool:
        """Whether a transaction that writes under the lock keeps it."""
        return not (self.shared or self.permits or self.is_periodic or self.campaign)

    def only(self, resources: list[Key]) -> Self:
        """The same request for some of its resources."""
        part = copy.copy(self)
        names = dict(zip(self.resources, self.names, strict=True))
        part.resources, part.names = resources, tuple(names[each] for each in resources)
        return part

    @property
    def caller(self) -> int:
        """The running job. On PostgreSQL, its nested locks get a connection first."""
        return _callers.current()


def _members(resources: AdvisoryKey | Iterable[Resource]) -> tuple[Resource, ...]:
    if isinstance(resources, AdvisoryKey):
        return (resources,)
    if not isinstance(resources, Iterable):
        raise wrong_resource("the resource", "str, bytes or a list of those", resources)

    members = tuple(resources)
    if len(members) > 1 and any(isinstance(each, AdvisoryKey) for each in members):
        raise InvalidArgument(
            "an AdvisoryKey needs PostgreSQL, but locking several resources needs Redis masters"
        )
    return members


def _callback(option: str, value: object) -> object:
    if not callable(value) or inspect.iscoroutinefunction(value):
        raise wrong_type(option, "a function that is not async", value)
    return value


def _permits(option: str, value: int) -> int:
    return integer(option, value, 1, 256)


def _label(option: str, value: str) -> str:
    if not isinstance(value, str):
        raise wrong_type(option, "str", value)
    value.encode()  # Raises a ValueError for a lone surrogate.
    return value


def _period_length(option: str, value: Duration | str) -> timedelta | None:
    """A calendar period has no fixed length."""
    if not isinstance(value, str):
        return duration(option, value)
    if value not in get_args(Calendar):
        raise InvalidArgument(
            f"{option} must be 'day', 'week', 'month', seconds or a timedelta, not {value!r}"
        )
    return None


def _offset(option: str, offset: Duration | time | str) -> timedelta:
    if not isinstance(offset, time | str):
        return duration(option, offset)
    match = re.fullmatch(r"([0-9]{1,3}):([0-5][0-9])(?::([0-5][0-9]))?", str(offset).strip())
    if not match:
        raise InvalidArgument(
            "offset must be seconds, a timedelta, or a time such as '03:00' without a zone "
            f"(set time_zone), not {offset!r:.200}"
        )
    hours, minutes, seconds = map(int, match.groups("0"))
    return timedelta(hours=hours, minutes=minutes, seconds=seconds)


def _zone_name(option: str, zone: str | ZoneInfo) -> str:
    if isinstance(zone, ZoneInfo) and zone.key:
        return zone.key
    if not isinstance(zone, str):
        raise wrong_type(option, "a name such as 'Europe/Berlin', or a ZoneInfo with one", zone)
    zone.encode()  # Raises a ValueError for a lone surrogate.
    return zone


_INTERDEPENDENT = frozenset(["once_per", "offset", "time_zone", "at_most_once", "reentrant"])

# Each takes the name and the value of an option, and returns the attribute of that name.
# `None` stands for an omitted option, unless that is a flag.
_CHECKS: dict[str, Callable[[str, Any], object]] = {
    "ttl": seconds,
    "wait": seconds,
    "max_hold": seconds,
    "min_validity": seconds,
    "fenced": flag,
    "watchdog": flag,
    "on_loss": _callback,
    "shared": flag,
    "permits": _permits,
    "label": _label,
    "once_per": _period_length,
    "offset": _offset,
    "time_zone": _zone_name,
    "at_most_once": flag,
    "reentrant": flag,
}

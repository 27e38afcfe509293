"""The options of a lock."""

import copy
import inspect
import re
from collections.abc import Callable, Iterable
from datetime import time, timedelta
from typing import Any, Literal, Self, TypedDict, get_args
from zoneinfo import ZoneInfo

from .._errors import InvalidArgument, LockLost
from .._stack import _callers
from ._advisory import AdvisoryKey, Key, Resource, key_of, wrong_resource
from ._arguments import Duration, Name, flag, integer, name, optional_duration, wrong_type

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
    """Checked options, whose attributes the native module reads."""

    ttl: timedelta | None = None
    wait: timedelta | None = None
    max_hold: timedelta | None = None
    min_validity: timedelta | None = None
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
    could_nest: bool = False

    def __init__(
        self,
        resources: Resources,
        options: LockOptions,
        *,
        campaign: bool = False,
        offers_reentrancy: bool = False,
    ) -> None:
        # Every use of a lock makes a request, so only the options that are given cost time.
        for option, value in options.items():
            if option not in _CHECKS:
                known = ", ".join(LockOptions.__annotations__)
                raise TypeError(f"unknown option {option!r}; the options are {known}")
            setattr(self, option, _CHECKS[option](option, value))

        if isinstance(resources, Name):
            self.names: tuple[Resource, ...] = (resources,)
            self.resources: list[Key] = [name("a resource", resources)]
        else:
            self.names = _members(resources)
            self.resources = [key_of("a resource", each) for each in self.names]

        # The name that the monitor reads to check the masters' health. Any valid one serves.
        first = self.resources[0] if self.resources else b""
        self.first = first if isinstance(first, bytes) else repr(first).encode()

        self.campaign = campaign
        if campaign and self.label is None:
            raise wrong_type("label", "str", None)

        length = options.get("once_per")
        if isinstance(length, str):
            self.calendar = length
        self.is_periodic = length is not None
        if not self.is_periodic:
            if self.offset or self.at_most_once or self.time_zone is not None:
                raise InvalidArgument("offset, time_zone and at_most_once need once_per")
        elif self.shared or self.permits or len(self.names) > 1:
            raise InvalidArgument("once_per needs an exclusive lock on one resource")

        self.could_nest = offers_reentrancy and not self.is_periodic and self.permits is None
        if self.reentrant and (self.is_periodic or self.permits):
            raise InvalidArgument("reentrant cannot be combined with once_per or permits")

    def __str__(self) -> str:
        more = len(self.names) - 1
        return f"{self.names[0]!r:.200}" + (f" and {more} more" if more else "")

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
    if value is not None and (not callable(value) or inspect.iscoroutinefunction(value)):
        raise wrong_type(option, "a function that is not async", value)
    return value


def _permits(option: str, value: int | None) -> int | None:
    return None if value is None else integer(option, value, 1, 256)


def _label(option: str, value: str | None) -> str | None:
    if isinstance(value, str):
        value.encode()  # Raises a ValueError for a lone surrogate.
    elif value is not None:
        raise wrong_type(option, "str", value)
    return value


def _period_length(option: str, value: Duration | str | None) -> timedelta | None:
    """A calendar period has no fixed length."""
    if not isinstance(value, str):
        return optional_duration(option, value)
    if value not in get_args(Calendar):
        raise InvalidArgument(
            f"{option} must be 'day', 'week', 'month', seconds or a timedelta, not {value!r}"
        )
    return None


def _offset(option: str, offset: Duration | time | str | None) -> timedelta | None:
    if not isinstance(offset, time | str):
        return optional_duration(option, offset)
    match = re.fullmatch(r"([0-9]{1,3}):([0-5][0-9])(?::([0-5][0-9]))?", str(offset).strip())
    if not match:
        raise InvalidArgument(
            "offset must be seconds, a timedelta, or a time such as '03:00' without a zone "
            f"(set time_zone), not {offset!r:.200}"
        )
    hours, minutes, seconds = map(int, match.groups("0"))
    return timedelta(hours=hours, minutes=minutes, seconds=seconds)


def _zone_name(option: str, zone: str | ZoneInfo | None) -> str | None:
    if isinstance(zone, ZoneInfo) and zone.key:
        return zone.key
    if isinstance(zone, str):
        zone.encode()  # Raises a ValueError for a lone surrogate.
    elif zone is not None:
        raise wrong_type(option, "a name such as 'Europe/Berlin', or a ZoneInfo with one", zone)
    return zone


# Each takes the name and the value of an option, and returns the attribute of that name.
_CHECKS: dict[str, Callable[[str, Any], object]] = {
    "ttl": optional_duration,
    "wait": optional_duration,
    "max_hold": optional_duration,
    "min_validity": optional_duration,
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

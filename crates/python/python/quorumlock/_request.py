"""The options of a lock."""

from collections.abc import Iterable
from typing import TypedDict

from ._arguments import Duration, Name, flag, integer, name, optional_duration, wrong_type
from ._errors import InvalidArgument

Resources = Name | Iterable[Name]


class LockOptions(TypedDict, total=False):
    """The keyword arguments of `Redlock.lock`. Durations are seconds or `timedelta`."""

    ttl: Duration | None
    """How long the lock outlives a crash; 30 s by default. It does not limit the work."""
    wait: Duration | None
    """How long to wait for the lock; unlimited by default, and 0 tries once."""
    fenced: bool
    """Requests a fencing token, `Held.fence`."""
    max_hold: Duration | None
    """Stops extending after this time, so that hung work loses the lock."""
    min_validity: Duration | None
    """Rejects an acquisition that leaves no more than this."""
    watchdog: bool
    """`False` turns automatic extension off."""
    shared: bool
    """Requests a read lock, which conflicts only with exclusive locks."""
    permits: int | None
    """Requests one of this many permits of a semaphore; see `Held.slot`."""
    label: str | None
    """Publishes this text with the host and pid; see `Redlock.holder`."""
    once_per: Duration | None
    """Raises `AlreadyDone` if a block has ended without an exception in this period, in UTC."""
    offset: Duration | None
    """Shifts the start of each period."""
    at_most_once: bool
    """Records the period before the work, so that a failed job is not repeated."""


class Request:
    """Checked options, whose attributes the native module reads."""

    def __init__(
        self, resources: Resources, options: LockOptions, *, campaign: bool = False
    ) -> None:
        for option in options:
            if option not in LockOptions.__optional_keys__:
                known = ", ".join(LockOptions.__annotations__)
                raise TypeError(f"unknown option {option!r}; the options are {known}")
        if isinstance(resources, str | bytes):
            resources = (resources,)
        elif not isinstance(resources, Iterable):
            raise wrong_type("the resource", "str, bytes or a list of those", resources)
        self.names = tuple(resources)
        self.resources = [name("a resource", each) for each in self.names]
        self.ttl = optional_duration("ttl", options.get("ttl"))
        self.wait = optional_duration("wait", options.get("wait"))
        self.max_hold = optional_duration("max_hold", options.get("max_hold"))
        self.min_validity = optional_duration("min_validity", options.get("min_validity"))
        self.fenced = flag("fenced", options.get("fenced", False))
        self.watchdog = flag("watchdog", options.get("watchdog", True))
        self.shared = flag("shared", options.get("shared", False))
        self.permits = options.get("permits")
        if self.permits is not None:
            integer("permits", self.permits, 1, 256)
        self.campaign = campaign
        self.label = options.get("label")
        if isinstance(self.label, str):
            self.label.encode()  # Raises a ValueError for a lone surrogate.
        elif campaign or self.label is not None:
            raise wrong_type("label", "str", self.label)
        self.once_per = optional_duration("once_per", options.get("once_per"))
        self.offset = optional_duration("offset", options.get("offset"))
        self.at_most_once = flag("at_most_once", options.get("at_most_once", False))
        if self.once_per is None:
            if self.offset or self.at_most_once:
                raise InvalidArgument("offset and at_most_once need once_per")
        elif self.shared or self.permits or len(self.names) > 1:
            raise InvalidArgument("once_per needs an exclusive lock on one resource")

"""The options of a lock."""

from collections.abc import Iterable
from typing import TypedDict

from ._arguments import Duration, Name, flag, name, optional_duration, wrong_type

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


class Request:
    """Checked options, whose attributes the native module reads."""

    def __init__(self, resources: Resources, options: LockOptions) -> None:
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

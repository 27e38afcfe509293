"""The exceptions. The native module creates them by name."""

from collections.abc import Iterable
from typing import Literal, NamedTuple

Answer = Literal["granted", "denied", "failed", "unanswered"]


class MasterAnswer(NamedTuple):
    """What one master answered. `detail` gives the cause of a failure."""

    address: str
    answer: Answer
    detail: str | None


class Error(Exception):
    """A failed operation. `masters` has each master's answer, if any was asked."""

    def __init__(
        self, message: str = "", masters: Iterable[tuple[str, Answer, str | None]] = ()
    ) -> None:
        super().__init__(message)
        self.masters = tuple(MasterAnswer(*master) for master in masters)


class Unavailable(Error):
    """The operation may succeed later. Raised as such for a split vote, which nobody won."""


class LockHeld(Unavailable):
    """The resource was still locked when the wait ended."""


class NoQuorum(Unavailable):
    """Too many masters are down, slow, quarantined or refusing this client."""


class LockLost(Error):
    """The lock is no longer held, so another client may be doing the same work."""


class NotALock(Error):
    """The key holds another type of value, or has no expiry."""


class Closed(Error):
    """The client was closed."""


class InvalidArgument(Error, ValueError):
    """A name, duration or combination of options is invalid."""


class ConfigurationError(Error, ValueError):
    """The list of masters or a setting is invalid."""

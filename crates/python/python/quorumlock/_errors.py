"""The exceptions and their details. The native module refers to them by name."""

from collections.abc import Iterable
from typing import Literal, NamedTuple, TypedDict

Answer = Literal["granted", "denied", "failed", "unanswered"]


class MasterAnswer(NamedTuple):
    """What one master answered. `detail` gives the cause of a failure."""

    address: str
    answer: Answer
    detail: str | None


class Holder(NamedTuple):
    """The holder of a labelled or long-held lock, or a leader, whose term is `fence`.

    `since` is a Unix time by its own clock. `label` is another client's text: escape it to show it.
    """

    label: str
    host: str
    pid: int
    since: float
    fence: int | None


class Error(Exception):
    """A failed operation. `masters` has each master's answer, if any was asked.

    `holder` tells who had the lock, if it has a record and the refused request had a label.

    `retry_after` has the seconds until locks are granted again, if a quarantine after a restart
    refused the request, and is `None` otherwise.
    """

    retry_after: float | None = None
    # Whether the refused client itself holds the lock.
    _is_own_lock = False

    def __init__(
        self,
        message: str = "",
        masters: Iterable[tuple[str, Answer, str | None]] = (),
        holder: Holder | None = None,
    ) -> None:
        super().__init__(message)
        self.masters = tuple(MasterAnswer(*master) for master in masters)
        self.holder = holder


class Unavailable(Error):
    """The operation may succeed later. Raised as such for a split vote, which nobody won."""


class LockHeld(Unavailable):
    """The resource was still locked when the wait ended."""


class NoQuorum(Unavailable):
    """Too many masters are down, slow, quarantined or refusing this client."""


class MayHaveRun(NoQuorum):
    """A job with `at_most_once` was refused, because the masters may have lost its record.

    No retry in this period will run it. If it has not run, `Redlock.forget` allows it.
    """


class LockLost(Error):
    """The lock is no longer held, so another client may be doing the same work."""


class AlreadyDone(Error):
    """A job with `once_per` was skipped, because this period or a later one is recorded."""


class NotALock(Error):
    """The key holds another type of value, or has no expiry."""


class Closed(Error):
    """The client was closed."""


class InvalidArgument(Error, ValueError):
    """A name, duration or combination of options is invalid."""


class ConfigurationError(Error, ValueError):
    """The list of masters or a setting is invalid."""


HolderFields = tuple[str, str, int, float, int | None]

Failure = TypedDict(
    "Failure",
    {
        "class": str,
        "message": str,
        "masters": list[tuple[str, Answer, str | None]],
        "holder": HolderFields | None,
        "retry_after": float | None,
        "is_own_lock": bool,
    },
)


def holder_from_native(fields: HolderFields | None) -> Holder | None:
    return Holder(*fields) if fields else None


def from_native(failure: Failure) -> Error:
    kind: type[Error] = globals()[failure["class"]]
    error = kind(failure["message"], failure["masters"], holder_from_native(failure["holder"]))
    error.retry_after = failure["retry_after"]
    if failure["is_own_lock"]:
        error._is_own_lock = True
    return error

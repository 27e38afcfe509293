"""What the masters store under a name."""

from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple

from .._errors import Holder, holder_from_native


class Status(NamedTuple):
    """A snapshot for diagnostics, which may be stale already; from `Redlock.status`.

    `permits` has the taken slots of a semaphore, with their holders if those are recorded. Slot 0
    alone is an ordinary lock. `waiters` counts clients in the queue, usually one per process.
    `last_period` is the start of the last period that a job recorded.

    A field that could not be read, as when the ACL forbids it, is `None` and named in `unread`.
    `state` is "unknown" if a silent, quarantined or undecided master could change it, and
    `unread["state"]` then names those masters.
    """

    state: Literal["free", "held", "shared", "permits", "split", "not_a_lock", "unknown"]
    holder: Holder | None
    fence: int | None
    readers: int
    permits: dict[int, Holder | None] | None
    waiting_writers: int | None
    waiters: int | None
    last_period: datetime | None
    unread: dict[str, str]


def status_from_native(fields: dict[str, Any]) -> Status:
    permits = fields["permits"]
    return Status(**fields)._replace(
        holder=holder_from_native(fields["holder"]),
        permits=None if permits is None else {n: holder_from_native(h) for n, h in permits},
        last_period=time_from_native(fields["last_period"]),
    )


def time_from_native(seconds: float | None) -> datetime | None:
    return None if seconds is None else datetime.fromtimestamp(seconds, UTC)

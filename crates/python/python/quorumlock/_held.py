"""A lock that has been acquired."""

from ._arguments import Duration, Name, duration
from ._errors import LockLost
from ._native import Guard
from ._wait import wait, wait_async


class Held:
    """An acquired lock. Any thread or task may use it; in a forked child it counts as lost."""

    def __init__(self, guard: Guard, resources: tuple[Name, ...]) -> None:
        self._guard = guard
        self.resources = resources

    def __repr__(self) -> str:
        return f"<quorumlock.Held {self.resources!r}, remaining={self.remaining:.3f}>"

    @property
    def token(self) -> str:
        """The random value that identifies this acquisition."""
        return self._guard.token()

    @property
    def fence(self) -> int | None:
        """The fencing token of the first resource, if the lock is fenced."""
        return next(iter(self.fences.values()), None)

    @property
    def fences(self) -> dict[Name, int]:
        """The fencing token of each resource; empty unless the lock is fenced."""
        numbers = (number for _, number in self._guard.fences())
        return dict(zip(self.resources, numbers, strict=False))

    @property
    def fence_may_repeat(self) -> bool:
        """Whether so many masters lost their counters that the token may have been used before."""
        return self._guard.fence_may_repeat()

    @property
    def slot(self) -> int | None:
        """Which permit of a semaphore this is, counted from 0."""
        return self._guard.slot()

    @property
    def remaining(self) -> float:
        """The seconds for which the lock can be relied on without another extension."""
        return self._guard.remaining()

    @property
    def is_held(self) -> bool:
        """Whether the lock is still valid. This reads the local clock and does no I/O."""
        return self._guard.is_held()

    def check(self) -> None:
        """Raises `LockLost` unless the lock is still valid. This does no I/O."""
        if not self._guard.is_held():
            self._guard.check()
            raise LockLost(f"the lock on {self.resources[0]!r} was already released")

    def extend(self, span: Duration) -> float:
        """Extends the lock to at least `span` from now, and returns the remaining seconds.

        Raises `LockLost`, or `NoQuorum` if the validity is unchanged and the call can be retried.
        """
        return wait(self._guard.extend(duration("span", span)))

    async def extend_async(self, span: Duration) -> float:
        """As `extend`."""
        return await wait_async(self._guard.extend(duration("span", span)))

    def release(self) -> None:
        """Releases the lock. Repeating the call is harmless.

        Raises `LockLost` if it was not held until now, or `NoQuorum` if too few masters have
        confirmed the release, which then continues in the background.
        """
        unreleased.discard(self)
        wait(self._guard.release())

    async def release_async(self) -> None:
        """As `release`. Once started, the release continues even if the task is cancelled."""
        unreleased.discard(self)
        await wait_async(self._guard.release())


class _Unreleased(set[Held]):
    """Explicitly acquired locks, which garbage collection must not release under running work."""

    _prune_at = 0

    def keep(self, held: Held) -> Held:
        # Locks that were left to expire are forgotten, in amortized constant time.
        if len(self) >= self._prune_at:
            self.difference_update([each for each in set(self) if not each.is_held])
            self._prune_at = 2 * len(self) + 16
        self.add(held)
        return held


unreleased = _Unreleased()

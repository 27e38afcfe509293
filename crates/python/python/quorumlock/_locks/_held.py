"""A lock that has been acquired."""

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Generic, cast

from .._diagnostics._monitor import Watch
from .._errors import Failure, LockLost, from_native
from .._native import Operation
from .._options._arguments import Duration, Name, duration
from .._runtime._wait import wait, wait_async
from .._transactions._recorder import Recorder

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    Fence = TypeVar("Fence", bound=int | None, default=int | None, covariant=True)
else:
    from typing import TypeVar

    Fence = TypeVar("Fence", covariant=True)

# A name or an `AdvisoryKey`. With the class in place of `Any`, a program that locks only names
# would have to rule out the key to pass its type checker.
HeldResource = Name | Any


@dataclass(slots=True)
class Cancellation:
    """The one cancellation that a loss causes, however many blocks the task is in."""

    was_requested: bool = False
    # Whether a block has yet to take it back.
    is_pending: bool = False


class Held(Generic[Fence]):
    """An acquired lock. Any thread or task may use it; in a forked child it counts as lost.

    `Held[int]` is a fenced one.
    """

    # Set if several blocks share the lock.
    _cancellation: Cancellation | None = None
    # The error of the latest release that was refused.
    _refusal: RuntimeError | None = None

    def __init__(self, watch: Watch, tether: object = None) -> None:
        self._guard, self._watch = watch.guard, watch
        self.resources: tuple[HeldResource, ...] = watch.request.names
        # The tether releases the lock when it is deallocated. That suits a block that can no
        # longer be left, but a lock from `acquire` may still be in use, and has none.
        self._tether = tether
        watch.start(self, in_block=tether is not None)

    def __repr__(self) -> str:
        return f"<quorumlock.Held {self.resources!r}, remaining={self.remaining:.3f}>"

    @property
    def token(self) -> str:
        """The random value that identifies this acquisition."""
        return self._guard.token()

    @property
    def fence(self) -> Fence:
        """The fencing token of the first resource, if the lock is fenced.

        Present it to the resource before you read what decides a write, and with every write.
        For several resources, use `fences`: each has a token of its own.
        """
        return cast(Fence, next(iter(self.fences.values()), None))

    @property
    def fences(self) -> dict[HeldResource, int]:
        """The fencing token of each resource; empty unless the lock is fenced."""
        numbers = (number for _, number, _ in self._guard.fences())
        return dict(zip(self.resources, numbers, strict=False))

    @property
    def fence_may_repeat(self) -> bool:
        """Whether so many masters lost their counters that the token may have been used before."""
        return self._guard.fence_may_repeat()

    @property
    def period_start(self) -> datetime | None:
        """When the period of a `once_per` job starts, in UTC; `None` for any other lock.

        All hosts agree on it, so with the job's name it can serve as an idempotency key.
        """
        seconds = self._guard.period_start()
        return None if seconds is None else datetime.fromtimestamp(seconds, UTC)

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
        """Raises `LockLost` unless the lock is still valid.

        This does no I/O, so it sees a deleted key only after the next extension. Nor can it stop a
        process that is paused afterwards. Only a fencing token covers those cases.
        """
        if not self.is_held:
            if loss := self._loss():
                raise from_native(loss)
            raise LockLost(f"the lock on {self.resources[0]!r} was already released")

    def extend(self, span: Duration) -> float:
        """Extends the lock to at least `span` from now, and returns the remaining seconds.

        Raises `LockLost`, or `NoQuorum` if the validity is unchanged and the call can be retried.
        """
        return wait(self._start_extension(span))

    async def extend_async(self, span: Duration) -> float:
        """As `extend`."""
        return await wait_async(self._start_extension(span))

    def release(self) -> None:
        """Releases the lock. Repeating the call is harmless.

        A reentrant lock stays held for as long as another block is inside it.

        Inside a `once_per` block this raises `RuntimeError` and keeps the lock, since another
        client could repeat the job. With `at_most_once` it is harmless, and allowed.

        Raises `LockLost` if it was not held until now, or `NoQuorum` if too few masters have
        confirmed the release, which then continues in the background.
        """
        self._refuse_if_unrecorded()
        try:
            wait(self._start_release())
        except LockLost as loss:
            self._watch.report(loss)
            raise

    async def release_async(self) -> None:
        """As `release`. Once started, the release continues even if the task is cancelled."""
        self._refuse_if_unrecorded()
        try:
            await wait_async(self._start_release())
        except LockLost as loss:
            self._watch.report(loss)
            raise

    def _refuse_if_unrecorded(self) -> None:
        """Deferring the release instead could deadlock a program that relies on it."""
        request = self._watch.request
        if request.is_periodic and not request.at_most_once and self.is_held:
            self._refusal = RuntimeError(
                f"the lock on {request} cannot be released inside its once_per block: its period"
                " is not recorded yet, so another client could repeat the job; leave the release"
                " to the block. If only this error ends the block, the job counts as done"
            )
            raise self._refusal

    def _is_finished(self, raised: BaseException) -> bool:
        """Whether a block that ends with `raised` has done its work.

        A release says that it has. Otherwise one in `finally` would make every host repeat the job.
        """
        return raised.__context__ is None and raised is self._refusal

    def _loss(self) -> Failure | None:
        return self._guard.loss()

    def _is_inside(self) -> bool:
        """Whether a loss concerns this block. A reentrant lock can outlast it."""
        return True

    def _take_tether(self) -> object:
        """Hands over what a `with` statement must keep for as long as it runs."""
        tether, self._tether = self._tether, None
        return tether

    def _abandon(self) -> None:
        self._guard.abandon()

    def _start_extension(self, span: Duration) -> Operation[float]:
        return self._guard.extend(duration("span", span))

    def _start_release(
        self, *, finished: bool = False, may_keep: bool = False
    ) -> Operation[str | None]:
        """With `may_keep`, the open transactions that have written under the lock take it over."""
        recorder: Recorder | None = self._watch.recorder if may_keep else None

        # Stopping first spares the monitor's thread a wake-up.
        self._watch.stop()
        if recorder and (extension := recorder.keep(self._watch)):
            return extension
        return self._guard.release(finished=finished)

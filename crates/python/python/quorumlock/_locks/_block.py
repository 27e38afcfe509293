"""Releases the lock at the end of a `with` block, and reports a loss to the caller.

`raised` is the exception that left the block's body, if any.
"""

import asyncio
import contextlib
import weakref
from collections.abc import Coroutine
from typing import Any

from .._diagnostics._monitor import log
from .._errors import Error, Failure, LockLost, from_native
from .._native import Operation
from .._runtime._wait import loop_dispatcher, wait, wait_async
from .._stack._exits import is_own_success
from ._held import Cancellation, Held


class Block:
    """One use of a lock as a context manager."""

    _interrupt: "_Interrupt | None" = None

    def __init__(self, held: Held[Any]) -> None:
        self.held = held

    def cancel_on_loss(self, task: asyncio.Task[object]) -> None:
        self._interrupt = _Interrupt(task, self.held)
        self._interrupt.start()

    def stop_cancelling(self) -> bool:
        """Returns whether the task was cancelled by the loss and by nothing else."""
        return self._interrupt is not None and self._interrupt.stop()

    def abandon(self) -> None:
        """Undoes an entry that was interrupted."""
        self.held._abandon()
        self.stop_cancelling()  # A lock that is lost already must not cancel the task later.

    def leave(self, kind: object, raised: BaseException | None, traceback: object) -> None:
        release, raised = self._start_release(raised)
        try:
            if unrecorded := wait(release):
                log.warning("%s", unrecorded)
        except Error as error:
            self._report(error, raised)

    def leave_async(
        self, kind: object, raised: BaseException | None, traceback: object
    ) -> Coroutine[Any, Any, None]:
        """Starts the release at once, since the task may be interrupted before it awaits."""
        cancelled = self.stop_cancelling()
        release, raised = self._start_release(raised)
        if cancelled and isinstance(raised, asyncio.CancelledError):
            raised = None
        return self._confirm(release, raised)

    async def _confirm(self, release: Operation[str | None], raised: BaseException | None) -> None:
        try:
            if isinstance(raised, GeneratorExit):  # A coroutine that is closed must not suspend.
                if loss := self.held._loss():
                    raise from_native(loss)
            elif unrecorded := await wait_async(release):
                log.warning("%s", unrecorded)
        except Error as error:
            self._report(error, raised)

    def _start_release(
        self, raised: BaseException | None
    ) -> tuple[Operation[str | None], BaseException | None]:
        """Returns the release and `raised`, in which the job's own `sys.exit(0)` counts as `None`.

        Such an exit is a success: a loss is still raised, and a periodic job is recorded.
        The release's value says why such a job could not be recorded, if that happened.
        """
        try:
            if (
                raised is not None
                and is_own_success(raised)
                and not self.held._watch.is_inherited()
            ):
                raised = None
            finished = raised is None or self.held._is_finished(raised)
            return self.held._start_release(finished=finished, may_keep=True), raised
        except BaseException:
            self.held._abandon()
            raise

    def _report(self, error: Error, raised: BaseException | None) -> None:
        """Handles a failed release at the end of a block, whose body may have raised."""
        if not isinstance(error, LockLost):
            # The work finished under the lock, so an exception would invite a needless retry.
            log.warning("release not confirmed; the lock may remain until it expires: %s", error)
            return
        self.held._watch.report(error)
        if raised is None:
            raise error
        if not isinstance(raised, LockLost):
            with contextlib.suppress(AttributeError, TypeError):  # It may be immutable.
                raised.add_note(f"quorumlock: {error}")


class _Interrupt:
    """Cancels a task when its lock is lost, in the manner of `asyncio.timeout`."""

    _delivery: asyncio.Handle | None = None

    def __init__(self, task: asyncio.Task[object], held: Held[Any]) -> None:
        self._task = task
        self._watch = held._watch
        self._ended = held._guard.ended()
        self._dispatcher = loop_dispatcher(task.get_loop())
        self._earlier_cancellations = task.cancelling()
        self._held = weakref.ref(held)
        self._cancellation = held._cancellation or Cancellation()

    def start(self) -> None:
        if ready := self._dispatcher.poll(self._ended, self._poll):
            self._dispatcher.close(self._ended)
            # Cancel from the loop, not from the task. A task that is cancelled while suspended gets
            # the exception before it can call `stop`.
            self._delivery = self._task.get_loop().call_soon(self._handle_end, ready[1])

    def _poll(self) -> None:
        if ready := self._dispatcher.poll(self._ended, self._poll):
            self._dispatcher.close(self._ended)
            self._handle_end(ready[1])

    def _handle_end(self, failure: Failure | None) -> None:
        if failure and isinstance(loss := from_native(failure), LockLost):
            held, cancellation = self._held(), self._cancellation
            if held and held._is_inside() and not cancellation.was_requested:
                cancellation.was_requested = True
                cancellation.is_pending = self._task.cancel(str(loss))
            # Report it now. If the block is in a suspended generator, the cancellation hits the
            # generator's consumer, where no `__aexit__` turns it into `LockLost`.
            self._watch.report(loss)

    def stop(self) -> bool:
        """Stops watching, and returns whether the loss was the task's only new cancellation."""
        if self._delivery:
            self._delivery.cancel()
        self._dispatcher.close(self._ended)
        was_pending, self._cancellation.is_pending = self._cancellation.is_pending, False
        return was_pending and self._task.uncancel() <= self._earlier_cancellations

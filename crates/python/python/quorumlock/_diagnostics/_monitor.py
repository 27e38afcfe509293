"""Logs losses, long waits and holds, and failing masters, from one Python thread per process.

The thread only observes. Locks are extended by a native thread, whatever a log handler does.
"""

import functools
import logging
import os
import sys
import time
import traceback
import warnings
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Self

from .._errors import Error, LockLost, NoQuorum, from_native
from .._native import Acquisition, Client, Guard, Notifier, Operation
from .._options._advisory import Key
from .._options._request import Request
from .._runtime import _clock, _threads
from .._runtime._wait import Dispatcher, wait_for_keys
from .._stack._callers import TaskRef, running_task
from . import _hints, _reporter

log = logging.getLogger("quorumlock")

# How often the thread looks for long waits and for masters that are due to be checked.
TICK_MS = 500
# A wait is logged after OUTAGE_SECONDS if there is no quorum, and otherwise after
# LONG_WAIT_SECONDS. It is logged again whenever it has lasted four times as long.
OUTAGE_SECONDS, LONG_WAIT_SECONDS = 1.0, 10.0
# How often the masters of a client in use are checked.
PROBE_SECONDS = 10.0
# How many resources of a set are read to name a holder.
_HOLDERS_READ = 16

# A master's address, why it cannot be read, why it rejects locks, and whether it is erratic.
MasterHealth = tuple[str, str | None, str | None, bool]


class Health:
    """Logs when the masters of one client fail, reject locks, become erratic, and recover."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._faults: dict[str, str | None] = {}
        self._rejections: dict[str, str | None] = {}
        self._erratic: dict[str, bool] = {}
        self._due = 0.0

    def stop_probing(self) -> None:
        self._due = float("inf")

    def probe(self, monitor: "Monitor", resources: list[Key], now: float) -> None:
        # A leader may take no other lock, whose grant would report that its key was put back.
        for notice in self._client.take_notices():
            log.warning("%s", notice)

        # Any valid name serves to check the masters.
        first = resources[0] if resources else b""
        name = first if isinstance(first, bytes) else repr(first).encode()
        if now >= self._due and (reading := self._client.faults(name)):
            self._due = now + PROBE_SECONDS
            monitor.when_ready(reading, self._report)

    def describe_holder(self, request: Request) -> Operation[str | None] | None:
        return self._client.describe_holder(request.resources[:_HOLDERS_READ])

    def _report(self, masters: list[MasterHealth] | None, _: object) -> None:
        for address, fault, rejection, is_erratic in masters or ():
            if fault and not self._faults.get(address):
                log.warning("master %s is failing: %s", address, fault)
            elif not fault and self._faults.get(address):
                # It may have restarted, and then grants no lock until its quarantine ends.
                log.info("master %s answers again", address)
            self._faults[address] = fault

            if not fault:
                self._report_rejection(address, rejection)

            # This is tracked apart, since an erratic master can still fail outright.
            if is_erratic and not self._erratic.get(address):
                log.warning(
                    "master %s is erratic: its replies keep being late while other masters are "
                    "prompt; check it for stalls and packet loss",
                    address,
                )
            elif not is_erratic and self._erratic.get(address):
                log.info("master %s is no longer erratic", address)
            self._erratic[address] = is_erratic

    def _report_rejection(self, address: str, rejection: str | None) -> None:
        # Without a handler, Python would print the warning on standard error, which cron mails.
        if not log.hasHandlers():
            return

        if rejection and not self._rejections.get(address):
            # Only a grant shows a recovery, and a leader or its standby may ask for none for hours.
            log.warning(
                "master %s rejected a lock, and has granted none since: %s", address, rejection
            )
        elif not rejection and self._rejections.get(address):
            log.info("master %s has recovered: it grants locks again", address)
        self._rejections[address] = rejection


@dataclass(slots=True)
class Wait:
    """An acquisition in progress. One that redis-py makes has only a request."""

    acquisition: Acquisition[object] | None
    request: Request
    health: Health | None
    began: float
    # The task in which the wait is synchronous, and so blocks the event loop.
    blocked: TaskRef | None = None
    logged_after: float = 0.0


class Polling:
    """Has a wait logged that is not the library's, within the length of a `with` block."""

    _wait: Wait | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.suspend()

    def resume(self, resource: bytes) -> None:
        self._wait = self._wait or Wait(None, Request(resource, {}), None, _clock.monotonic())
        monitor().waits[self] = self._wait

    def suspend(self) -> None:
        if self._wait:
            monitor().waits.pop(self, None)


class Watch:
    """Reports the loss of one held lock, once, and keeps the lock until it ends."""

    # For how many seconds the lock may outlive its `Held` unreported; `None` means for ever.
    grace: float | None = None
    # Whether its block has ended, and only a transaction keeps it.
    is_kept = False
    # The `Recorder` of what its blocks write, if a transaction could outlast them.
    recorder: Any = None
    _has_logged_age = False
    _is_collected = False
    _collected_since: float | None = None
    _ended: Operation[object] | None = None

    def __init__(self, guard: Guard, request: Request, health: Health) -> None:
        self.guard, self.request, self.health = guard, request, health
        self.task = running_task()
        # One entry for each block that is inside the lock.
        self.on_loss = [request.on_loss]
        self._monitor = monitor()
        self._unreported = [True]  # A flag that only one thread can pop.
        self._holder: weakref.ref[object] | None = None

    def start(self, holder: object, *, in_block: bool) -> None:
        self._in_block = in_block
        try:
            # Not `__del__`, which would run after each release too, and swallow a Ctrl-C.
            self._holder = weakref.ref(holder, self._handle_collected)
            self._monitor.watches[self] = None
            # Most locks end before the monitor's next tick, which is soon enough for a log message.
            if self.request.on_loss or self.request.reentrant:
                self.await_end()
        except BaseException:
            self.stop()
            raise

    def tick(self, now: float) -> None:
        self.await_end()
        self.report_if_past_ttl()
        self.report_if_forgotten(now)

    def await_end(self) -> None:
        if not self._ended:
            self._ended = self.guard.ended()
            self._monitor.when_ready(self._ended, self.handle_end)

    def stop(self) -> None:
        self._holder = self.recorder = None
        self._monitor.watches.pop(self, None)
        if self._ended:  # Last: until then, the lock's end calls this again.
            self._monitor.close(self._ended)

    def is_inherited(self) -> bool:
        """Whether this is a forked child of the process that acquired the lock."""
        return self._monitor.pid != os.getpid()

    def report(self, loss: LockLost) -> None:
        if self.is_inherited():
            return  # The parent still has the lock.
        try:
            self._unreported.pop()
        except IndexError:
            return
        callbacks = self.on_loss.copy()
        for index, callback in enumerate(callbacks):
            if callback and callback not in callbacks[:index]:
                self._monitor.call(functools.partial(callback, loss))
        log.warning("%s", loss)

    def report_if_past_ttl(self) -> None:
        if not self._has_logged_age and (age := self.guard.age_past_ttl()):
            self._has_logged_age = True
            log.info("the lock on %s has been held for %.0f s, a whole TTL", self.request, age)

    def report_if_forgotten(self, now: float) -> None:
        if self.grace is None or not self._is_collected:
            return
        self._collected_since = self._collected_since or now
        if now - self._collected_since < self.grace:
            return
        self.grace = None

        # A script may drop its `Held` on purpose. Without a handler, Python would print the
        # warning on standard error, which cron mails.
        if self.guard.is_held() and log.hasHandlers():
            log.warning(
                "the lock on %s is still being extended, but its Held was dropped without"
                " release(); use `with`, or release in `finally`. To hold it until the process"
                " ends, keep the Held; to let it expire, pass watchdog=False",
                self.request,
            )

    def handle_end(self, _: object, error: Error | None) -> None:
        self.stop()
        if isinstance(error, LockLost):
            self.report(error)

    def _handle_collected(self, _: object) -> None:
        if not self.guard.is_held():
            return
        self._is_collected = True
        if not self._in_block and not self.request.watchdog:
            self.guard.mark_handed_over()
        outcome = "it is released" if self._in_block else "it stays locked"
        message = f"the lock on {self.request} was garbage-collected while held; {outcome}"
        warnings.warn(message, ResourceWarning, stacklevel=2)


class Monitor(Dispatcher):
    """The state and main loop of the thread, with this process's waits and held locks."""

    def __init__(self) -> None:
        super().__init__(Notifier())
        self.waits: dict[object, Wait] = {}
        self.watches: dict[Watch, None] = {}
        # The resources of one request of each client that was used since the last tick.
        self._used: dict[Health, list[Key]] = {}
        self._mask = _threads.signal_mask()
        # The reports and callbacks in progress, for which `stop` waits.
        self._busy: set[object] = set()
        self._exiting = False

    def begin_wait(
        self,
        acquisition: Acquisition[object],
        request: Request,
        health: Health,
        blocked: TaskRef | None = None,
    ) -> None:
        self.waits[acquisition] = Wait(acquisition, request, health, _clock.monotonic(), blocked)
        self._used[health] = request.resources

    def with_hints(self, refusal: Error, wait: Wait) -> Error:
        """Adds the remedies to the error of a caller that may be waiting for itself."""
        if refusal._is_own_lock:
            holds = [watch for watch in self.watches.copy() if watch.health is wait.health]
            for hint in _hints.for_own_lock(wait.request, wait.blocked, holds):
                refusal.args = (f"{refusal}\n  hint: {hint}",)
        return refusal

    def when_ready(
        self, operation: Operation[Any], handle: Callable[[Any, Error | None], None]
    ) -> None:
        try:
            ready = self.poll(operation, lambda: self.when_ready(operation, handle))
        except RuntimeError:  # Another thread has closed it.
            self.close(operation)
            return
        if ready is not None:
            self.close(operation)
            value, failure = ready
            handle(value, from_native(failure) if failure else None)

    def call(self, callback: Callable[[], object]) -> None:
        """Runs the application's callback on its own thread, so that it can delay nothing."""

        def run() -> None:
            try:
                callback()
            except Exception:
                log.exception("the on_loss callback failed")
            finally:
                self._busy.discard(run)

        self._busy.add(run)
        if not _threads.start(run, self._mask):
            run()

    def stop(self, deadline: float) -> None:
        """Waits for reports in progress: a daemon thread must not be writing during shutdown."""
        self._exiting = True
        while self._busy and _clock.monotonic() < deadline:
            time.sleep(0.001)

    def run(self) -> None:
        next_tick = _clock.monotonic() + TICK_MS / 1000
        while not self._exiting:
            keys = wait_for_keys(self.notifier, TICK_MS)
            self._busy.add(self)
            for key in keys:
                self._step(self.dispatch, [key])
            if (now := _clock.monotonic()) >= next_tick:
                next_tick = now + TICK_MS / 1000
                self._step(self._tick, now)
            self._busy.discard(self)

    def _step(self, step: Callable[[Any], None], argument: object) -> None:
        try:
            if not self._exiting:
                step(argument)
        except Exception as error:  # From a log handler or filter, so it cannot be logged.
            traceback.print_exception(error)

    def _tick(self, now: float) -> None:
        used, self._used = self._used, {}
        queues: dict[object, list[Wait]] = {}
        for wait in self.waits.copy().values():
            if wait.health:
                used[wait.health] = wait.request.resources
            queues.setdefault((wait.health, wait.request.names), []).append(wait)
        for watch in self.watches.copy():
            used[watch.health] = watch.request.resources
            watch.tick(now)
        for health, resources in used.copy().items():
            health.probe(self, resources, now)
        for queue in queues.values():
            _log_long_wait(queue, now)
        _reporter.start()  # In case the process had no thread to spare.


def _log_long_wait(queue: list[Wait], now: float) -> None:
    """Logs once for all that wait for one resource. Only those at the front make attempts."""
    waited = now - queue[0].began
    if waited < max(OUTAGE_SECONDS, 4 * queue[0].logged_after):
        return
    refusals = (wait.acquisition.refusal() for wait in queue if wait.acquisition)
    failure = next(filter(None, refusals), None)
    refusal = from_native(failure) if failure else None
    if waited < LONG_WAIT_SECONDS and not isinstance(refusal, NoQuorum):
        return
    for wait in queue:
        wait.logged_after = waited

    # A wait that blocks its event loop also stops those ahead of it, so it gets the advice.
    advised = next((wait for wait in queue if wait.blocked), queue[0])
    cause = f": {monitor().with_hints(refusal, advised)}" if refusal else ""
    request, health = queue[0].request, queue[0].health

    def write(holder: str | None = None, _: object = None) -> None:
        log.log(
            # A candidate waits for as long as there is a leader.
            logging.INFO if request.campaign else logging.WARNING,
            "still waiting for %s after %.0f s%s%s",
            request,
            waited,
            f" ({len(queue)} waiters in this process)" if len(queue) > 1 else "",
            f"{cause}\n  holder: {holder}" if holder else cause,
        )

    is_explained = isinstance(refusal, NoQuorum) or (refusal and refusal.holder)
    if health and not is_explained and (reading := health.describe_holder(request)):
        monitor().when_ready(reading, write)
    else:
        write()


_monitors: dict[int, Monitor] = {}


def monitor() -> Monitor:
    """Returns this process's monitor, by process id, because a fork from C code runs no hook."""
    pid = os.getpid()
    if (found := _monitors.get(pid)) is None:
        created = Monitor()
        if (found := _monitors.setdefault(pid, created)) is created:
            started = False
            try:
                started = _threads.start(created.run)
            finally:
                if not started:  # The next acquisition tries again.
                    del _monitors[pid]
            _reporter.start()
    return found


def is_running() -> bool:
    return os.getpid() in _monitors


def report_losses() -> None:
    """For a process that exits before the monitor's next tick."""
    if found := _monitors.get(os.getpid()):
        for watch in found.watches.copy():
            if failure := watch.guard.loss():
                watch.handle_end(None, from_native(failure))


def stop(deadline: float) -> None:
    if found := _monitors.get(os.getpid()):
        found.stop(deadline)


if sys.platform != "win32":
    # A descendant can get the process id of an ancestor that has exited.
    os.register_at_fork(after_in_child=_monitors.clear)

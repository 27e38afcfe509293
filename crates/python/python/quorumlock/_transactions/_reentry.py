"""Acquires for a caller whose transaction keeps locks, which must never make it wait for itself.

The request enters the kept locks on its resources, and acquires only the rest. A kept lock that
cannot serve it is released first, which is what its block would have done without a transaction.
"""

import contextlib
from collections.abc import Generator
from typing import Any, Self, cast, final

from .._backend._connection import Connection
from .._diagnostics._monitor import log
from .._errors import Error
from .._native import Acquisition, Guard, Operation
from .._options._request import Request
from .._runtime import _clock
from .._runtime._wait import wait, wait_async
from . import _kept, _libraries
from ._joint import JointGuard
from ._kept import KeptLock

# On PostgreSQL, each lock takes a connection. A caller's next lock is at most its fourth.
_MAX_CONNECTIONS = 4

# What `Reentry._steps` waits for: an acquisition, whose guard it is sent, or an operation.
_Step = tuple[Acquisition[Guard], Request] | Operation[Any]


@final
class Reentry:
    """Stands in for a native acquisition. Call `abandon` unless it finishes."""

    def __init__(self, connection: Connection, request: Request, users: list[object]) -> None:
        self._connection, self._request, self._users = connection, request, users
        self._began = _clock.monotonic()
        self._taken: list[KeptLock] = []
        self._acquisition: Acquisition[Guard] | None = None
        self._guard: JointGuard | None = None

    @classmethod
    def of(cls, connection: Connection, request: Request) -> Self | None:
        """Returns `None` if no lock that the caller keeps is in the way."""
        candidates = _kept.overlapping(connection, request) or _with_connections(connection)
        users = _libraries.owned() if candidates else []
        is_own = any(lock.belongs_to(users) for lock in candidates)
        return cls(connection, request, users) if is_own else None

    def finish(self) -> Guard:
        steps, guard = self._steps(), None
        while not isinstance(step := _advance(steps, guard), JointGuard | Guard):
            if isinstance(step, tuple):
                guard = self._connection.finish(*step)
            else:
                with contextlib.suppress(Error):
                    wait(step)
        return cast(Guard, step)

    async def finish_async(self) -> Guard:
        steps, guard = self._steps(), None
        while not isinstance(step := _advance(steps, guard), JointGuard | Guard):
            if isinstance(step, tuple):
                guard = await self._connection.finish_async(*step)
            else:
                with contextlib.suppress(Error):
                    await wait_async(step)
        return cast(Guard, step)

    def abandon(self) -> None:
        if self._acquisition:
            self._acquisition.abandon()
        if self._guard:
            self._guard.abandon()
        while self._taken:
            self._taken.pop().give_back().close()

    def _steps(self) -> Generator[_Step, Any, Guard | JointGuard]:
        request = self._request
        _ = self._connection.client  # Raises if it is closed.
        while True:
            yield from self._take_overlapping()

            covered = {resource for lock in self._taken for resource in lock.request.resources}
            if rest := [resource for resource in request.resources if resource not in covered]:
                yield from self._free_connections()

                # The kept locks are not renewed meanwhile, so that a deadlock ends with their TTL.
                part = self._request_for(rest)
                self._acquisition = self._connection.acquire(part)
                guard: Guard = yield self._acquisition, part
                if not self._taken:
                    return guard
                self._taken.append(KeptLock(guard.transfer(), part, self._connection))

            for lock in self._taken:
                yield lock.guard.renew(watchdog=request.watchdog, max_hold=request.max_hold)
            if all(lock.guard.is_held() for lock in self._taken):
                self._guard, self._taken = JointGuard(self._taken, request), []
                return self._guard

            # To hold some of a set while waiting for the others could deadlock.
            while self._taken:
                lock = self._taken.pop()
                if lock.guard.is_held():
                    yield lock.give_back()
                else:
                    lock.release_in_background()

    def _take_overlapping(self) -> Generator[_Step, Any, None]:
        for lock in _kept.overlapping(self._connection, self._request):
            if not (lock.belongs_to(self._users) and lock.take()):
                continue
            if not lock.guard.is_held():
                lock.release_in_background()
            elif problem := _mismatch(self._request, lock.request):
                log.warning(
                    "the lock on %s is released before its transaction ends, which asks for it"
                    " again %s; give both requests the same options",
                    lock.request,
                    problem,
                )
                yield lock.release()
            else:
                self._taken.append(lock)

    def _free_connections(self) -> Generator[_Step, Any, None]:
        """Releases the caller's oldest locks on PostgreSQL, if its next could lack a connection.

        Callers that wait thus keep less than half of the client's connections, and never all stall.
        """
        kept = _with_connections(self._connection)
        own = [lock for lock in kept if lock.belongs_to(self._users)]
        if not own:
            return

        half = (own[0].connection_limit or 0) // 2
        excess = max(len(own) + 1 - _MAX_CONNECTIONS, len(kept) - half, 0)
        for lock in own[:excess]:
            if lock.take():
                _warn_of_connections(lock)
                yield lock.release()

    def _request_for(self, resources: list[Any]) -> Request:
        part = self._request.only(resources)
        if part.wait:
            waited = _clock.monotonic() - self._began
            part.wait = max(part.wait - waited, 0)
        return part


def _advance(
    steps: Generator[_Step, Any, Guard | JointGuard], guard: Guard | None
) -> _Step | Guard | JointGuard:
    """Returns the next step, or the result."""
    try:
        return steps.send(guard)
    except StopIteration as end:
        return cast(Guard | JointGuard, end.value)


def _with_connections(connection: Connection) -> list[KeptLock]:
    """The client's kept locks, oldest first, if each takes a connection."""
    if not connection.active_settings.is_postgres:
        return []
    return [lock for lock in _kept.locks.copy().values() if lock.health is connection.health]


def _mismatch(request: Request, kept: Request) -> str | None:
    """How the request asks for more than the kept lock gives."""
    if request.is_periodic or request.permits or request.campaign:
        return "as another kind of lock"
    if request.fenced and not kept.fenced:
        return "with a fencing token"
    # With the watchdog, the TTL matters only after a crash.
    is_same_ttl = round(request.ttl or 0, 6) == round(kept.ttl or 0, 6)
    if not is_same_ttl and (request.min_validity or not request.watchdog):
        return "with another TTL"
    return None


def _warn_of_connections(lock: KeptLock) -> None:
    unwarned = [each for each in lock.transactions.copy() if not each.has_warned]
    for transaction in unwarned:
        transaction.has_warned = True
    if unwarned:
        log.warning(
            "the lock on %s is released before its transaction ends, as more may be, since each"
            " takes a PostgreSQL connection; commit inside each block",
            lock.request,
        )

"""The lock on a plain redis-py client: waiting for it, holding it and releasing it.

Every grant, extension and release goes through that client. The library adds the queue, the
watchdog, the ledger and an answer to flushes. Where it fails, the lock does without those.

The ledger lists only the lock of a `with` block. Any other may be released by another process with
a bare DEL, which would leave its entry. Where a TTL would expose such a key to eviction, the
watchdog renews a heartbeat instead.
"""

import contextlib
import functools
import math
import os
import time
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, TypeVar

import redis as redis_py
from redis.exceptions import LockError, LockNotOwnedError, NoPermissionError, ResponseError

from .._backend._connection import Connection
from .._diagnostics._monitor import Polling, Watch, log, monitor
from .._errors import Error, NoQuorum
from .._locks._held import Held
from .._native import Acquisition, ExternalLock, Guard, should_fail_early
from .._options._request import LockOptions, Request
from .._stack import _statement
from . import _try
from ._server import Ruling, Server
from ._try import Attempt, _Tries

T = TypeVar("T")

# Carries a lock and its `with` statement through `acquire`, which subclasses override.
_entering: ContextVar[tuple[object, weakref.ref[_statement.Statement] | None]] = ContextVar(
    "quorumlock.entering", default=(None, None)
)

# Shorter TTLs could run out while the library acquires, so they are set afterwards.
_MIN_TTL = 1
# How often to try during a quarantine without the queue. An operator can end it early.
_QUARANTINE_POLL_SECONDS = 0.25
# By how much roll calls may prolong a wait, as for a `Redlock`.
_ROLL_CALL_SECONDS = 6


class _PlainLock(_Tries):
    """The base of `BaseLock`, which sets these attributes."""

    _server: Server | None
    sleep: float
    local: Any

    async def _finish(self, via: Connection, acquisition: Acquisition[T], request: Request) -> T:
        raise NotImplementedError

    async def _pause(self, seconds: float) -> None:
        raise NotImplementedError

    async def _poll(self, sleep: float | None, deadline: float | None, polling: Polling) -> bool:
        """Pauses for a holder without expiry. Returns `False` if there is no time for that."""
        pause = self.sleep if sleep is None else sleep
        if deadline is not None and time.monotonic() + pause > deadline:
            return False
        polling.resume(self._encode(self.name))
        await self._pause(pause)
        return True

    async def _acquire_on_server(
        self, server: Server, sleep: float | None, limit: float | None, given: Any
    ) -> bool:
        began = time.monotonic()
        limit = math.inf if limit is None else limit
        attempt = self._attempt_for(server, given, yields=limit != 0)
        outer = _try.current.get()
        try:
            _try.current.set(attempt)
            if (ruling := await self._try(attempt)).kind != "granted":
                with Polling() as polling:
                    if not await self._keep_trying(attempt, ruling, sleep, began, limit, polling):
                        return False
            self._keep(attempt)
            return True
        except BaseException as error:
            if attempt.external:
                attempt.external.unlist(False)
                attempt.external.end()
            # The caller's token may also be that of the present holder.
            is_refused = isinstance(error, ResponseError | redis_py.AuthenticationError)
            if attempt.is_pending and attempt.is_unique and not is_refused:
                for token in {attempt.token, attempt.claim or attempt.token}:
                    self._roll_back(server, attempt.key or self.name, token)
            raise
        finally:
            if _try.current.get() is attempt:  # The collector closes a coroutine in any context.
                _try.current.set(outer)

    def _attempt_for(self, server: Server, given: Any, *, yields: bool) -> Attempt:
        is_unique = given is None
        token = _try.new_token() if is_unique else self._encode(given)
        is_watched = self.timeout is None and _is_watchable(token)
        if is_watched:
            milliseconds: int | None = server.watched_ms
        else:
            milliseconds = int(self.timeout * 1000) if self.timeout else None

        is_listed = is_unique and _entering.get()[0] is self
        options = milliseconds, is_watched, is_listed, yields
        return Attempt(self, server, token, token, is_unique, *options)

    async def _keep_trying(
        self,
        attempt: Attempt,
        ruling: Ruling,
        sleep: float | None,
        began: float,
        limit: float,
        polling: Polling,
    ) -> bool:
        """Every wait is followed by a try through the client, which has the last word."""
        may_wait, may_queue, has_queued, has_warned = attempt.yields, True, False, False
        attempt.yields, roll_calls, deadline = False, 0.0, began + limit

        def is_futile(quarantine: float | None) -> bool:
            """Whether that ends this wait early, as it would that of a `Redlock`."""
            now = time.monotonic()
            return should_fail_early(limit, now - began, deadline - now, quarantine or 0)

        while ruling.kind != "granted":
            left, claim = max(0, deadline - time.monotonic()) if may_wait else 0, None
            key = attempt.key if may_queue and not attempt.server.is_misdirected else None

            if ruling.kind == "roll call" and roll_calls + ruling.seconds < _ROLL_CALL_SECONDS:
                pause = max(ruling.seconds, 0.01)
                roll_calls, deadline = roll_calls + pause, deadline + pause
                await self._pause(pause)
            elif ruling.kind != "busy" and (not left or is_futile(_quarantine_of(ruling))):
                message = f"{attempt.server.address}: {ruling.reason}"
                raise connection_error(message, _quarantine_of(ruling))
            elif key and may_wait and not has_queued:
                polling.suspend()  # The library's wait has its own report.
                (claim, may_queue), has_queued = (
                    await self._claim(attempt, key, left, is_futile),
                    True,
                )
            elif ruling.kind != "busy":
                if not has_warned:
                    has_warned = True
                    log.warning("waiting for %r: %s", self.name, ruling.reason)
                await self._pause(min(left, _QUARANTINE_POLL_SECONDS))
            elif may_wait and await self._poll(sleep, deadline, polling):
                has_queued = False
            else:
                return False

            attempt.claim = claim
            try:
                ruling = await self._try(attempt)
            finally:
                if claim and attempt.claim == claim:  # The client has not found it.
                    self._roll_back(attempt.server, key, claim)
        return True

    async def _claim(
        self, attempt: Attempt, key: bytes, limit: float, is_futile: Callable[[float | None], bool]
    ) -> tuple[bytes | None, bool]:
        """Waits in the queue. Returns the library's token if any, and whether to queue again."""
        server = attempt.server
        if not (via := server.handle(self.redis)):
            return None, False

        milliseconds = min(attempt.milliseconds or math.inf, server.watched_ms)
        ttl = milliseconds / 1000 if milliseconds >= _MIN_TTL * 1000 else None
        wait = None if limit == math.inf else limit
        try:
            request = Request(key, LockOptions(ttl=ttl, wait=wait, watchdog=False))
            token = (await self._finish(via, via.client.claim(request), request)).encode()
        except Error as error:
            # The client's own tries would only find the key taken.
            if is_futile(error.retry_after):
                raise connection_error(str(error), error.retry_after) from error

            # The whole message may contain the lock's name.
            server.handle_failure(via, " ".join(each.detail or "" for each in error.masters))
            return None, not isinstance(error, NoQuorum | ValueError)

        # The key keeps others out from now on, and the entry would count as a rival's.
        try:
            entry = via.client.external(key, token, 0, False, False)
            await self._wait_quietly(entry.unlist(True))
        except BaseException:
            self._roll_back(server, key, token)
            raise
        return token, True

    def _roll_back(self, server: Server, key: Any, token: bytes) -> None:
        """Deletes in the background, so that the caller's exception need not wait."""
        with contextlib.suppress(Error, OSError, redis_py.DataError):
            if via := server.handle(self.redis):
                release = via.client.release(self._encode(key), token.decode())
                monitor().when_ready(release, lambda *_: None)

    def _keep(self, attempt: Attempt) -> None:
        local, external = self.local, attempt.external
        local.held, local.external = None, external
        if attempt.is_watched and external and attempt.via:
            self._hold(attempt.via, external.watch(), Request(attempt.key or b"", {}))
        local.token, local.granted, local.pid = attempt.offered, attempt.token, os.getpid()

    def _hold(self, via: Connection, guard: Guard, request: Request) -> None:
        """Stores a lock that the library holds, tied to the `with` statement if any."""
        held: Held = Held(Watch(guard, request, via.health))
        lock, entering = _entering.get()
        if lock is self and entering and (statement := entering()):
            leave = functools.partial(statement.func, *statement.args, block=entering)
            _statement.attach(statement, leave, guard.tether())
        self.local.held, self.local.token = held, held.token.encode()

    def _is_inherited(self) -> bool:
        """Whether this is a forked child of the process that acquired through a plain client."""
        return self.local.pid not in (None, os.getpid())

    async def _release_on_server(self, server: Server, expected: Any) -> None:
        local = self.local
        token = expected if type(expected) is bytes else self._encode(expected)
        is_own = token == local.granted
        if is_own and local.held and self._is_inherited():
            raise self._error(LockNotOwnedError, "the lock belongs to the parent process")
        if not is_own or self._is_inherited():
            return await self._release_foreign(server, expected, token)

        # The entry is removed while the client deletes the key. Nobody relies on either any more.
        held, external, local.external = local.held, local.external, None
        unlisting = external and external.unlist(False)
        try:
            if held:
                await self._release_watched(held, expected)
            else:
                if external:
                    external.end()
                await self._reply(self._replaced.do_release(self, expected))
        except LockNotOwnedError:
            await self._wait_quietly(unlisting)
            if held or not await self._was_only_flushed(external):
                raise
        else:
            if unlisting:
                await self._wait_quietly(unlisting)

    async def _was_only_flushed(self, external: ExternalLock | None) -> bool:
        """Whether the library would have put the key back, had the lock been held for longer."""
        with contextlib.suppress(Error):
            return bool(external and await self._wait(external.was_only_flushed()))
        return False

    async def _let_go(self, external: ExternalLock | None) -> None:
        """Tells the library of a release that a subclass has made by itself."""
        if not external or self.local.external is not external or self._is_inherited():
            return
        with contextlib.suppress(redis_py.RedisError):
            if await self._reply(self._replaced.owned(self)):  # It may count nested blocks.
                return

        self.local.external = None
        external.end()
        await self._wait_quietly(external.unlist(False))

    async def _release_watched(self, held: Held, token: Any) -> None:
        """After a failure here, the library goes on trying."""
        try:
            held._watch.stop()
            await self._reply(self._replaced.do_release(self, token))
            held._guard.mark_released()
        except (LockNotOwnedError, NoPermissionError):
            # The library may have been first, after a failed call. And it needs no EVALSHA.
            with contextlib.suppress(Error):
                await self._wait(held._start_release())
                return
            raise
        finally:
            held._guard.abandon()

    async def _release_foreign(self, server: Server, expected: Any, token: bytes) -> None:
        """The client goes first, since it may need the server's last free connection."""
        refusal = None
        try:
            await self._reply(self._replaced.do_release(self, expected))
        except LockNotOwnedError as error:  # An evicted lock still has its entry.
            refusal = error
        if external := self._foreign(server, token):
            await self._wait_quietly(external.unlist(True))
        if refusal:
            raise refusal

    async def _follow_extension(self) -> None:
        """Tells the library that the client has changed the key's TTL."""
        if not (server := self._server):
            return
        token = self._encode(self.local.token or b"")
        if token == self.local.granted and not self._is_inherited():
            following = self.local.external and self.local.external.follow()
            if server.has_ledger:
                await self._wait_quietly(following)
        elif external := self._foreign(server, token):
            await self._wait_quietly(external.follow())
            external.end()

    def _foreign(self, server: Server, token: bytes) -> ExternalLock | None:
        """Represents a lock that another object has acquired, if the ledger may list it."""
        if server.has_ledger is False or len(token) != 32 or token[12:13] != b"4":
            return None
        return server.external(self.redis, self._encode(self.name), token, 0, False, True)[1]

    def _error(self, kind: Any, message: str) -> LockError:
        error: LockError = kind(message)
        error.lock_name = self.name  # Before redis-py 5.1, the constructor lacks it.
        return error


def connection_error(message: str, retry_after: float | None) -> redis_py.ConnectionError:
    """Returns redis-py's own class, with the `retry_after` of a `quorumlock.Error`."""
    error = redis_py.ConnectionError(message)
    vars(error)["retry_after"] = retry_after
    return error


def _quarantine_of(ruling: Ruling) -> float | None:
    return ruling.seconds if ruling.kind == "refused" and ruling.seconds else None


def _is_watchable(token: bytes) -> bool:
    """Whether the watchdog can use the token. `shared-` marks read locks' tokens."""
    with contextlib.suppress(UnicodeDecodeError):
        return bool(token.decode()) and not token.startswith(b"shared-")
    return False

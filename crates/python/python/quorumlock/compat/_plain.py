"""The lock on a plain redis-py client.

Every grant, extension and release goes through that client, so retries, key prefixes and errors are
redis-py's. The library only adds to that: it observes restarts, waits in a busy lock's queue, and
extends a lock without a timeout. Where it fails, the lock carries on as redis-py's would.
"""

import contextlib
import dataclasses
import logging
import math
import os
import time
import weakref
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

import redis as redis_py
from redis.commands.core import AsyncScript, Script
from redis.exceptions import (
    LockError,
    LockNotOwnedError,
    NoPermissionError,
    NoScriptError,
    ResponseError,
)

from .. import _statement
from .._connection import Connection
from .._errors import Error, LockLost, NoQuorum
from .._held import Held
from .._monitor import Watch, monitor
from .._native import Acquisition, Guard, Operation
from .._request import LockOptions, Request
from . import _mirror, _script
from ._server import Attempt, Observation, Server, observations

T = TypeVar("T")

_log = logging.getLogger("quorumlock")
# Carries the `with` statement through `acquire`, which subclasses override.
_entering: ContextVar[weakref.ref[_statement.Statement] | None] = ContextVar(
    "quorumlock.entering", default=None
)
_attempt: ContextVar[Attempt | None] = ContextVar("quorumlock.attempt", default=None)

# Shorter TTLs could run out while the library acquires, so they are set afterwards.
_MIN_TTL = 1
# How often to try during a quarantine, which an operator can end early.
_QUARANTINE_POLL_SECONDS = 0.1
# How often to look for a changed login, or to try again to connect an observer.
_OBSERVER_CHECK_SECONDS = 60


class _PlainLock:
    """The base of `BaseLock`, which sets these attributes."""

    # The redis-py class that the subclass replaces.
    _replaced: ClassVar[Any]
    _server: Server | None
    lua_release: Any
    redis: Any
    name: Any
    timeout: float | None
    sleep: float
    local: Any

    if TYPE_CHECKING:

        def do_acquire(self, token: Any) -> Any: ...

    async def _wait(self, operation: Operation[T]) -> T:
        raise NotImplementedError

    async def _finish(self, via: Connection, acquisition: Acquisition[T], request: Request) -> T:
        raise NotImplementedError

    async def _reply(self, call: Any) -> Any:
        """Returns the result of a call to redis-py."""
        raise NotImplementedError

    async def _pause(self, seconds: float) -> None:
        raise NotImplementedError

    async def _poll(self, sleep: float | None, deadline: float | None) -> bool:
        """Pauses for a holder without expiry. Returns `False` if there is no time for that."""
        pause = self.sleep if sleep is None else sleep
        if deadline is not None and time.monotonic() + pause > deadline:
            return False
        await self._pause(pause)
        return True

    def _short_form(self, token: bytes) -> tuple[Any, ...] | None:
        """Returns the arguments of EVALSHA for an uncontended acquisition, if that is possible."""
        server = self._server
        if not (server and self.timeout and server.history.fingerprint):
            return None
        # An override of `do_acquire` must see every attempt.
        if server.observation.is_due() or getattr(self.do_acquire, "__module__", 0) != __package__:
            return None
        ttl = int(self.timeout * 1000)
        return _script.SHA, 1, self.name, token, ttl, server.history.fingerprint

    def _handle_short_grant(self, token: bytes) -> bool:
        local, server = self.local, self._server
        assert server
        local.held, local.token, local.pid = None, token, server.observation.pid
        server.history.seen_at = time.monotonic()
        return True

    async def _observe(self, server: Server) -> None:
        """Makes sure that this process has an observer, with the client's present login."""
        try:
            via = _mirror.observer_for(self.redis)
        except Error as error:
            known = _observation(server, error)
        else:
            if (known := observations.get(via, Observation())).is_due():
                known = observations[via] = await self._connect_observer(server, via)
        due_at = min(known.due_at, time.monotonic() + _OBSERVER_CHECK_SECONDS)
        server.observation = dataclasses.replace(known, due_at=due_at)

    async def _connect_observer(self, server: Server, via: Connection) -> Observation:
        """This also admits a new server."""
        # The client's own timeouts and retries decide whether its server is down.
        with contextlib.suppress(ResponseError):
            await self._reply(self.redis.pttl(self.name))
        try:
            await self._wait(via.client.owner(b"any"))
        except Error as error:
            return _observation(server, error)
        return Observation(os.getpid(), math.inf)

    async def _acquire_on_server(
        self, server: Server, sleep: float | None, limit: float | None, given: Any, own: bytes
    ) -> bool:
        token = own if given is None else self._encode(given)
        deadline = None if limit is None else time.monotonic() + limit
        if self.timeout is None and _is_watchable(token):
            attempt = Attempt(self, server, server.watched_ms, "k")
        else:
            attempt = Attempt(self, server, int(self.timeout * 1000) if self.timeout else None, "")
        if limit != 0:
            attempt.flags += "wq"
        if given is None:
            attempt.flags += "u"
        outer = _attempt.get()
        try:
            _attempt.set(attempt)
            if not await self._try(attempt, token):
                if not await self._keep_trying(attempt, token, sleep, deadline):
                    return False
            local = self.local
            local.token, local.pid, local.is_callers_token = token, os.getpid(), given is not None
            return True
        except BaseException as error:
            # The caller's token may also be that of the present holder.
            if attempt.is_pending and given is None and not isinstance(error, ResponseError):
                self._roll_back(attempt.key or self.name, token)
            raise
        finally:
            if _attempt.get() is attempt:  # The collector closes a coroutine in any context.
                _attempt.set(outer)

    async def _keep_trying(
        self, attempt: Attempt, token: bytes, sleep: float | None, deadline: float | None
    ) -> bool:
        """Every wait is followed by a try through the client, which has the last word."""
        may_wait, has_waited, has_warned = "w" in attempt.flags, False, False
        attempt.flags = attempt.flags.replace("q", "")
        while True:
            left = math.inf if deadline is None else max(0, deadline - time.monotonic())
            key, claim = attempt.key, b""
            if attempt.quarantine:
                refusal = (
                    f"{attempt.server.address} may have lost locks, as in a restart or failover,"
                    f" and is quarantined for another {attempt.quarantine:.1f} s"
                )
                if not left:
                    raise redis_py.ConnectionError(refusal)
                if not has_warned:
                    has_warned = True
                    _log.warning("waiting for %r: %s", self.name, refusal)
                await self._pause(min(left, _QUARANTINE_POLL_SECONDS))
            elif key and may_wait and not has_waited:
                claim, has_waited = await self._claim(attempt, left), True
            elif may_wait and await self._poll(sleep, deadline):
                has_waited = False
            else:
                return False
            acquired, attempt.claim = False, claim
            try:
                if acquired := await self._try(attempt, token):
                    return True
            finally:
                if claim and not acquired:
                    self._roll_back(key, claim)

    async def _claim(self, attempt: Attempt, limit: float) -> bytes:
        """Waits in the lock's queue. Returns the library's token, if it has acquired."""
        milliseconds = min(attempt.milliseconds or math.inf, attempt.server.watched_ms)
        ttl = milliseconds / 1000 if milliseconds >= _MIN_TTL * 1000 else None
        wait = None if limit == math.inf else limit
        try:
            via = _mirror.worker_for(self.redis)
            request = Request(attempt.key, LockOptions(ttl=ttl, wait=wait, watchdog=False))
            return (await self._finish(via, via.client.claim(request), request)).encode()
        except Error:
            return b""

    def _roll_back(self, key: Any, token: bytes) -> None:
        """Deletes in the background, so that the caller's exception need not wait."""
        with contextlib.suppress(Error, OSError, redis_py.DataError):
            client = _mirror.observer_for(self.redis).client  # It is connected already.
            monitor().when_ready(client.release(self._encode(key), token.decode()), lambda *_: None)

    async def _try(self, attempt: Attempt, token: bytes) -> bool:
        attempt.key, attempt.quarantine, attempt.is_pending = b"", 0, True
        if not await self._reply(self.do_acquire(token)):
            attempt.is_pending = False
            return False
        if "k" in attempt.flags and attempt.key:
            return await self._start_watchdog(attempt, token)
        self.local.held = None
        return True

    async def _do_acquire(self, token: Any) -> bool:
        attempt = _attempt.get()
        if attempt is None or attempt.lock is not self:
            return bool(await self._reply(self._replaced.do_acquire(self, token)))
        with contextlib.suppress(ResponseError):
            return await self._run_script(attempt, token)
        # A plain SET raises the server's error as redis-py does, or works where scripts do not.
        if not await self._reply(self._replaced.do_acquire(self, token)):
            return False
        attempt.claim = token
        with contextlib.suppress(ResponseError):  # The error may just have ended.
            return await self._run_script(attempt, token)
        _mirror.warn_of_fallback("a server that refuses scripts")
        return True

    async def _run_script(self, attempt: Attempt, token: bytes) -> bool:
        server, granted = attempt.server, await self._call_script(attempt, token)
        if granted and not (
            attempt.is_checked or server.mode == "off" or server.observation.is_unwatched
        ):
            with contextlib.suppress(ResponseError):  # Some services refuse INFO only in scripts.
                fields = await self._reply(self.redis.info("all"))
                info = "".join(f"\n{name}:{value}\r" for name, value in fields.items())
                attempt.claim = token
                granted = await self._call_script(attempt, token, info)
            server.observation.is_unwatched = not attempt.is_checked
        return granted

    async def _call_script(self, attempt: Attempt, token: bytes, *info: str) -> bool:
        arguments = (1, self.name, token, *attempt.server.arguments(attempt), *info)
        try:
            reply = await self._call_by_hash(arguments)
        except NoPermissionError as error:
            if "'evalsha'" not in str(error) and "'script" not in str(error):
                raise
            # The library's ACL user has only EVAL, which some clients do not prefix.
            reply = await self._reply(self.redis.eval(_script.TEXT, *arguments))
        return attempt.server.handle_reply(attempt, reply)

    async def _call_by_hash(self, arguments: tuple[Any, ...]) -> Any:
        with contextlib.suppress(NoScriptError):
            return await self._reply(self.redis.evalsha(_script.SHA, *arguments))
        await self._reply(self.redis.script_load(_script.TEXT))
        return await self._reply(self.redis.evalsha(_script.SHA, *arguments))

    async def _start_watchdog(self, attempt: Attempt, token: bytes) -> bool:
        """Returns `False` if the key is gone already."""
        via, key = None, attempt.key
        for _ in range(2):  # After an outage, a new connection is quicker than the old one's retry.
            try:
                via = _mirror.worker_for(self.redis, instead_of=via)
                await self._hold(via, via.client.adopt(key, token.decode()), Request(key, {}))
                return True
            except LockLost:
                return False
            except Error as error:
                failure = str(error)
        attempt.milliseconds, attempt.flags, attempt.claim = None, "", token
        if acquired := await self._run_script(attempt, token):
            self.local.held = None
            _log.warning("%r never expires, as in redis-py; no watchdog: %s", self.name, failure)
        return acquired

    async def _hold(
        self, via: Connection, acquisition: Acquisition[Guard], request: Request
    ) -> None:
        """Waits for the acquisition and stores its lock, tied to the `with` statement if any."""
        try:
            guard = await self._finish(via, acquisition, request)
            held: Held = Held(Watch(guard, request, via.health), in_block=False)
            entering = _entering.get()
            if entering and (statement := entering()) and statement.args[0] is self:
                _statement.attach(statement, entering, guard.tether())
            self.local.held, self.local.token = held, held.token.encode()
        except BaseException:
            acquisition.abandon()
            raise

    def _is_inherited(self) -> bool:
        """Whether this is a forked child of the process that acquired through a plain client."""
        return self.local.pid not in (None, os.getpid())

    def _release_sha(self) -> str | None:
        """Returns the release script's hash if that suffices. Calling its object is slower."""
        script = self.lua_release
        is_plain = self._server and not self.local.held and type(script) in (Script, AsyncScript)
        return script.sha if is_plain else None

    async def _release_watched(self, held: Held, token: Any) -> None:
        """The library releases too, which stops the watchdog and outlasts a failure here."""
        if self._is_inherited():
            raise self._error(LockNotOwnedError, "the lock belongs to the parent process")
        try:
            held._watch.stop()
            await self._reply(self._replaced.do_release(self, token))
            if self.local.is_callers_token:  # A late delete could hit the next lock with it.
                with contextlib.suppress(Error):
                    await self._wait(held._start_release())
        except (LockNotOwnedError, NoPermissionError):
            # The library may have been first, after a failed call. And it needs no EVALSHA.
            with contextlib.suppress(Error):
                await self._wait(held._start_release())
                return
            raise
        finally:
            held._guard.abandon()

    def _encode(self, value: object) -> bytes:
        source = getattr(self.redis, "connection_pool", self.redis)  # A cluster has no pool.
        return bytes(source.get_encoder().encode(value))

    def _error(self, kind: Any, message: str) -> LockError:
        error: LockError = kind(message, lock_name=self.name)
        return error


def _observation(server: Server, error: Error) -> Observation:
    """Logs why the observer could not connect."""
    if "certificate" in str(error):
        _mirror.warn_of_fallback("a certificate that only redis-py accepts")
        return Observation(os.getpid(), math.inf, is_untrusted=True)
    if isinstance(error, NoQuorum):  # It goes on trying by itself.
        return Observation(os.getpid(), math.inf)
    _log.warning("a restart of %s may go unnoticed: %s", server.address, error)
    return Observation(os.getpid(), time.monotonic() + _OBSERVER_CHECK_SECONDS)


def _is_watchable(token: bytes) -> bool:
    """Whether the watchdog can use the token. `shared-` marks read locks' tokens."""
    with contextlib.suppress(UnicodeDecodeError):
        return bool(token.decode()) and not token.startswith(b"shared-")
    return False

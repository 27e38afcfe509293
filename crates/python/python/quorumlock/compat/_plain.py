"""The lock on a plain redis-py client.

Every grant, extension and release goes through that client, so retries, key prefixes and errors are
redis-py's. The library only adds to that: it judges restarts, waits in a busy lock's queue, and
extends a lock without a timeout. Where the last two fail, the lock carries on as redis-py's would.
"""

import contextlib
import logging
import math
import os
import time
import weakref
from contextvars import ContextVar
from types import FunctionType
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar
from urllib.parse import unquote_to_bytes

import redis as redis_py
from redis.exceptions import LockError, LockNotOwnedError, NoPermissionError, ResponseError

from .._backend._connection import Connection
from .._diagnostics._monitor import Polling, Watch, monitor
from .._errors import Error, LockLost, NoQuorum
from .._locks._held import Held
from .._native import Acquisition, Guard
from .._options._request import LockOptions, Request
from .._runtime import _clock
from .._stack import _statement
from . import _mirror, _script
from ._judge import Judge
from ._server import Attempt, Server, Verdict

T = TypeVar("T")

_log = logging.getLogger("quorumlock")
# Carries the `with` statement through `acquire`, which subclasses override.
_entering: ContextVar[weakref.ref[_statement.Statement] | None] = ContextVar(
    "quorumlock.entering", default=None
)
_attempt: ContextVar[Attempt | None] = ContextVar("quorumlock.attempt", default=None)

_UUID_FIXED_BITS, _UUID_VERSION_4 = 0xF000_C000 << 48, 0x4000_8000 << 48
# Shorter TTLs could run out while the library acquires, so they are set afterwards.
_MIN_TTL = 1
# How often to try during a quarantine, which an operator can end early.
_QUARANTINE_POLL_SECONDS = 0.1
# How long a reading of the eviction policy is relied on.
_POLICY_SECONDS = 10
# A judgement may itself change the marker, and so may other clients.
_MAX_JUDGEMENTS = 8


class _PlainLock(Judge):
    """The base of `BaseLock`, which sets these attributes."""

    # The redis-py class that the subclass replaces.
    _replaced: ClassVar[Any]
    _server: Server | None
    timeout: float | None
    sleep: float
    local: Any

    if TYPE_CHECKING:

        def do_acquire(self, token: Any) -> Any: ...

    async def _finish(self, via: Connection, acquisition: Acquisition[T], request: Request) -> T:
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
        has_started_observer = self._is_sure_to_run_script() and server.start_observer(self.redis)
        try:
            return await self._acquire_within(server, sleep, limit, given)
        finally:
            if has_started_observer:
                server.discard_unused_observer()

    def _is_sure_to_run_script(self) -> bool:
        """A subclass's `do_acquire` may set the key itself, and then needs no native client."""
        return _module_of(getattr(self.do_acquire, "__func__", None)) == __package__

    async def _acquire_within(
        self, server: Server, sleep: float | None, limit: float | None, given: Any
    ) -> bool:
        token = _new_token() if given is None else self._encode(given)
        deadline = None if limit is None else time.monotonic() + limit
        wants_watchdog = self.timeout is None and _is_watchable(token) and not server.lacks_tls()
        if wants_watchdog and not await self._evicts_expiring_keys(server):
            if self._is_sure_to_run_script():
                server.start_worker(self.redis)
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
                with Polling() as polling:
                    if not await self._keep_trying(attempt, token, sleep, deadline, polling):
                        return False
            self.local.token, self.local.pid = token, os.getpid()
            return True
        except BaseException as error:
            # The caller's token may also be that of the present holder.
            if attempt.is_pending and given is None and not isinstance(error, ResponseError):
                self._roll_back(server, attempt.key or self.name, token)
            raise
        finally:
            if _attempt.get() is attempt:  # The collector closes a coroutine in any context.
                _attempt.set(outer)

    async def _evicts_expiring_keys(self, server: Server) -> bool:
        """Whether a watchdog's expiry may expose a key to an eviction that spares redis-py's."""
        history = server.history
        if (now := _clock.monotonic()) < history.policy_due_at:
            return history.evicts_expiring_keys

        try:
            memory = dict(await self._reply(self.redis.info("memory")))
            is_server = "used_memory" in memory
        except ResponseError as error:  # A proxy may not know the command.
            memory, is_server = {}, isinstance(error, NoPermissionError)

        # A managed service that hides its policy has a volatile one by default.
        policy = str(memory.get("maxmemory_policy", ""))
        is_volatile = policy.startswith("volatile-") or (is_server and not policy)
        history.evicts_expiring_keys = is_volatile and memory.get("maxmemory") != 0
        # Asking again for a hidden policy would fill the ACL's log.
        history.policy_due_at = now + _POLICY_SECONDS if policy else math.inf

        if history.evicts_expiring_keys:
            server.warn_once(
                "%s %s, so it may evict keys that expire; a lock without a timeout therefore has"
                " no watchdog and never expires, as in redis-py",
                f"has the policy {policy}" if policy else "does not report its eviction policy",
            )
        return history.evicts_expiring_keys

    async def _keep_trying(
        self,
        attempt: Attempt,
        token: bytes,
        sleep: float | None,
        deadline: float | None,
        polling: Polling,
    ) -> bool:
        """Every wait is followed by a try through the client, which has the last word."""
        may_wait, has_waited, has_warned = "w" in attempt.flags, False, False
        attempt.flags = attempt.flags.replace("q", "")
        while True:
            left = math.inf if deadline is None else max(0, deadline - time.monotonic())
            key, claim = attempt.key, b""
            if refusal := attempt.refusal:
                if not left:
                    raise redis_py.ConnectionError(refusal)
                if not has_warned:
                    has_warned = True
                    _log.warning("waiting for %r: %s", self.name, refusal)
                await self._pause(min(left, _QUARANTINE_POLL_SECONDS))
            elif key and may_wait and not has_waited and attempt.server.has_queue():
                polling.suspend()  # The library's wait has its own report.
                claim, has_waited = await self._claim(attempt, left), True
            elif may_wait and await self._poll(sleep, deadline, polling):
                has_waited = False
            else:
                return False
            acquired, attempt.claim = False, claim
            try:
                if acquired := await self._try(attempt, token):
                    return True
            finally:
                if claim and not acquired:
                    self._roll_back(attempt.server, key, claim)

    async def _claim(self, attempt: Attempt, limit: float) -> bytes:
        """Waits in the lock's queue. Returns the library's token, if it has acquired."""
        milliseconds = min(attempt.milliseconds or math.inf, attempt.server.watched_ms)
        ttl = milliseconds / 1000 if milliseconds >= _MIN_TTL * 1000 else None
        wait = None if limit == math.inf else limit
        try:
            via = attempt.server.waiter(self.redis)
            request = Request(attempt.key, LockOptions(ttl=ttl, wait=wait, watchdog=False))
            return (await self._finish(via, via.client.claim(request), request)).encode()
        except Error as error:
            attempt.server.handle_error(error)
            if isinstance(error, NoQuorum) and attempt.server.may_reconnect("waiter"):
                attempt.server.replace_waiter()
            return b""

    def _roll_back(self, server: Server, key: Any, token: bytes) -> None:
        """Deletes in the background, so that the caller's exception need not wait."""
        if server.lacks_tls():
            return
        with contextlib.suppress(Error, OSError, redis_py.DataError):
            # The observer is connected already, but a proxy has none.
            connect = server.worker if server.history.is_proxy else server.observer
            release = connect(self.redis).client.release(self._encode(key), token.decode())
            monitor().when_ready(release, lambda _, error: server.handle_error(error))

    async def _try(self, attempt: Attempt, token: bytes) -> bool:
        attempt.key, attempt.refusal, attempt.is_pending = b"", "", True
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
            return await self._set(token)
        with contextlib.suppress(ResponseError):
            return await self._run_script(attempt, token)
        # A plain SET raises the server's error as redis-py does, or works where scripts do not.
        if not await self._set(token):
            return False
        attempt.claim = token
        with contextlib.suppress(ResponseError):  # The error may just have ended.
            return await self._run_script(attempt, token)
        _mirror.warn_of_fallback("a server that refuses scripts")
        return True

    async def _set(self, token: Any) -> bool:
        """As redis-py's `do_acquire`, which would hide the reply from `_reply`."""
        if not _is_stock(self._replaced.do_acquire):
            return bool(await self._reply(self._replaced.do_acquire(self, token)))

        milliseconds = int(self.timeout * 1000) if self.timeout else None
        return bool(await self._reply(self.redis.set(self.name, token, nx=True, px=milliseconds)))

    async def _run_script(self, attempt: Attempt, token: bytes) -> bool:
        """Tries until the server is as it was judged."""
        server = attempt.server
        verdict = server.verdict if server.verdict.is_current() else Verdict()
        for _ in range(_MAX_JUDGEMENTS):
            outcome, sighting = await self._call_script(attempt, token, verdict)
            if outcome == _script.DENIED:
                return False
            if outcome == _script.GRANTED:
                if not verdict.process or verdict.process == await self._process():
                    return True
                sighting, attempt.claim = verdict.sighting, token
            verdict = await self._judge(server, sighting)
            if outcome == _script.DENIED_AND_CHANGED:
                return False
            if verdict.refusal:
                break
        attempt.refusal = verdict.refusal or f"{server.address} changes whenever it is checked"
        if attempt.claim == token:
            with contextlib.suppress(LockNotOwnedError, ResponseError):
                await self._reply(self._replaced.do_release(self, token))
        return False

    async def _call_script(
        self, attempt: Attempt, token: bytes, verdict: Verdict
    ) -> tuple[int, str]:
        """Returns the outcome, and the sighting if that has changed."""
        server, flags = attempt.server, attempt.flags
        expected = _script.NONE if verdict.refusal else verdict.sighting
        if server.mode == "off":
            expected = _script.ANY
        if "k" in flags and server.may_have_shards():
            flags += "s"
        elif verdict.is_unwatched:
            flags += "r"

        ttl = "" if attempt.milliseconds is None else attempt.milliseconds
        claim = [attempt.claim] if attempt.claim else []
        arguments = 1, self.name, token, ttl, expected, flags, *claim
        reply = await self._evaluate(_script.SHA, _script.TEXT, arguments)
        if isinstance(reply, int):
            return reply, ""

        key, seen = (text if isinstance(text, str) else text.decode() for text in reply[1:])
        attempt.key = unquote_to_bytes(key)
        if "s" in flags and reply[0] == _script.GRANTED:
            attempt.shard = server.shard_of(seen)
        return reply[0], seen

    async def _start_watchdog(self, attempt: Attempt, token: bytes) -> bool:
        """Returns `False` if the key is gone already."""
        server, key = attempt.server, attempt.key
        via, failure = None, ""
        for _ in range(2):  # After an outage, a new connection is quicker than the old one's retry.
            if server.lacks_tls():
                break
            try:
                via = server.worker(self.redis, attempt.shard, instead_of=via)
                await self._hold(via, via.client.adopt(key, token.decode()), Request(key, {}))
                server.handle_connected()
                return True
            except LockLost:
                if self._encode(await self._reply(self.redis.get(self.name)) or "") != token:
                    return False
                failure = (
                    "the native client does not find its key: the address leads to two servers,"
                    " or the client has used SELECT instead of `db`"
                )
                if not server.may_reconnect("worker"):
                    break
            except Error as error:
                failure = str(error)
                server.handle_error(error)

        if acquired := await self._run_script(Attempt(self, server, None, "", token), token):
            self.local.held = None
            if not server.lacks_tls():  # That has its own warning.
                _log.warning(
                    "%r never expires, as in redis-py; no watchdog: %s", self.name, failure
                )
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

    async def _release_watched(self, held: Held, token: Any) -> None:
        """After a failure here, the library goes on trying."""
        if self._is_inherited():
            raise self._error(LockNotOwnedError, "the lock belongs to the parent process")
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

    def _encode(self, value: object) -> bytes:
        source = getattr(self.redis, "connection_pool", self.redis)  # A cluster has no pool.
        return bytes(source.get_encoder().encode(value))

    def _error(self, kind: Any, message: str) -> LockError:
        error: LockError = kind(message)
        error.lock_name = self.name  # Before redis-py 5.1, the constructor lacks it.
        return error


def _is_stock(method: object) -> bool:
    """Whether it is redis-py's own."""
    return _module_of(method) in ("redis.lock", "redis.asyncio.lock")


def _module_of(function: object) -> str | None:
    """Where it was written. A wrapper can imitate its `__module__`, `__class__` and equality."""
    return function.__globals__.get("__name__") if type(function) is FunctionType else None


def _new_token() -> bytes:
    """Returns a version 4 UUID in hexadecimal, several times faster than the module `uuid`."""
    return b"%032x" % (int.from_bytes(os.urandom(16)) & ~_UUID_FIXED_BITS | _UUID_VERSION_4)


def _is_watchable(token: bytes) -> bool:
    """Whether the watchdog can use the token. `shared-` marks read locks' tokens."""
    with contextlib.suppress(UnicodeDecodeError):
        return bool(token.decode()) and not token.startswith(b"shared-")
    return False

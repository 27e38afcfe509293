"""What the synchronous and the asyncio lock share.

The logic is written once, as coroutines. In the synchronous class they block and never suspend.

Given a redis-py client, the library acquires the key, which brings the quarantine and fair waiting.
A lock with a timeout is then left to redis-py's own scripts and connection, so that it expires and
extends exactly as theirs. Only a lock without one stays with the library, for its watchdog.

With `replicas`, the client only supplies the settings of a `Redlock`, which then does everything:
an extension through redis-py would not be confirmed, and so could succeed on a stale primary.
"""

import contextlib
import logging
import threading
import time
import weakref
from collections.abc import Iterator
from contextvars import ContextVar
from decimal import Decimal
from numbers import Real
from types import SimpleNamespace
from typing import Any, ClassVar, TypeVar

import redis as redis_py
from redis.exceptions import LockError, LockNotOwnedError

from .. import _arguments, _statement
from .._client import Redlock
from .._connection import Connection
from .._errors import InvalidArgument, LockLost, NoQuorum, NotALock, Unavailable
from .._held import Held
from .._monitor import Watch
from .._native import Acquisition, Guard, Operation
from .._request import LockOptions, Request
from . import _mirror

T = TypeVar("T")

_log = logging.getLogger("quorumlock")
# Carries the `with` statement through `acquire`, which subclasses override.
_entering: ContextVar[weakref.ref[_statement.Statement] | None] = ContextVar(
    "quorumlock.entering", default=None
)

# Shorter TTLs could run out during the acquisition, so they are set afterwards.
_MIN_TTL = 1
# After the client has found its server up, the library gets this many more tries to reconnect.
_RECONNECTS, _RECONNECT_SECONDS = 5, 0.1

# Gives a key that was just acquired its final token and TTL. Repeating it is harmless.
# ARGV: the library's token, the final token, and milliseconds, 'keep' or 'none'.
_ADJUST = """
local token = redis.call('get', KEYS[1])
if token ~= ARGV[1] and token ~= ARGV[2] then return 0 end
local ttl = ARGV[3] == 'keep' and math.max(1, redis.call('pttl', KEYS[1])) or ARGV[3]
if ttl == 'none' then redis.call('set', KEYS[1], ARGV[2])
else redis.call('set', KEYS[1], ARGV[2], 'px', ttl) end
return 1
"""


class _ThreadState(threading.local):
    token: bytes | None = None
    held: Held | None = None
    expires: float


class BaseLock:
    # As redis-py's, but it also wakes the waiters.
    LUA_RELEASE_SCRIPT = """
        if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
        redis.call('del', KEYS[1])
        redis.pcall('publish', 'quorumlock:free:' .. KEYS[1], ARGV[1])
        return 1
    """
    # The redis-py class that the subclass replaces.
    _replaced: ClassVar[Any]
    _wrong_clients: ClassVar[tuple[type, ...]]
    lua_release: Any
    name: Any

    def __init__(
        self,
        redis: Any,
        name: str | bytes,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
        *,
        replicas: int | None = None,
    ) -> None:
        self.redis = redis
        self.name = name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.thread_local = bool(thread_local)
        self.raise_on_release_error = raise_on_release_error
        self.local: Any = _ThreadState() if thread_local else SimpleNamespace(token=None, held=None)
        self._redlock = redis if isinstance(redis, Redlock) else None
        if self._redlock:
            if replicas is not None:
                raise InvalidArgument("a Redlock takes replicas in its URLs, as ?replicas=R")
            _arguments.name("name", name)
            self._connection: Connection | None = self._redlock._connection
            return
        if isinstance(redis, self._wrong_clients) or not hasattr(redis, "register_script"):
            expected = "a Redlock or a client, of redis for Lock and of redis.asyncio for AsyncLock"
            raise _arguments.wrong_type("redis", expected, redis)
        if replicas is not None:
            _arguments.integer("replicas", replicas, 0, 255)
            self._redlock = _mirror.group_for(redis, self._encode(name), replicas)
            self._connection = self._redlock._connection
            return
        self._connection = _mirror.connection_for(redis)
        self._replaced.register_scripts(self)

    @property
    def _key(self) -> bytes:
        if isinstance(self.redis, Redlock):
            return _arguments.name("name", self.name)
        key = self._encode(self.name)
        prefix = self._connection.settings.prefix if self._connection else b""
        if not key.startswith(prefix):
            raise InvalidArgument("the hash tag in a lock's name cannot be changed")
        return key.removeprefix(prefix)

    async def _wait(self, operation: Operation[T]) -> T:
        raise NotImplementedError

    async def _finish(self, via: Connection, acquisition: Acquisition[T], request: Request) -> T:
        raise NotImplementedError

    async def _reply(self, call: Any) -> Any:
        """Returns the result of a call to redis-py."""
        raise NotImplementedError

    async def _pause(self, seconds: float) -> None:
        raise NotImplementedError

    async def _enter(self) -> None:
        outer = _entering.get()
        try:
            _entering.set(_statement.starting_weakly(self))
            if not await self._reply(self.acquire()):  # type: ignore[attr-defined]
                raise self._error(LockError, "the lock was not acquired in time")
        finally:
            _entering.set(outer)

    async def _exit(self) -> None:
        try:
            await self._reply(self.release())  # type: ignore[attr-defined]
        except LockError as error:
            if self.raise_on_release_error:
                raise
            _log.warning("%s", error)
        except (redis_py.ConnectionError, redis_py.TimeoutError) as error:
            # The work is done, so an exception would invite a needless retry.
            _log.warning("release not confirmed; the lock may remain until it expires: %s", error)

    async def _acquire(
        self, sleep: float | None, blocking: bool | None, limit: float | None, token: Any
    ) -> bool:
        # From here on, `limit` is the longest wait in seconds: 0 tries once, `None` is unlimited.
        limit = self.blocking_timeout if limit is None else limit
        if not (self.blocking if blocking is None else blocking) or (limit and limit < 0):
            limit = 0
        elif limit == float("inf"):
            limit = None
        if self._redlock:
            return await self._acquire_on_masters(self._redlock._connection, sleep, limit, token)
        if self._connection:
            with self._redis_errors():
                acquired = await self._acquire_on_server(self._connection, sleep, limit, token)
            if acquired is not None:
                return acquired
        options = {} if sleep is None else {"sleep": sleep}
        call = self._replaced.acquire(
            self, blocking=limit != 0, blocking_timeout=limit, token=token, **options
        )
        return bool(await self._reply(call))

    async def _acquire_on_masters(
        self, via: Connection, sleep: float | None, limit: float | None, token: Any
    ) -> bool:
        if token is not None:
            raise InvalidArgument(
                "on a Redlock or with replicas, each attempt needs a new token; read local.token"
            )
        ttl = _seconds(self.timeout or None)
        began, wait = time.monotonic(), limit
        while True:
            request = Request(self._key, LockOptions(ttl=ttl, wait=wait, watchdog=not ttl))
            try:
                with self._redis_errors():
                    await self._hold(via, via.client.acquire(request), request)
                break
            except Unavailable:
                return False
            except LockError as error:
                if isinstance(self.redis, Redlock) or not isinstance(error.__cause__, NotALock):
                    raise
            if not await self._poll(sleep, None if limit is None else began + limit):
                return False
            wait = limit and max(0, began + limit - time.monotonic())
        self.local.expires = time.monotonic() + (ttl or 0)
        return True

    async def _poll(self, sleep: float | None, deadline: float | None) -> bool:
        """Pauses for a holder without expiry. Returns `False` if there is no time for that."""
        pause = self.sleep if sleep is None else sleep
        if deadline is not None and time.monotonic() + pause > deadline:
            return False
        await self._pause(pause)
        return True

    async def _acquire_on_server(
        self, via: Connection, sleep: float | None, limit: float | None, token: Any
    ) -> bool | None:
        """Returns `None` if only redis-py can connect."""
        token = None if token is None else self._encode(token)
        deadline, failures = time.monotonic() + (limit or 0), 0
        while True:
            began = time.monotonic()
            try:
                if await self._attempt(via, None if limit is None else deadline - began, token):
                    return True
            except NoQuorum as error:
                # The client's own timeouts and retries decide whether its server is down.
                await self._reply(self.redis.pttl(self.name))
                if "certificate" in str(error):
                    _mirror.warn_of_fallback("a certificate that only redis-py accepts")
                    return None
                # An attempt that waited for over a second restarts the count of failures.
                waited_long = time.monotonic() > began + 1 and (limit is None or began < deadline)
                failures = 1 if waited_long else failures + 1
                if failures > _RECONNECTS:
                    raise
                await self._pause(_RECONNECT_SECONDS)
            except NotALock:
                if not await self._poll(sleep, None if limit is None else deadline):
                    return False
            except Unavailable:
                return False

    async def _attempt(self, via: Connection, limit: float | None, token: bytes | None) -> bool:
        """Returns `False` if the key was gone before it could be adjusted."""
        limit = limit and max(0, limit)
        if self.timeout is None and token is None:
            request = Request(self._key, LockOptions(wait=limit))
            await self._hold(via, via.client.claim_guard(request), request)
            return True
        ttl = _seconds(self.timeout) if self.timeout and self.timeout >= _MIN_TTL else None
        try:
            claim = await self._claim(via, ttl, limit)
        except InvalidArgument:  # Above the maximum TTL. Any other cause is raised again.
            ttl = None
            claim = await self._claim(via, ttl, limit)
        try:
            return await self._adjust(via, claim, token, has_ttl=ttl is not None)
        except BaseException:
            via.client.release(self._key, claim)
            raise

    async def _claim(self, via: Connection, ttl: float | None, limit: float | None) -> str:
        """Acquires the key without a watchdog, and returns the token that the library chose."""
        request = Request(self._key, LockOptions(ttl=ttl, wait=limit, watchdog=False))
        return await self._finish(via, via.client.claim(request), request)

    async def _adjust(
        self, via: Connection, claim: str, token: bytes | None, has_ttl: bool
    ) -> bool:
        """Gives a claimed key the caller's token and timeout. Returns `False` if it is gone."""
        watched = _watchable(token) if self.timeout is None else None
        final = claim.encode() if token is None else token
        if token is not None or not has_ttl:
            ttl = "keep" if watched else int(self.timeout * 1000) if self.timeout else "none"
            if not await self._reply(self.redis.eval(_ADJUST, 1, self.name, claim, final, ttl)):
                return False
        if watched:
            try:
                await self._hold(via, via.client.adopt(self._key, watched), Request(self._key, {}))
            except LockLost:
                return False
        else:
            self.local.held, self.local.token = None, final
        return True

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

    async def _release(self) -> None:
        token = self.local.token
        if token is None:
            raise self._error(LockError, "the lock cannot be released: it was not acquired")
        try:
            await self._reply(self.do_release(token))  # type: ignore[attr-defined]
        except LockNotOwnedError:
            self._forget(token)
            raise
        self._forget(token)

    async def _release_token(self, expected: Any) -> None:
        token = _arguments.name("the token", expected) if self._redlock else self._encode(expected)
        with self._redis_errors():
            if (held := self.local.held) and held.token.encode() == token:
                await self._release_held(held)
            elif self._redlock:
                client = self._redlock._connection.client
                if not await self._wait(client.release(self._key, token.decode())):
                    raise LockLost("the token no longer owns the lock")
            else:
                call = self.lua_release(keys=[self.name], args=[token], client=self.redis)
                if not await self._reply(call):
                    raise LockLost("the token no longer owns the lock")

    async def _release_held(self, held: Held) -> None:
        try:
            await self._wait(held._start_release())
        except NoQuorum:
            if self._redlock:
                raise
            await self._reply(self.redis.pttl(self.name))  # Waits as long as the client would.
            await self._wait(held._start_release())

    async def _extend(self, additional_time: float, replace_ttl: bool) -> None:
        if not self._redlock:
            await self._reply(self._replaced.extend(self, additional_time, replace_ttl))
            return
        if "lua_extend" in vars(self):
            raise self._error(LockError, "lua_extend is fixed on a Redlock and with replicas")
        held = self.local.held
        if held is None or not self.timeout:
            cause = "it has no timeout" if held else "it was not acquired here"
            raise self._error(LockError, f"the lock cannot be extended: {cause}")
        # Not from `held.remaining`, whose margins would add up over many extensions.
        now = time.monotonic()
        span = _seconds(additional_time) + (0 if replace_ttl else max(0, self.local.expires - now))
        with self._redis_errors():
            held.check()
            if span > 0:
                await self._wait(held._guard.extend(_arguments.duration("span", span)))
                self.local.expires = now + span

    async def _reacquire(self) -> None:
        if self._redlock:
            await self._extend(self.timeout or 0, replace_ttl=True)
        else:
            await self._reply(self._replaced.reacquire(self))

    async def _locked(self) -> bool:
        if self._redlock:
            return (await self._owner(self._redlock))[0]
        return bool(await self._reply(self._replaced.locked(self)))

    async def _owned(self) -> bool:
        if self._redlock:
            token = self.local.token
            return token is not None and (await self._owner(self._redlock))[1] == token
        return bool(await self._reply(self._replaced.owned(self)))

    async def _owner(self, redlock: Redlock) -> tuple[bool, bytes | None]:
        with self._redis_errors():
            return await self._wait(redlock._connection.client.owner(self._key))

    def _forget(self, token: bytes) -> None:
        # Without `thread_local`, the next holder may have stored its own token already.
        if self.local.token == token:
            self.local.token = self.local.held = None

    def _encode(self, value: object) -> bytes:
        source = getattr(self.redis, "connection_pool", self.redis)  # A cluster has no pool.
        return bytes(source.get_encoder().encode(value))

    def _error(self, kind: Any, message: str) -> LockError:
        error: LockError = kind(message, lock_name=self.name)
        return error

    @contextlib.contextmanager
    def _redis_errors(self) -> Iterator[None]:
        try:
            yield
        except LockLost as error:
            raise self._error(LockNotOwnedError, str(error)) from error
        except NotALock as error:
            raise self._error(LockError, str(error)) from error
        except NoQuorum as error:
            raise redis_py.ConnectionError(str(error)) from error


def _seconds(value: Any) -> Any:
    """Converts the other numbers that redis-py accepts. The rest is checked where it is used."""
    return float(value) if isinstance(value, Decimal | Real) else value


def _watchable(token: bytes | None) -> str | None:
    """Returns the token as text if the watchdog can use it. `shared-` marks read locks' tokens."""
    with contextlib.suppress(UnicodeDecodeError):
        if token and not token.startswith(b"shared-"):
            return token.decode()
    return None

"""What the synchronous and the asyncio lock share.

The logic is written once, as coroutines. In the synchronous class they block and never suspend.

`_plain` serves a plain redis-py client, and this module a `Redlock`.

With `replicas`, the client only supplies the settings of a `Redlock`, which then does everything:
an extension through redis-py would not be confirmed, and so could succeed on a stale primary.
"""

import contextlib
import functools
import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from numbers import Real
from typing import Any, ClassVar

import redis as redis_py
from redis.exceptions import LockError, LockNotOwnedError

from .._backend._connection import Connection
from .._client._redlock import Redlock
from .._diagnostics._monitor import Polling
from .._errors import InvalidArgument, LockLost, NoQuorum, NotALock, Unavailable
from .._locks._held import Held
from .._native import ExternalLock
from .._options import _arguments
from .._options._request import LockOptions, Request
from .._runtime import _clock
from .._stack import _statement
from . import _mirror
from ._plain import _entering, _PlainLock, connection_error
from ._server import server_of

_log = logging.getLogger("quorumlock")


class _State:
    token: bytes | None = None
    # Set if the library holds or extends the lock.
    held: Held | None = None
    # What the library knows of a lock on a plain client.
    external: ExternalLock | None = None
    # The token that this object was granted, and in which process. Users may assign `token`.
    granted: bytes | None = None
    pid: int | None = None
    expires: float


@functools.cache
def _thread_state(local: type) -> type[_State]:
    """gevent may replace `threading.local` after this module is imported."""
    return type("_ThreadState", (_State, local), {})


class BaseLock(_PlainLock):
    # As redis-py's, but it also wakes the waiters, unless the ACL is known to forbid that.
    LUA_RELEASE_SCRIPT = """
        if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
        redis.call('del', KEYS[1])
        local channel = 'quorumlock:free:' .. KEYS[1]
        if select(2, pcall(redis.acl_check_cmd, 'publish', channel, '')) then
            redis.pcall('publish', channel, ARGV[1])
        end
        return 1
    """
    _wrong_clients: ClassVar[frozenset[type]]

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
        self.local = _thread_state(threading.local)() if thread_local else _State()
        self._server = None
        self._redlock = redis if isinstance(redis, Redlock) else None
        if self._redlock:
            if replicas is not None:
                raise InvalidArgument("a Redlock takes replicas in its URLs, as ?replicas=R")
            _arguments.name("name", name)
            return
        is_right_kind = self._wrong_clients.isdisjoint(type(redis).__mro__)  # `isinstance` is slow.
        if not is_right_kind or not hasattr(redis, "register_script"):
            raise self._wrong_client()
        if replicas is not None:
            _arguments.integer("replicas", replicas, 0, 255)
            key = self._encode(name)
            self._redlock = _mirror.group_for(redis, key, replicas, has_timeout=bool(timeout))
            return
        self._server = server_of(redis)
        self.register_scripts()  # type: ignore[attr-defined]

    def _wrong_client(self) -> TypeError:
        expected = "a Redlock or a client, of redis for Lock and of redis.asyncio for AsyncLock"
        return _arguments.wrong_type("redis", expected, self.redis)

    @property
    def _key(self) -> bytes:
        if isinstance(self.redis, Redlock):
            return _arguments.name("name", self.name)
        key = self._encode(self.name)
        prefix = self._redlock._connection.settings.prefix if self._redlock else b""
        if not key.startswith(prefix):
            raise InvalidArgument("the hash tag in a lock's name cannot be changed")
        return key.removeprefix(prefix)

    def _needs_tether(self) -> bool:
        """Whether the library may come to hold the lock."""
        return self.timeout is None or self._redlock is not None

    async def _enter(self) -> bool:
        outer = _entering.get()
        try:
            _entering.set((self, _statement.starting_weakly(self)))
            return bool(await self._reply(self.acquire()))  # type: ignore[attr-defined]
        finally:
            _entering.set(outer)

    def _handle_exit_error(self, error: redis_py.RedisError) -> None:
        if isinstance(error, LockError) and not self.raise_on_release_error:
            _log.warning("%s", error)
        elif isinstance(error, redis_py.ConnectionError | redis_py.TimeoutError):
            # The work is done, so an exception would invite a needless retry.
            self._warn_of_unconfirmed_release(error)
        else:
            raise

    def _warn_of_unconfirmed_release(self, error: Exception) -> None:
        _log.warning("release not confirmed; the lock may remain until it expires: %s", error)

    async def _acquire(
        self, sleep: float | None, blocking: bool | None, limit: float | None, token: Any
    ) -> bool:
        server = self._server
        # From here on, `limit` is the longest wait in seconds: 0 tries once, `None` is unlimited.
        limit = self.blocking_timeout if limit is None else limit
        if not (self.blocking if blocking is None else blocking) or (limit and limit < 0):
            limit = 0
        elif limit == float("inf"):
            limit = None
        if self._redlock:
            with Polling() as polling:
                via = self._redlock._connection
                return await self._acquire_on_masters(via, sleep, limit, token, polling)
        self._check_name()
        if server:
            return await self._acquire_on_server(server, sleep, limit, token)
        options = {} if sleep is None else {"sleep": sleep}
        call = self._replaced.acquire(
            self, blocking=limit != 0, blocking_timeout=limit, token=token, **options
        )
        if acquired := bool(await self._reply(call)):
            self.local.pid = os.getpid()
        return acquired

    async def _acquire_on_masters(
        self,
        via: Connection,
        sleep: float | None,
        limit: float | None,
        token: Any,
        polling: Polling,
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
                    await self._acquire_held(via, request)
                break
            except Unavailable:
                return False
            except LockError as error:
                if isinstance(self.redis, Redlock) or not isinstance(error.__cause__, NotALock):
                    raise
            if not await self._poll(sleep, None if limit is None else began + limit, polling):
                return False
            wait = limit and max(0, began + limit - time.monotonic())
        self.local.expires = _clock.monotonic() + (ttl or 0)
        return True

    async def _acquire_held(self, via: Connection, request: Request) -> None:
        acquisition = via.acquire(request)
        try:
            self._hold(via, await self._finish(via, acquisition, request), request)
        except BaseException:
            acquisition.abandon()
            raise

    async def _release(self) -> None:
        if (token := self.local.token) is None:
            await self._reply(self._replaced.release(self))  # It raises, with its version's text.
        try:
            await self._end_with(lambda: self.do_release(token))  # type: ignore[attr-defined]
        except LockNotOwnedError:
            self._forget(token)
            raise
        self._forget(token)

    async def _end_with(self, release: Callable[[], Any]) -> None:
        """Calls a method that a subclass may have replaced."""
        external = self.local.external
        try:
            await self._reply(release())
        except redis_py.RedisError:
            await self._let_go(external)
            raise
        if self.local.external:
            await self._let_go(external)

    async def _release_token(self, expected: Any) -> None:
        if self._redlock:
            await self._release_on_masters(self._redlock, _arguments.name("the token", expected))
        elif self._server:
            await self._release_on_server(self._server, expected)
        else:
            await self._reply(self._replaced.do_release(self, expected))

    async def _release_on_masters(self, redlock: Redlock, token: bytes) -> None:
        with self._redis_errors("release"):
            if (held := self.local.held) and held.token.encode() == token:
                await self._wait(held._start_release())
                return
            client = redlock._connection.client
            if not await self._wait(client.release(self._key, token.decode())):
                raise LockLost("the token no longer owns the lock")

    async def _extend(self, additional_time: float, replace_ttl: bool, verb: str) -> None:
        if not self._redlock:
            await self._reply(self._replaced.extend(self, additional_time, replace_ttl))
            await self._follow_extension()
            return
        if "lua_extend" in vars(self):
            raise self._error(LockError, "lua_extend is fixed on a Redlock and with replicas")
        held = self.local.held
        if held is None or not self.timeout:
            what = "a lock with no timeout" if held else "an unlocked lock"
            raise self._error(LockError, f"Cannot {verb} {what}")
        # Not from `held.remaining`, whose margins would add up over many extensions.
        now = _clock.monotonic()
        span = _seconds(additional_time) + (0 if replace_ttl else max(0, self.local.expires - now))
        with self._redis_errors(verb):
            held.check()
            if span > 0:
                await self._wait(held._guard.extend(_arguments.duration("span", span)))
                self.local.expires = now + span

    async def _reacquire(self) -> None:
        if self._redlock:
            await self._extend(self.timeout or 0, replace_ttl=True, verb="reacquire")
        else:
            await self._reply(self._replaced.reacquire(self))
            await self._follow_extension()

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
            self.local.token = self.local.held = self.local.external = None

    @contextlib.contextmanager
    def _redis_errors(self, verb: str = "use") -> Iterator[None]:
        try:
            yield
        except LockLost as error:
            message = f"Cannot {verb} a lock that's no longer owned"
            raise self._error(LockNotOwnedError, message) from error
        except NotALock as error:
            raise self._error(LockError, str(error)) from error
        except NoQuorum as error:
            raise connection_error(str(error), error.retry_after) from error


def _seconds(value: Any) -> Any:
    """Converts the other numbers that redis-py accepts. The rest is checked where it is used."""
    return float(value) if isinstance(value, Decimal | Real) else value

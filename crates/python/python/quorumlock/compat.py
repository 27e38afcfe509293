"""A lock with the interface and the exceptions of `redis.lock.Lock`."""

import contextlib
import functools
import logging
import threading
import time
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any, Literal, Self
from urllib.parse import quote, urlencode

import redis as redis_py
from redis.exceptions import LockError, LockNotOwnedError

from . import _arguments
from ._client import Redlock
from ._errors import ConfigurationError, InvalidArgument, LockLost, NoQuorum, NotALock, Unavailable
from ._held import Held
from ._wait import wait

__all__ = ["Lock"]

_log = logging.getLogger("quorumlock")


class _ThreadState(threading.local):
    token: bytes | None = None
    held: Held | None = None
    expires: float


class Lock:
    """Replaces `redis.lock.Lock`. `redis` is a `Redlock`, or a `redis.Redis` as the only master.

    With a `timeout` the lock expires unless you extend it. Without one, it is extended until its
    release, and expires after a crash. `sleep` is ignored, because a release wakes the waiters.
    """

    def __init__(
        self,
        redis: Redlock | redis_py.Redis,
        name: str | bytes,
        timeout: float | None = None,
        sleep: float = 0.1,
        blocking: bool = True,
        blocking_timeout: float | None = None,
        thread_local: bool = True,
        raise_on_release_error: bool = True,
    ) -> None:
        self.redis = redis
        self.name = name
        self.timeout = timeout
        self.sleep = sleep
        self.blocking = blocking
        self.blocking_timeout = blocking_timeout
        self.thread_local = bool(thread_local)
        self.raise_on_release_error = raise_on_release_error
        self.local = _ThreadState() if thread_local else SimpleNamespace(token=None, held=None)
        if isinstance(redis, Redlock):
            self._redlock, self._key = redis, _arguments.name("name", name)
        else:
            self._redlock = _client_for(redis)
            encoder: Any = redis.connection_pool.get_encoder()
            self._key = bytes(encoder.encode(name))

    def __enter__(self) -> Self:
        if not self.acquire():
            raise self._error(LockError, "the lock was not acquired in time")
        return self

    def __exit__(self, *exception: object) -> None:
        try:
            self.release()
        except LockError as error:
            if self.raise_on_release_error:
                raise
            _log.warning("%s", error)

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: None = None,
    ) -> bool:
        """Returns whether the lock was acquired."""
        if token is not None:
            raise InvalidArgument("each attempt needs a new token; read local.token afterwards")
        limit = self.blocking_timeout if blocking_timeout is None else blocking_timeout
        if not (self.blocking if blocking is None else blocking) or (limit and limit < 0):
            limit = 0
        lock = self._redlock.lock(
            self._key, ttl=self.timeout or None, wait=limit, watchdog=not self.timeout
        )
        try:
            with self._redis_errors():
                held = lock.acquire()
        except Unavailable:
            return False
        self.local.held, self.local.token = held, held.token.encode()
        self.local.expires = time.monotonic() + (self.timeout or 0)
        return True

    def locked(self) -> bool:
        """Asks the masters whether any client has the lock."""
        return self._status()[0]

    def owned(self) -> bool:
        """Asks the masters whether this object has the lock."""
        return self.local.token is not None and self._status()[1] == self.local.token

    def release(self) -> None:
        """Releases the lock. After a `ConnectionError` the call can be repeated."""
        token = self.local.token
        if token is None:
            raise self._error(LockError, "the lock cannot be released: it was not acquired")
        try:
            self.do_release(token)
        except LockNotOwnedError:
            self._forget(token)
            raise
        self._forget(token)

    def do_release(self, expected_token: str | bytes) -> None:
        """Releases the lock by its token, which may come from another process."""
        token, held = _arguments.name("the token", expected_token).decode(), self.local.held
        with self._redis_errors():
            if held and held.token == token:
                held.release()
            elif not wait(self._redlock._connection.client.release(self._key, token)):
                raise LockLost("the token no longer owns the lock")

    def extend(self, additional_time: float, replace_ttl: bool = False) -> Literal[True]:
        """Adds to the remaining time, or raises it to `additional_time`. It never shortens it."""
        held = self.local.held
        if held is None or not self.timeout:
            cause = "it has no timeout" if held else "it was not acquired here"
            raise self._error(LockError, f"the lock cannot be extended: {cause}")
        # Not from `held.remaining`, whose margins would add up over many extensions.
        now = time.monotonic()
        span = additional_time + (0 if replace_ttl else max(0, self.local.expires - now))
        with self._redis_errors():
            held.check()
            if span > 0:
                held.extend(span)
                self.local.expires = now + span
        return True

    def reacquire(self) -> Literal[True]:
        """Raises the remaining time to `timeout`."""
        return self.extend(self.timeout or 0, replace_ttl=True)

    def _forget(self, token: bytes) -> None:
        # Without `thread_local`, the next holder may have stored its own token already.
        if self.local.token == token:
            self.local.token = self.local.held = None

    def _status(self) -> tuple[bool, bytes | None]:
        with self._redis_errors():
            return wait(self._redlock._connection.client.status(self._key))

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


_shared_client = functools.cache(Redlock)


def _client_for(redis: redis_py.Redis) -> Redlock:
    """Returns a client of the same server and database."""
    if not isinstance(redis, redis_py.Redis):
        raise _arguments.wrong_type("redis", "a Redlock or a synchronous redis.Redis", redis)
    kind: type = redis.connection_pool.connection_class
    options = {key: value for key, value in redis.get_connection_kwargs().items() if value}
    plain_kinds = (redis_py.Connection, redis_py.SSLConnection, redis_py.UnixDomainSocketConnection)
    unsupported = options.keys() & {"credential_provider", "ssl_ca_data", "ssl_ca_path"}
    if unsupported or kind not in plain_kinds:
        what = ", ".join(sorted(unsupported)) or kind.__name__
        raise ConfigurationError(f"a client with {what} is unsupported; pass a Redlock instead")
    return _shared_client(
        _url("rediss" if kind is redis_py.SSLConnection else "redis", options),
        prefix="",  # The key must be the one that redis-py would use.
        tls_ca=options.get("ssl_ca_certs"),
        tls_cert=options.get("ssl_certfile"),
        tls_key=options.get("ssl_keyfile"),
    )


def _url(scheme: str, options: dict[str, Any]) -> str:
    user, password = options.get("username", ""), options.get("password", "")
    db = options.get("db", 0)
    if "path" in options:
        query = [pair for pair in [("user", user), ("pass", password)] if pair[1]]
        return f"unix://{quote(options['path'])}?{urlencode([('db', db), *query])}"
    login = f"{quote(user, safe='')}:{quote(password, safe='')}@" if user or password else ""
    host = options.get("host", "localhost")
    host = f"[{host}]" if ":" in host else host
    return f"{scheme}://{login}{host}:{options.get('port', 6379)}/{db}"

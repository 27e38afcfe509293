"""Locks with the interface and the exceptions of `redis.lock.Lock` and its asyncio twin."""

import asyncio
import functools
import inspect
import time
from collections.abc import Coroutine
from typing import Any, Literal, Self, TypeVar, cast

import redis.asyncio.lock
import redis.client
import redis.lock
from redis.exceptions import LockError, LockNotOwnedError

from .._backend._connection import Connection
from .._native import Acquisition, Operation
from .._options._request import Request
from .._runtime._wait import wait, wait_async
from .._stack import _statement
from . import _mirror
from ._base import BaseLock

__all__ = ["AsyncLock", "Lock", "Redis"]

T = TypeVar("T")

_NOT_ACQUIRED = "Unable to acquire lock within the time specified"
# How long a cancellation waits for a release, which then continues in the background.
_CANCELLED_RELEASE_SECONDS = 1
# An event loop does not keep its tasks alive.
_releases: set[asyncio.Task[None]] = set()


class Lock(BaseLock, redis.lock.Lock):
    """Replaces `redis.lock.Lock`. `redis` is a `redis.Redis`, or a `Redlock` for several masters.

    With a `timeout` the lock expires unless you extend it. With `None`, it is extended until its
    release. It then expires once its process ends, even by a normal exit, or in a long outage. A
    release wakes the waiters, so `sleep` applies only while they cannot queue, as behind a key
    without expiry.

    `replicas` is the number of replicas behind a Sentinel, Cluster or plain client. A majority of
    the group then confirms each acquisition and extension, and the lock behaves as on a `Redlock`.
    On a Cluster the name needs a hash tag, as in `{locks}:name`.
    """

    _replaced = redis.lock.Lock
    _wrong_clients = frozenset(_mirror.ASYNCHRONOUS)
    # redis-py caches its scripts in the class, from which we would inherit them.
    lua_release = None

    def __enter__(self) -> Self:
        if _run(self._enter()):
            return self
        raise self._error(LockError, _NOT_ACQUIRED)

    @_statement.exit_method_if(BaseLock._needs_tether)
    def __exit__(self, *exception: object, block: Any = None) -> None:
        try:
            if not self._is_inherited():
                _run(self._end_with(self.release))
        except redis.RedisError as error:
            self._handle_exit_error(error)

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
    ) -> bool:
        """Returns whether the lock was acquired."""
        return _run(self._acquire(sleep, blocking, blocking_timeout, token))

    def do_acquire(self, token: str | bytes) -> bool:
        """Tries once. `acquire` calls it if the lock was given a plain client."""
        return _run(self._do_acquire(token))

    def locked(self) -> bool:
        """Asks the servers whether any client has the lock."""
        return _run(self._locked())

    def owned(self) -> bool:
        """Asks the servers whether this object has the lock."""
        return _run(self._owned())

    def release(self) -> None:
        """Releases the lock. After a `ConnectionError` the call can be repeated."""
        _run(self._release())

    def do_release(self, expected_token: str | bytes) -> None:
        """Releases the lock by its token, which may come from another process."""
        _run(self._release_token(expected_token))

    def extend(self, additional_time: float, replace_ttl: bool = False) -> Literal[True]:
        """Adds to the remaining time, or replaces it. On a `Redlock` it never shortens it."""
        _run(self._extend(additional_time, replace_ttl, "extend"))
        return True

    def reacquire(self) -> Literal[True]:
        """Resets the remaining time to `timeout`."""
        _run(self._reacquire())
        return True

    def register_scripts(self) -> None:
        # Another library's async client, such as valkey-py's, must not fill the class's cache of
        # scripts: no later lock would be released.
        if self.lua_release is None:
            script = _run(self._reply(self.redis.register_script(self.LUA_RELEASE_SCRIPT)))
            if inspect.iscoroutinefunction(type(script).__call__):
                raise self._wrong_client()
            type(self).lua_release = script
        super().register_scripts()

    async def _wait(self, operation: Operation[T]) -> T:
        return wait(operation)

    async def _finish(self, via: Connection, acquisition: Acquisition[T], request: Request) -> T:
        return via.finish(acquisition, request)

    async def _reply(self, call: Any) -> Any:
        if inspect.isawaitable(call):  # It is true, and would pass for a grant.
            if inspect.iscoroutine(call):
                call.close()
            raise self._wrong_client()
        return call

    async def _pause(self, seconds: float) -> None:
        time.sleep(seconds)


def _run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine of `BaseLock` without an event loop. In `Lock` they block, never suspend."""
    try:
        coroutine.send(None)
    except StopIteration as finished:
        return cast(T, finished.value)
    raise AssertionError("the synchronous lock suspended")


class AsyncLock(BaseLock, redis.asyncio.lock.Lock):
    """Replaces `redis.asyncio.lock.Lock`; see `Lock`. As there, a loss cancels nothing."""

    _replaced = redis.asyncio.lock.Lock
    _wrong_clients = frozenset(_mirror.SYNCHRONOUS)
    lua_release = None

    async def __aenter__(self) -> Self:
        if await self._enter():
            return self
        raise self._error(LockError, _NOT_ACQUIRED)

    @_statement.exit_method_if(BaseLock._needs_tether)
    def __aexit__(self, *exception: object, block: Any = None) -> Coroutine[Any, Any, None]:
        return _statement.prolong(block, self._exit())

    async def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
        *,
        sleep: float | None = None,
    ) -> bool:
        return await self._acquire(sleep, blocking, blocking_timeout, token)

    async def do_acquire(self, token: str | bytes) -> bool:
        return await self._do_acquire(token)

    async def locked(self) -> bool:
        return await self._locked()

    async def owned(self) -> bool:
        return await self._owned()

    async def release(self) -> None:
        await self._release()

    async def do_release(self, expected_token: str | bytes) -> None:
        await self._release_token(expected_token)

    async def extend(self, additional_time: float, replace_ttl: bool = False) -> Literal[True]:
        await self._extend(additional_time, replace_ttl, "extend")
        return True

    async def reacquire(self) -> Literal[True]:
        await self._reacquire()
        return True

    async def _exit(self) -> None:
        token = self.local.token
        try:
            if not self._is_inherited():
                await self._end_with(self.release)
        except redis.RedisError as error:
            self._handle_exit_error(error)
        except asyncio.CancelledError as cancelled:
            if token is None or self._redlock:  # The library's release is already under way.
                raise
            raise await _outlast(cancelled, self._release_quietly(token)) from None

    async def _release_quietly(self, token: bytes) -> None:
        try:
            await self._release_token(token)
        except LockNotOwnedError:
            pass  # The cancelled call may have reached the server.
        except redis.RedisError as error:
            self._warn_of_unconfirmed_release(error)
            return
        self._forget(token)

    async def _wait(self, operation: Operation[T]) -> T:
        return await wait_async(operation)

    async def _finish(self, via: Connection, acquisition: Acquisition[T], request: Request) -> T:
        return await via.finish_async(acquisition, request)

    async def _reply(self, call: Any) -> Any:
        try:
            return await call
        finally:
            if isinstance(call, Coroutine):  # A traceback must not keep an interrupted one waiting.
                call.close()

    async def _pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


async def _outlast(
    cancelled: asyncio.CancelledError, release: Coroutine[Any, Any, None]
) -> asyncio.CancelledError:
    """Releases in a task, since anyio cancels every further `await`. Returns the error to raise."""
    task = asyncio.create_task(release)
    _releases.add(task)
    task.add_done_callback(_releases.discard)
    deadline, first = time.monotonic() + _CANCELLED_RELEASE_SECONDS, cancelled
    while not task.done() and (left := deadline - time.monotonic()) > 0:
        try:
            await asyncio.wait([task], timeout=left)
        except asyncio.CancelledError as again:
            if again.args != first.args:  # From someone else, so a cancel scope must not absorb it.
                cancelled = again
    return cancelled


class Redis(redis.client.Redis):
    """A client whose `lock` returns our `Lock`, for libraries that take a client or its class.

    Set `replicas` on the client or in a subclass to pass it to each lock.
    """

    replicas: int | None = None

    def lock(self, *args: Any, **kwargs: Any) -> Any:
        if len(args) < 6 and kwargs.get("lock_class") is None:  # It is the sixth parameter.
            kwargs["lock_class"] = functools.partial(Lock, replicas=self.replicas)
        return super().lock(*args, **kwargs)

"""The lifetime of a native client: closing it, forks, and interpreter exit."""

import _socket
import atexit
import contextlib
import os
import sys
import weakref
from collections.abc import Hashable
from datetime import timedelta
from typing import TypeVar

from .. import _native
from .._diagnostics import _monitor, _reporter
from .._errors import Closed, InvalidArgument, Unavailable
from .._options._request import Request
from .._runtime import _clock, _shutdown
from .._runtime._wait import wait, wait_async
from .._stack._callers import running_task
from . import _sqlalchemy_url
from ._credentials import Credentials
from ._settings import Settings

T = TypeVar("T")

# How long exit waits for unacknowledged releases and rollbacks, over all clients.
_EXIT_SECONDS = 0.5


class Connection:
    """Shared by a `Redlock` and its locks."""

    was_used = False

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._is_postgres = settings.is_postgres
        self._credentials: Credentials | None = None
        if settings.credentials is not None:
            self._credentials = Credentials(settings.credentials, is_postgres=self._is_postgres)
        self._client = _native.Client(settings)
        self._health = _monitor.Health(self._client)
        # The in-memory connections that stand in for this one. The last is in use.
        self.replacements: list[Connection] = []
        self._closed = False
        self._exiting = False
        _connections[id(self)] = self

    def __reduce__(self) -> tuple[object, ...]:
        """A copy is a new client with the same settings."""
        if self.settings.in_memory or self.replacements:
            raise TypeError("an InMemory client cannot be pickled: a copy would not see its locks")
        return Connection, (self.settings,)

    @property
    def health(self) -> _monitor.Health:
        return self.replacements[-1].health if self.replacements else self._health

    @property
    def active_settings(self) -> Settings:
        return self.replacements[-1].active_settings if self.replacements else self.settings

    @property
    def servers(self) -> Hashable:
        """Equal for the clients in this process whose locks are the same."""
        settings = self.active_settings
        return self.health if settings.in_memory else (settings.prefix, *settings.urls)

    @property
    def client(self) -> _native.Client:
        if self.replacements:
            return self.replacements[-1].client
        if self._closed:
            raise Closed("the client was closed")
        self.was_used = True
        if self._credentials:
            self._credentials.serve(self._client)
        return self._client

    def acquire(self, request: Request) -> _native.Acquisition[_native.Guard]:
        # Finding the caller can take a walk up the stack, and Redis has no use for it.
        return self.client.acquire(request, request.caller if self._is_postgres else None)

    def check_backend(self, request: Request) -> None:
        """Refuses an advisory key on Redis, even while in-memory masters stand in for that."""
        key = request.resources[0] if request.resources else b""  # A set cannot have one.
        if not (isinstance(key, bytes) or self._is_postgres or self.settings.in_memory):
            raise InvalidArgument(f"{key} needs PostgreSQL; on Redis masters, lock a name")

    def wait(self, operation: _native.Operation[T]) -> T:
        """Waits for an operation. A daemon thread that still waits at exit ends silently."""
        try:
            return wait(operation)
        except Closed:
            if self._exiting:
                raise SystemExit(1) from None  # Ends the thread without a traceback.
            raise

    def finish(self, acquisition: _native.Acquisition[T], request: Request) -> T:
        """Waits for an acquisition, which is logged if it takes long."""
        monitor = _monitor.monitor()
        try:
            monitor.begin_wait(acquisition, request, self.health, running_task())
            return self.wait(acquisition.operation)
        except Unavailable as refusal:
            monitor.with_hints(refusal, monitor.waits[acquisition])
            self._explain_login(refusal)
            raise
        finally:
            monitor.waits.pop(acquisition, None)

    async def finish_async(self, acquisition: _native.Acquisition[T], request: Request) -> T:
        monitor = _monitor.monitor()
        try:
            monitor.begin_wait(acquisition, request, self.health)
            return await wait_async(acquisition.operation)
        except Unavailable as refusal:
            monitor.with_hints(refusal, monitor.waits[acquisition])
            self._explain_login(refusal)
            raise
        finally:
            monitor.waits.pop(acquisition, None)

    def _explain_login(self, refusal: Unavailable) -> None:
        if self.settings.credentials is None:  # A provider replaces the URL's password.
            _sqlalchemy_url.explain_mask(refusal, self.settings.urls)

    def close(self, at_most: timedelta) -> _native.Operation[object] | None:
        if self.replacements:
            return self.replacements[-1].close(at_most)
        self._closed = True
        return self._client.close(at_most)

    def drain(self, at_most: timedelta) -> None:
        """Finishes pending deletes. A later exit handler that needs a lock connects again."""
        self._exiting = True
        if closing := self._client.close(at_most):
            wait(closing)


_connections = weakref.WeakValueDictionary[int, Connection]()


def _load_resolver() -> None:
    """Finishes glibc's first read of resolv.conf and nsswitch.conf, whose locks a child inherits.

    A native thread may be in that read once a client was used. Until then it must not happen, since
    it fixes variables such as `RES_OPTIONS` for the whole process.
    """
    global _is_resolver_loaded
    connections = (reference() for reference in _connections.valuerefs())
    if _is_resolver_loaded or not any(each and each.was_used for each in connections):
        return

    # Neither call asks DNS, and gevent leaves `_socket` alone. An audit hook may raise anything.
    with contextlib.suppress(Exception):
        _socket.gethostbyname_ex("127.0.0.1")
        _socket.getprotobyname("tcp")
    _is_resolver_loaded = True


_is_resolver_loaded = False
if sys.platform == "linux":
    os.register_at_fork(before=_load_resolver)


@atexit.register
def _drain_all() -> None:
    """Releases nothing: a daemon thread or a subprocess may still be working under a lock."""
    _native.begin_exit()
    if _shutdown.has_interrupted_package():
        _monitor.stop(deadline=0)
        return

    _monitor.report_losses()
    deadline = _clock.monotonic() + _EXIT_SECONDS
    for reference in _connections.valuerefs():
        if connection := reference():
            connection.drain(timedelta(seconds=max(0, deadline - _clock.monotonic())))
    _monitor.stop(deadline)
    _reporter.stop()

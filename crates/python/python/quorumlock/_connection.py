"""The lifetime of a native client: closing it, and interpreter exit."""

import atexit
import time
import weakref
from datetime import timedelta
from typing import TypeVar

from . import _native
from ._errors import Closed
from ._settings import Settings
from ._wait import wait

T = TypeVar("T")

# How long exit waits for unacknowledged releases and rollbacks, over all clients.
_EXIT_SECONDS = 0.5


class Connection:
    """Shared by a `Redlock` and its locks."""

    def __init__(self, settings: Settings) -> None:
        self._client = _native.Client(settings)
        self._closed = False
        self._exiting = False
        _connections[id(self)] = self

    @property
    def client(self) -> _native.Client:
        if self._closed:
            raise Closed("the client was closed")
        return self._client

    def wait(self, operation: _native.Operation[T]) -> T:
        """Waits for an operation that a daemon thread may still be in at exit."""
        try:
            return wait(operation)
        except Closed:
            if self._exiting:
                raise SystemExit from None  # Ends the thread without a traceback.
            raise

    def close(self, at_most: timedelta) -> _native.Operation[object] | None:
        self._closed = True
        return self._client.close(at_most)

    def drain(self, at_most: timedelta) -> None:
        """Finishes pending deletes. A later exit handler that needs a lock connects again."""
        self._exiting = True
        if closing := self._client.close(at_most):
            wait(closing)


_connections = weakref.WeakValueDictionary[int, Connection]()


@atexit.register
def _drain_all() -> None:
    """Releases nothing: a daemon thread or a subprocess may still be working under a lock."""
    _native.begin_exit()
    deadline = time.monotonic() + _EXIT_SECONDS
    for reference in _connections.valuerefs():
        if connection := reference():
            connection.drain(timedelta(seconds=max(0, deadline - time.monotonic())))

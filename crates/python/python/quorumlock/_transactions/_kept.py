"""A lock that its block has left to the transactions that wrote under it.

Invariants:
1. It is released once those transactions have ended and no later block is inside it.
2. It is renewed only while a block is inside it, so a transaction that never ends costs one TTL.
3. Nothing here raises a loss, since the transaction may have committed. It is logged.
"""

import functools
import weakref
from collections.abc import Callable, Hashable, Iterable
from typing import Any

from .._backend._connection import Connection
from .._diagnostics._monitor import Watch, log
from .._errors import Error, LockLost
from .._native import Guard, Operation
from .._options._advisory import Key
from .._options._request import Request
from .._runtime._wait import wait
from . import _owners, _thread_pool
from ._transaction import Transaction

# By the servers and the resource.
locks: dict[tuple[Hashable, Key], "KeptLock"] = {}


class KeptLock(Watch):
    """After creating it, or after a successful `take`, call `give_back` or `release`."""

    is_kept = True

    def __init__(self, guard: Guard, request: Request, connection: Connection) -> None:
        super().__init__(guard, request, connection.health)
        self.on_loss.clear()
        self.transactions: set[Transaction] = set()
        self.connection_limit = guard.connection_limit()
        servers = connection.servers
        self._keys = [(servers, resource) for resource in request.resources]
        self._idle: list[bool] = []  # A flag that only one thread can pop.

        if host := _thread_pool.host_task():
            self.task = weakref.ref(host)

        self._monitor.watches[self] = None
        locks.update(dict.fromkeys(self._keys, self))

    def take(self) -> bool:
        """Returns `False` if a block is inside the lock, or it was released."""
        try:
            return self._idle.pop()
        except IndexError:
            return False

    def belongs_to(self, users: list[object]) -> bool:
        """Whether it waits for a transaction of these sessions and connections."""
        return any(_owners.is_among(each, users) for each in self.transactions.copy())

    def give_back(self, transactions: Iterable[Transaction] = ()) -> Operation[Any]:
        """Starts the last extension, or else the release. Either fails if the lock is lost."""
        for transaction in transactions:
            self.transactions.add(transaction)
            transaction.locks.add(self)
        if not self.is_needed() or not self.guard.is_held():
            return self.release()

        extension = self.guard.renew(watchdog=False)
        self._idle.append(True)
        _thread_pool.lend_places()
        self.release_if_unused(in_background=True)  # Another thread may have just committed.
        return extension

    def is_needed(self) -> bool:
        return any(transaction.is_open() for transaction in self.transactions.copy())

    def release_if_unused(self, *, in_background: bool) -> Callable[[], None] | None:
        """Returns a function that waits for the release, if the caller is to wait for one."""
        if self.is_needed() or not self.take():
            return None
        if in_background:
            self.release_in_background()
            return None
        return functools.partial(self._await_release, self.release())

    def release_in_background(self) -> None:
        self._monitor.when_ready(self.release(), self._log_release)

    def release(self) -> Operation[Any]:
        self.stop()
        for key in self._keys:
            if locks.get(key) is self:
                locks.pop(key, None)
        for transaction in self.transactions.copy():
            transaction.locks.discard(self)
        return self.guard.release()

    def tick(self, now: float) -> None:
        self.await_end()
        self.release_if_unused(in_background=True)  # Not every end of a transaction is announced.

    def handle_end(self, _: object, error: Error | None) -> None:
        if self.take():  # Otherwise the block that is inside reports it.
            self.release_in_background()

    def _await_release(self, release: Operation[Any]) -> None:
        try:
            wait(release)
        except Error as error:
            self._log_release(None, error)

    def _log_release(self, _: object, error: Error | None) -> None:
        if self.is_inherited():
            return
        if isinstance(error, LockLost):
            log.warning("%s; it was being kept for a transaction that wrote under it", error)
        elif error:
            log.warning("release not confirmed; the lock may remain until it expires: %s", error)


def overlapping(connection: Connection, request: Request) -> list[KeptLock]:
    if request.permits and request.permits > 1:  # Only its first slot has the resource's name.
        return []
    servers = connection.servers
    found = (locks.get((servers, resource)) for resource in request.resources)
    return list(dict.fromkeys(filter(None, found)))

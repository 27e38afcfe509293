"""Decides at the end of a block whether a transaction keeps its lock."""

from typing import Any

from .._backend._connection import Connection
from .._diagnostics._monitor import Watch
from .._native import Operation
from . import _libraries, _owners
from ._joint import JointGuard
from ._kept import KeptLock
from ._writes import Writes


class Recorder(Writes):
    """Records from its creation until it is dropped."""

    def __init__(self, connection: Connection) -> None:
        super().__init__()
        self._connection = connection

    def keep(self, watch: Watch) -> Operation[Any] | None:
        """Starts the lock's last extension, or returns `None` if it is to be released."""
        guard: Any = watch.guard
        transactions = _libraries.open_transactions(self) if self.has_noted() else None
        if not transactions or not guard.is_held():
            return None

        _owners.adopt(user for transaction in transactions for user in transaction.users)
        if isinstance(guard, JointGuard):
            return guard.release(transactions=transactions)
        lock = KeptLock(guard.transfer(), watch.request, self._connection)
        return lock.give_back(transactions)

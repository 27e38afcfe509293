"""Presents the kept locks that a request has entered as one guard."""

import contextlib
from collections.abc import Collection, Iterable
from datetime import timedelta
from typing import Any, cast

from .._errors import Failure
from .._native import Notifier, Operation
from .._options._request import Request
from ._kept import KeptLock
from ._transaction import Transaction


class JointGuard:
    """Stands in for a native `Guard`. Its release gives the locks back to their transactions.

    The caller has taken the `parts`, which together have all resources of the request.
    """

    def __init__(self, parts: list[KeptLock], request: Request) -> None:
        self._guards, self._request = [part.guard for part in parts], request
        self._parts = [parts]  # Only one thread can pop them.

    def token(self) -> str:
        return self._guards[0].token()

    def remaining(self) -> float:
        return min(guard.remaining() for guard in self._guards) if self._parts else 0

    def is_held(self) -> bool:
        return bool(self._parts) and all(guard.is_held() for guard in self._guards)

    def loss(self) -> Failure | None:
        return next(filter(None, (guard.loss() for guard in self._guards)), None)

    def fences(self) -> list[tuple[bytes, int, str]]:
        if not self._request.fenced:
            return []
        fences = {fence[0]: fence for guard in self._guards for fence in guard.fences()}
        if len(fences) == 1:  # It may be that of an advisory key, under another name.
            return list(fences.values())
        return [fences[cast(bytes, name)] for name in dict.fromkeys(self._request.resources)]

    def fence_may_repeat(self) -> bool:
        return any(guard.fence_may_repeat() for guard in self._guards)

    def age_past_ttl(self) -> float | None:
        return self._guards[0].age_past_ttl()

    def take_notices(self) -> list[str]:
        return self._guards[0].take_notices()

    def job_may_repeat(self) -> bool:
        return False

    def slot(self) -> None:
        return None

    def period_start(self) -> None:
        return None

    def ended(self) -> Operation[Any]:
        return _joined([guard.ended() for guard in self._guards], first_only=True)

    def extend(self, span: timedelta) -> Operation[float]:
        return _joined([guard.extend(span) for guard in self._guards])

    def mark_handed_over(self) -> None:
        for guard in self._guards:
            guard.mark_handed_over()

    def release(
        self, *, finished: bool = False, transactions: Collection[Transaction] = ()
    ) -> Operation[Any]:
        """The `transactions` keep all of the locks, besides those that have kept them so far."""
        parts = []
        with contextlib.suppress(IndexError):
            parts = self._parts.pop()
        return _joined(part.give_back(transactions) for part in parts)

    def abandon(self) -> None:
        self.release().close()

    def tether(self) -> object:
        return _Tether(self)


class _Tether:
    def __init__(self, guard: JointGuard) -> None:
        self._guard = guard

    def __del__(self) -> None:
        self._guard.abandon()


def _joined(operations: Iterable[Operation[Any]], *, first_only: bool = False) -> Operation[Any]:
    return cast(Operation[Any], _Joined(list(operations), first_only))


class _Joined:
    """Completes with all of its operations, or with the first. A loss precedes other failures."""

    def __init__(self, operations: list[Operation[Any]], first_only: bool) -> None:
        self._pending, self._first_only = operations, first_only
        self._results: list[tuple[Any, Failure | None]] = []

    def poll(self, notifier: Notifier, key: int) -> tuple[Any, Failure | None] | None:
        for operation in self._pending.copy():
            if (ready := operation.poll(notifier, key)) is not None:
                self._pending.remove(operation)
                self._results.append(ready)
        if self._pending and not (self._first_only and self._results):
            return None

        failures = [failure for _, failure in self._results if failure]
        failures.sort(key=lambda failure: failure["class"] != "LockLost")
        validities = [value for value, _ in self._results if isinstance(value, float)]
        return min(validities, default=None), next(iter(failures), None)

    def wait(self, milliseconds: int) -> tuple[Any, Failure | None] | None:
        notifier = Notifier()
        if (ready := self.poll(notifier, 0)) is None:
            notifier.wait(milliseconds)
        return ready

    def close(self) -> None:
        for operation in self._pending:
            operation.close()

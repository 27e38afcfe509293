"""`Redlock.transaction`: a fenced lock, a transaction and an idempotency key in one block."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from .. import barriers
from .._errors import Error, InvalidArgument, LockLost
from .._locks._block import Block
from .._locks._held import Held
from .._locks._lock import Lock
from .._options._arguments import check_length, wrong_type
from .._transactions import _kept, _libraries, _owners
from ..barriers import _begin, _drivers, _rows

# Without it, a holder that freezes inside the transaction would block its successors for ever.
_IDLE_TIMEOUT = _drivers.Statement(
    "/*NO LOAD BALANCE*/ SELECT set_config('idle_in_transaction_session_timeout', '30s', true)"
    " WHERE current_setting('idle_in_transaction_session_timeout') = '0'"
)
_PROBE = _drivers.Statement("/*NO LOAD BALANCE*/ SELECT 1")
_ROLLED_BACK = (
    "the block has rolled back its transaction and gone on, so its later writes are undone too:"
    " a repeat would not notice them; to recover from an error, use a savepoint"
)


@dataclass(slots=True)
class Transaction:
    """What the block of `Redlock.transaction` gets.

    Attributes:
        db: The connection or session to write through.
        held: The lock.
        first: Whether to do the work. It is `False` if the key `once` has been committed before.
        result: The first block may set it to text, which its repeats then find here.
    """

    db: Any
    held: Held[int]
    first: bool = True
    result: str | None = None

    def __bool__(self) -> bool:
        """So that `if tx:` does not repeat the work."""
        return self.first


class _FencedBlock(Block):
    """Only logs a loss. The fence keeps later holders out until the transaction has ended."""

    def cancel_on_loss(self, task: asyncio.Task[object]) -> None:
        pass

    def _report(self, error: Error, raised: BaseException | None) -> None:
        with contextlib.suppress(LockLost):
            super()._report(error, raised)


class FencedLock(Lock[int]):
    _block_type = _FencedBlock


@dataclass(eq=False)
class _Leave:
    """Leaves the lock at the commit, before the callbacks that start tasks which want it."""

    leave: Callable[[], None]

    def release_if_unused(self, *, in_background: bool) -> Callable[[], None] | None:
        return None if in_background else self.leave


class TransactionRequest:
    """A context manager, sync or async, for one use."""

    def __init__(
        self, lock: FencedLock, db: object, once: object, payload: object, namespace: str
    ) -> None:
        self._lock, self._db, self._namespace = lock, db, namespace
        self._key, self._payload = _key_text(once), _payload_text(payload)
        if once is None and payload is not None:
            raise InvalidArgument("payload needs once, the ID of the request, which is None")
        self._unused = [True]

    def __enter__(self) -> Transaction:
        self._begin_use()
        self._block = self._run(_begin.begin(self._db))
        return self._block.__enter__()

    def __exit__(self, *exception: Any) -> bool | None:
        return self._block.__exit__(*exception)

    async def __aenter__(self) -> Transaction:
        self._begin_use()
        self._async_block = self._run_async(_begin.begin_async(self._db))
        return await self._async_block.__aenter__()

    async def __aexit__(self, *exception: Any) -> bool | None:
        return await self._async_block.__aexit__(*exception)

    def _begin_use(self) -> None:
        try:
            self._unused.pop()
        except IndexError:
            raise RuntimeError("call transaction() anew for each block") from None

        # Whichever task or thread the caller is, it must not wait for this session's own lock.
        db = getattr(self._db, "sync_session", self._db)
        if _kept.locks and _drivers.is_a(db, "sqlalchemy.orm", "Session"):
            _owners.adopt([db])

    def _describe(self, held: Held[int]) -> str:
        """The stored payload, as in Rust. The names refuse the key's use for another account."""
        names = sorted(name for name, *_ in held._guard.fences())
        return "\n".join([*map(barriers._text_of, names), self._payload])

    @contextlib.contextmanager
    def _run(self, transaction: AbstractContextManager[Any]) -> Iterator[Transaction]:
        with contextlib.ExitStack() as lock:
            held = lock.enter_context(self._lock)
            with transaction as db:
                tx = Transaction(db, held)
                _drivers.execute(db, _IDLE_TIMEOUT)
                barriers.fence(db, held, namespace=self._namespace)
                if self._key:
                    tx.first, tx.result = barriers.once(db, self._key, self._describe(held))
                _rows.expire(db)
                claimed = self._key if tx.first else None

                yield tx

                self._conclude(db, tx, claimed)
                if recorder := held._watch.recorder:
                    for each in _libraries.open_transactions(recorder):
                        each.locks.add(_Leave(lock.close))

    @contextlib.asynccontextmanager
    async def _run_async(
        self, transaction: AbstractAsyncContextManager[Any]
    ) -> AsyncIterator[Transaction]:
        async with self._lock as held, transaction as db:
            tx = Transaction(db, held)
            await _drivers.execute_async(db, _IDLE_TIMEOUT)
            await barriers.fence_async(db, held, namespace=self._namespace)
            if self._key:
                tx.first, tx.result = await barriers.once_async(db, self._key, self._describe(held))
            await _rows.expire_async(db)
            claimed = self._key if tx.first else None

            yield tx

            await self._conclude_async(db, tx, claimed)

    def _conclude(self, db: object, tx: Transaction, claimed: str | None) -> None:
        """Checks that the transaction is fit to commit, and stores the result.

        After an error that the block has caught, the drivers would report a rollback as a commit,
        but any other statement fails. After a rollback, the key can be claimed again.
        """
        if (checked := _begin.still_open(db)) and not claimed:
            _drivers.execute(checked, _PROBE)
        elif checked and claimed and barriers.once(checked, claimed, self._describe(tx.held)):
            raise RuntimeError(_ROLLED_BACK)

        if claimed and tx.result is not None:
            barriers.store(db, claimed, tx.result)

    async def _conclude_async(self, db: object, tx: Transaction, claimed: str | None) -> None:
        if (checked := _begin.still_open(db)) and not claimed:
            await _drivers.execute_async(db, _PROBE)
        elif (
            checked and claimed and await barriers.once_async(db, claimed, self._describe(tx.held))
        ):
            raise RuntimeError(_ROLLED_BACK)

        if claimed and tx.result is not None:
            await barriers.store_async(db, claimed, tx.result)


def _key_text(once: object) -> str | None:
    if once is None:
        return None
    if isinstance(once, bool) or not isinstance(once, str | int | UUID):
        raise wrong_type("once", "the request's ID, as str, int or UUID", once)
    if once == "":
        raise InvalidArgument("once is empty; give each request an ID of its own")
    text = str(once)
    check_length("once", text.encode(errors="replace"))
    return text


def _payload_text(payload: object) -> str:
    if isinstance(payload, bytes):
        return barriers._text_of(payload)
    if payload is not None and not isinstance(payload, str):
        raise wrong_type("payload", "str or bytes", payload)
    return payload or ""

"""The fencing check and idempotency keys, in the transaction of a psycopg 3 connection.

    with redlock.lock("account:7", fenced=True) as held, db.transaction():
        barriers.fence(db, held)
        if barriers.once(db, "payment:4821", "7 pays 100").first:
            db.execute("UPDATE accounts SET balance = balance - 100 WHERE id = 7")

A refusal aborts the transaction. Errors other than refusals are psycopg's own.
"""

import contextlib
from collections.abc import Iterator
from typing import Any, NamedTuple

import psycopg
from psycopg import AsyncConnection, Connection
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from . import _native
from ._arguments import wrong_type
from ._errors import ConfigurationError, Error, InvalidArgument, LockLost
from ._held import Held

__all__ = [
    "SQL",
    "KeyConflict",
    "Once",
    "StaleFence",
    "fence",
    "fence_async",
    "install",
    "once",
    "once_async",
    "store",
    "store_async",
]

SQL = _native.BARRIERS_SQL
"""The tables and functions, for a migration."""

# The lock that the Rust library takes, so that concurrent installations take turns.
_INSTALL_LOCK = "SELECT pg_advisory_xact_lock(7166402847317920529)"
_FENCE = "SELECT quorumlock.fence(%s, %s, %s)"
_ONCE = "SELECT first, result FROM quorumlock.once(%s, %s)"
_STORE = "SELECT quorumlock.store(%s, %s)"


class StaleFence(LockLost):
    """A newer holder has passed the fence, with the token `seen`."""

    seen: int


class KeyConflict(Error):
    """The key was used for another payload, or `store` did not follow its first claim."""


class Once(NamedTuple):
    """Whether to perform the operation, or else its stored result. True only if `first`."""

    first: bool
    result: str | None

    def __bool__(self) -> bool:
        return self.first


def install(db: Connection[Any]) -> None:
    """Creates the schema `quorumlock` with its tables and functions. Idempotent."""
    with db.transaction():
        db.execute(_INSTALL_LOCK)
        db.execute(SQL.encode(), prepare=False)


def fence(db: Connection[Any], held: Held) -> None:
    """Raises `StaleFence` for a stale holder, and blocks others until the transaction ends.

    Call it first: anything read earlier may be out of date.
    """
    for proof in _proofs(held):
        _call(db, _FENCE, proof)


async def fence_async(db: AsyncConnection[Any], held: Held) -> None:
    """As `fence`."""
    for proof in _proofs(held):
        await _call_async(db, _FENCE, proof)


def once(db: Connection[Any], key: str, payload: str) -> Once:
    """Claims an idempotency key, waiting for a concurrent claim to commit or roll back.

    `payload` is any deterministic description of the request; another one raises `KeyConflict`.
    """
    return Once(*_call(db, _ONCE, _texts(key=key, payload=payload)))


async def once_async(db: AsyncConnection[Any], key: str, payload: str) -> Once:
    """As `once`."""
    return Once(*await _call_async(db, _ONCE, _texts(key=key, payload=payload)))


def store(db: Connection[Any], key: str, result: str) -> None:
    """Stores the result that repeats of a claimed key will receive."""
    _call(db, _STORE, _texts(key=key, result=result))


async def store_async(db: AsyncConnection[Any], key: str, result: str) -> None:
    """As `store`."""
    await _call_async(db, _STORE, _texts(key=key, result=result))


def _call(db: Connection[Any], query: str, values: tuple[object, ...]) -> Any:
    if not isinstance(db, Connection):
        raise wrong_type("db", "a psycopg.Connection", db)
    with _checked(db), psycopg.Cursor(db, row_factory=tuple_row) as cursor:
        return cursor.execute(query, values).fetchone()


async def _call_async(db: AsyncConnection[Any], query: str, values: tuple[object, ...]) -> Any:
    if not isinstance(db, AsyncConnection):
        raise wrong_type("db", "a psycopg.AsyncConnection", db)
    with _checked(db):
        async with psycopg.AsyncCursor(db, row_factory=tuple_row) as cursor:
            await cursor.execute(query, values)
            return await cursor.fetchone()


@contextlib.contextmanager
def _checked(db: Connection[Any] | AsyncConnection[Any]) -> Iterator[None]:
    """Requires a transaction, and translates the refusals of the SQL functions."""
    if db.autocommit and db.info.transaction_status == TransactionStatus.IDLE:
        raise InvalidArgument("a barrier protects only its own transaction; use db.transaction()")
    try:
        yield
    except psycopg.Error as error:
        message = error.diag.message_primary or ""
        match error.sqlstate:
            case "QL001":
                stale = StaleFence(message)
                stale.seen = int(error.diag.message_detail or 0)
                raise stale from error
            case "QL002" | "QL003":
                raise KeyConflict(message) from error
            case "3F000" | "42883" | "42P01":  # No such schema, function or table.
                raise ConfigurationError(f"{message}: call barriers.install first") from error
        raise


def _texts(**arguments: str) -> tuple[str, ...]:
    for argument, value in arguments.items():
        if not isinstance(value, str):
            raise wrong_type(argument, "str", value)
    return tuple(arguments.values())


def _proofs(held: Held) -> list[tuple[str, int, str]]:
    if not isinstance(held, Held):
        raise wrong_type("held", "a quorumlock.Held", held)
    fences = sorted(held._guard.fences())  # One order of row locks avoids deadlocks.
    if not fences:
        raise InvalidArgument("the lock has no fencing token; acquire it with fenced=True")
    return [(_resource_text(resource), number, held.token) for resource, number in fences]


def _resource_text(resource: bytes) -> str:
    """Spells a name as the Rust library does: as text if possible, or else as `bytea`."""
    if b"\0" not in resource and not resource.startswith(b"\\x"):
        with contextlib.suppress(UnicodeDecodeError):
            return resource.decode()
    return "\\x" + resource.hex()

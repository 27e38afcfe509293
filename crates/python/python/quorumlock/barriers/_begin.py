"""Runs a block in a transaction, whichever library `db` comes from.

Each context manager takes a connection if `db` is a pool, yields what to query, and commits. If a
transaction is open already, it uses a savepoint, and leaves the commit to that transaction's owner.
"""

import contextlib
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

from .._options._arguments import wrong_type
from ._drivers import (
    has_begun,
    is_a,
    is_django,
    require_postgres,
)


def begin(db: Any) -> AbstractContextManager[Any]:
    """Checks `db` at once, but uses it only when the result is entered."""
    if is_django(db):
        require_postgres(db.vendor)
        return _yielding(db, lambda: sys.modules["django.db.transaction"].atomic(db.alias))
    if is_a(db, "psycopg", "Connection"):
        return _yielding(db, db.transaction)
    if is_a(db, "psycopg2.extensions", "connection"):
        return _psycopg2(db)
    if is_a(db, "sqlalchemy.orm", "Session", "scoped_session"):
        return _session(db() if callable(db) else db)
    if is_a(db, "sqlalchemy.engine", "Connection"):
        return _yielding(db, lambda: db.begin_nested() if db.in_transaction() else db.begin())

    if is_a(db, "sqlalchemy.engine", "Engine"):
        return _borrowing(db.connect)
    if is_a(db, "sqlalchemy.orm", "sessionmaker"):
        return _borrowing(db)
    if is_a(db, "psycopg_pool", "ConnectionPool"):
        return _borrowing(db.connection)
    if is_a(db, "psycopg2.pool", "AbstractConnectionPool"):
        return _borrowing(lambda: _psycopg2_checkout(db))

    expected = "a connection, session, engine or pool of psycopg, psycopg2, Django or SQLAlchemy"
    raise wrong_type("db", f"{expected} (an asynchronous one needs `async with`)", db)


def begin_async(db: Any) -> AbstractAsyncContextManager[Any]:
    """As `begin`."""
    if is_a(db, "psycopg", "AsyncConnection") or is_a(db, "asyncpg", "Connection"):
        return _yielding_async(db)
    if is_a(db, "sqlalchemy.ext.asyncio", "async_scoped_session"):
        db = db()
    if is_a(db, "sqlalchemy.ext.asyncio", "AsyncConnection", "AsyncSession"):
        return _through_run_sync(db)

    if is_a(db, "sqlalchemy.ext.asyncio", "AsyncEngine"):
        return _borrowing_async(db.connect)
    if is_a(db, "sqlalchemy.ext.asyncio", "async_sessionmaker"):
        return _borrowing_async(db)
    if is_a(db, "psycopg_pool", "AsyncConnectionPool"):
        return _borrowing_async(db.connection)
    if is_a(db, "asyncpg", "Pool"):
        return _borrowing_async(db.acquire)

    expected = "an async connection, session, engine or pool of psycopg, SQLAlchemy or asyncpg"
    raise wrong_type("db", f"{expected} (a synchronous one needs `with`)", db)


def still_open(db: Any) -> Any | None:
    """What to check the transaction through, or `None` if the block has ended it and begun none."""
    if is_django(db):
        return db.connection  # A deliberate `set_rollback` is no error.
    if is_a(db, "psycopg2.extensions", "connection"):
        return db if has_begun(db) else None
    return db if not hasattr(db, "in_transaction") or db.in_transaction() else None


@contextlib.contextmanager
def _yielding(db: Any, transaction: Callable[[], Any]) -> Iterator[Any]:
    with transaction():
        yield db


@contextlib.asynccontextmanager
async def _yielding_async(db: Any) -> AsyncIterator[Any]:
    async with db.transaction():
        yield db


@contextlib.contextmanager
def _borrowing(checkout: Callable[[], Any]) -> Iterator[Any]:
    with checkout() as db, begin(db):
        yield db


@contextlib.asynccontextmanager
async def _borrowing_async(checkout: Callable[[], Any]) -> AsyncIterator[Any]:
    async with checkout() as db, begin_async(db):
        yield db


@contextlib.asynccontextmanager
async def _through_run_sync(db: Any) -> AsyncIterator[Any]:
    stack = contextlib.ExitStack()
    await db.run_sync(lambda inner: stack.enter_context(begin(inner)))
    try:
        yield db
    except BaseException:
        failure = sys.exc_info()
        await db.run_sync(lambda _: stack.__exit__(*failure))
        raise
    await db.run_sync(lambda _: stack.close())


@contextlib.contextmanager
def _session(db: Any) -> Iterator[Any]:
    """Also commits a transaction that a mere query has begun, since that may have no owner.

    It is not `with db.begin()`, which would refuse every query after a commit in the block.
    """
    outer = db.get_transaction()
    is_ours = not outer or (outer.origin.name == "AUTOBEGIN" and not db.in_nested_transaction())
    inner = db.begin_nested() if outer else db.begin()
    try:
        yield db
        if is_ours:
            db.commit()
        elif inner is db.get_nested_transaction():
            inner.commit()
    except BaseException:
        if inner in (db.get_nested_transaction(), db.get_transaction()):
            inner.rollback()
        elif is_ours:
            db.rollback()
        raise


@contextlib.contextmanager
def _psycopg2(db: Any) -> Iterator[Any]:
    """It has no savepoints of its own, and `with db` cannot be nested."""

    def sql(statement: str) -> Callable[[], None]:
        def run() -> None:
            with db.cursor() as cursor:
                cursor.execute(statement)

        return run

    if has_begun(db):
        sql("SAVEPOINT quorumlock")()
        commit = sql("RELEASE quorumlock")
        roll_back = sql("ROLLBACK TO quorumlock; RELEASE quorumlock")
    elif db.autocommit:
        sql("BEGIN")()
        commit, roll_back = sql("COMMIT"), sql("ROLLBACK")
    else:
        commit, roll_back = db.commit, db.rollback

    try:
        yield db
    except BaseException:
        if not db.closed:
            roll_back()
        raise
    commit()


@contextlib.contextmanager
def _psycopg2_checkout(pool: Any) -> Iterator[Any]:
    db = pool.getconn()
    try:
        yield db
    finally:
        pool.putconn(db)

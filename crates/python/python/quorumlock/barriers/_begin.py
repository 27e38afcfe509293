"""Runs a block in a transaction, whichever library `db` comes from.

Each context manager takes a connection if `db` is a pool, yields what to query, and commits. In an
open transaction it uses a savepoint, and leaves the commit to the code that has opened that. One
that a query has begun implicitly may have no such owner, and so is committed too.
"""

import contextlib
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

from .._errors import InvalidArgument
from .._options._arguments import wrong_type
from ._drivers import (
    has_begun,
    is_a,
    is_django,
    require_postgres,
)

# The connections of psycopg2 that are inside one of our blocks.
_psycopg2_blocks: set[object] = set()


def begin(db: Any) -> AbstractContextManager[Any]:
    """Checks `db` at once, but uses it only when the result is entered."""
    if is_django(db):
        require_postgres(db.vendor)
        return _django(db)
    if is_a(db, "psycopg", "Connection"):
        return _psycopg(db)
    if is_a(db, "psycopg2.extensions", "connection"):
        return _psycopg2(db)
    if is_a(db, "sqlalchemy.orm", "Session", "scoped_session"):
        return _session(db() if callable(db) else db)
    if is_a(db, "sqlalchemy.engine", "Connection"):
        return _sqlalchemy(db)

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
    if is_a(db, "psycopg", "AsyncConnection"):
        return _psycopg_async(db)
    if is_a(db, "asyncpg", "Connection"):
        return _asyncpg(db)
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
def _django(db: Any) -> Iterator[Any]:
    with sys.modules["django.db.transaction"].atomic(db.alias):
        yield db


@contextlib.contextmanager
def _psycopg(db: Any) -> Iterator[Any]:
    with db.transaction():
        yield db
    if _is_outside_blocks(db):
        db.commit()


@contextlib.asynccontextmanager
async def _psycopg_async(db: Any) -> AsyncIterator[Any]:
    async with db.transaction():
        yield db
    if _is_outside_blocks(db):
        await db.commit()


def _is_outside_blocks(db: Any) -> bool:
    """Whether psycopg has begun a transaction by itself. It has no public count of its blocks."""
    return not db.autocommit and has_begun(db) and not db._num_transactions


@contextlib.asynccontextmanager
async def _asyncpg(db: Any) -> AsyncIterator[Any]:
    async with db.transaction():
        yield db


@contextlib.contextmanager
def _sqlalchemy(db: Any) -> Iterator[Any]:
    """A connection does not tell a transaction that a query has begun from one of `begin()`."""
    if db.in_transaction() and db._trans_context_manager is None:
        raise InvalidArgument(
            "the connection has an open transaction, which this call would not commit; end it"
            " first, or open it as `with connection.begin():`"
        )
    with db.begin_nested() if db.in_transaction() else db.begin():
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
    """It is not `with db.begin()`, which would refuse every query after a commit in the block."""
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
    """It has no savepoints of its own, and `with db` can be neither nested nor detected."""

    def sql(statement: str) -> Callable[[], None]:
        def run() -> None:
            with db.cursor() as cursor:
                cursor.execute(statement)

        return run

    is_nested = db in _psycopg2_blocks
    if has_begun(db):
        sql("SAVEPOINT quorumlock")()
        commit = sql("RELEASE quorumlock") if db.autocommit or is_nested else db.commit
        roll_back = sql("ROLLBACK TO quorumlock; RELEASE quorumlock")
    elif db.autocommit:
        sql("BEGIN")()
        commit, roll_back = sql("COMMIT"), sql("ROLLBACK")
    else:
        commit, roll_back = db.commit, db.rollback

    _psycopg2_blocks.add(db)
    try:
        yield db
    except BaseException:
        if not db.closed:
            roll_back()
        raise
    finally:
        if not is_nested:
            _psycopg2_blocks.discard(db)
    commit()


@contextlib.contextmanager
def _psycopg2_checkout(pool: Any) -> Iterator[Any]:
    db = pool.getconn()
    try:
        yield db
    finally:
        pool.putconn(db)

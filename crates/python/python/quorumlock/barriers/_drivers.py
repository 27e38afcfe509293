"""Runs one statement in the caller's transaction, whichever library opened it.

No library is imported: an object can only come from one that is loaded already. Statements mark
their parameters with `{}`, and one without parameters is sent as it is.
"""

import sys
from typing import Any, NamedTuple

from .._errors import InvalidArgument
from .._options._arguments import wrong_type

Row = tuple[Any, ...]


class Statement(NamedTuple):
    text: str
    values: tuple[object, ...] = ()
    needs_transaction: bool = True

    def with_markers(self, marker: str) -> str:
        """`marker` may contain `{}` for the parameter's number."""
        numbers = range(1, len(self.values) + 1)
        return self.text.format(*map(marker.format, numbers)) if self.values else self.text


class Refusal(NamedTuple):
    code: str
    message: str
    detail: str | None


def execute(db: Any, statement: Statement) -> Row:
    if is_a(db, "psycopg", "Connection"):
        return _psycopg(db, statement)
    if is_a(db, "psycopg2.extensions", "connection"):
        return _psycopg2(db, statement)
    if is_django(db):
        return _django(db, statement)
    if is_a(db, "sqlalchemy.orm", "Session", "scoped_session"):
        return _session(db() if callable(db) else db, statement)
    if is_a(db, "sqlalchemy.engine", "Connection"):
        return _sqlalchemy(db, statement)
    expected = "a connection of psycopg, psycopg2, Django or SQLAlchemy, or a Session"
    raise wrong_type("db", f"{expected} (an asynchronous one needs the `_async` function)", db)


async def execute_async(db: Any, statement: Statement) -> Row:
    if is_a(db, "psycopg", "AsyncConnection"):
        return await _psycopg_async(db, statement)
    if is_a(db, "asyncpg", "Connection"):  # Also true of a pool's proxy.
        _require(statement, db.is_in_transaction(), "db.transaction()")
        return tuple(await db.fetchrow(statement.with_markers("${}"), *statement.values) or ())
    if is_a(db, "sqlalchemy.ext.asyncio", "async_scoped_session"):
        db = db()
    if is_a(db, "sqlalchemy.ext.asyncio", "AsyncConnection", "AsyncSession"):
        return tuple(await db.run_sync(execute, statement))
    expected = (
        "an AsyncConnection of psycopg or SQLAlchemy, an AsyncSession or an asyncpg connection"
    )
    raise wrong_type("db", expected, db)


def refusal(error: BaseException | None) -> Refusal | None:
    """Finds the server's error, which Django and SQLAlchemy wrap in their own."""
    while error is not None:
        found: Any = error
        if (diag := getattr(found, "diag", None)) and diag.sqlstate:
            return Refusal(diag.sqlstate, diag.message_primary or "", diag.message_detail)
        if is_a(found, "asyncpg", "PostgresError"):
            return Refusal(found.sqlstate, found.message, found.detail)
        error = error.__cause__
    return None


def is_a(value: object, module: str, *classes: str) -> bool:
    loaded = sys.modules.get(module)
    return isinstance(value, tuple(getattr(loaded, name, ()) for name in classes))


def is_django(db: object) -> bool:
    is_proxy = is_a(db, "django.utils.connection", "ConnectionProxy")
    return is_proxy or is_a(db, "django.db.backends.base.base", "BaseDatabaseWrapper")


def _require(statement: Statement, in_transaction: bool, remedy: str) -> None:
    if statement.needs_transaction and not in_transaction:
        raise InvalidArgument(f"a barrier protects only its own transaction; use {remedy}")


def require_postgres(name: str) -> None:
    if name != "postgresql":
        raise InvalidArgument(f"barriers need PostgreSQL, not {name}")


def _fetch(cursor: Any, statement: Statement) -> Row:
    cursor.execute(statement.with_markers("%s"), statement.values or None)
    # Fetching also waits for the answer in psycopg's pipeline mode.
    return tuple(cursor.fetchone()) if statement.values else ()


def has_begun(db: Any) -> bool:
    return bool(db.info.transaction_status != 0)  # libpq's PQTRANS_IDLE


def _is_pipelined(db: Any) -> bool:
    return is_a(db, "psycopg", "BaseConnection") and bool(db.pgconn.pipeline_status)


def _psycopg(db: Any, statement: Statement) -> Row:
    psycopg = sys.modules["psycopg"]
    if db.autocommit and _is_pipelined(db):
        with db.pipeline() as pipeline:
            pipeline.sync()  # Until then, the transaction's status is out of date.
    _require(statement, not db.autocommit or has_begun(db), "db.transaction()")
    with psycopg.Cursor(db, row_factory=psycopg.rows.tuple_row) as cursor:
        if statement.needs_transaction:
            return _fetch(cursor, statement)
        with db.transaction():
            return _fetch(cursor, statement)


async def _psycopg_async(db: Any, statement: Statement) -> Row:
    psycopg = sys.modules["psycopg"]
    if db.autocommit and _is_pipelined(db):
        async with db.pipeline() as pipeline:
            await pipeline.sync()
    _require(statement, not db.autocommit or has_begun(db), "db.transaction()")
    async with psycopg.AsyncCursor(db, row_factory=psycopg.rows.tuple_row) as cursor:
        if statement.needs_transaction:
            await cursor.execute(statement.with_markers("%s"), statement.values or None)
            return tuple(await cursor.fetchone()) if statement.values else ()
        async with db.transaction():
            await cursor.execute(statement.text)
        return ()


def _psycopg2(db: Any, statement: Statement) -> Row:
    if db.async_:
        raise InvalidArgument("a barrier cannot wait for an asynchronous psycopg2 connection")
    with db.cursor(cursor_factory=sys.modules["psycopg2.extensions"].cursor) as cursor:
        if db.autocommit and not has_begun(db):
            cursor.execute("SELECT 1")  # `with db:` begins only at its first statement.
            _require(statement, has_begun(db), "`with db:`")
        return _fetch(cursor, statement)


def _django(db: Any, statement: Statement) -> Row:
    require_postgres(db.vendor)
    _require(statement, db.in_atomic_block or not db.get_autocommit(), "transaction.atomic()")
    with db.cursor() as cursor:
        try:
            return _fetch(cursor, statement)
        except Exception as error:
            if db.in_atomic_block and refusal(error):
                # As after a failed `save()`: the block drops its `on_commit` callbacks.
                db.set_rollback(True)
            raise


def _session(db: Any, statement: Statement) -> Row:
    try:
        return _sqlalchemy(db.connection(), statement)
    except Exception as error:
        if refusal(error):
            # As after a failed flush, which SQLAlchemy offers no public way to report: the session
            # can only be rolled back. `db.rollback()` would let later writes commit unguarded.
            failed = db.get_nested_transaction() or db.get_transaction()
            failed._begin().rollback(_capture_exception=True)
        raise


def _sqlalchemy(db: Any, statement: Statement) -> Row:
    require_postgres(db.dialect.name)
    autocommit = getattr(db.connection.dbapi_connection, "autocommit", False)
    _require(statement, not autocommit, "an isolation level other than AUTOCOMMIT")
    if _is_pipelined(db.connection.driver_connection):
        raise InvalidArgument("SQLAlchemy does not wait for a barrier in psycopg's pipeline mode")
    text = statement._replace(text=statement.text.replace(":", r"\:")).with_markers(":p{}")
    values = {f"p{number}": value for number, value in enumerate(statement.values, 1)}
    result = db.execute(sys.modules["sqlalchemy"].text(text), values)
    return tuple(result.one()) if statement.values else ()

"""The barriers in the transactions of each supported library."""

import asyncio
import contextlib
import functools
import inspect
from urllib.parse import parse_qs, urlsplit

import asyncpg
import django.conf
import django.db.transaction
import psycopg
import psycopg2.extras
import pytest
import sqlalchemy
from sqlalchemy import orm
from sqlalchemy.ext import asyncio as sqlalchemy_async

from quorumlock import ConfigurationError, InvalidArgument, barriers

# Each driver is an async context manager that yields `db`, in a transaction or in autocommit mode.


@contextlib.asynccontextmanager
async def with_psycopg2(url, autocommit, explicit=False):
    db = psycopg2.connect(url, cursor_factory=psycopg2.extras.RealDictCursor)
    db.autocommit = autocommit or explicit
    with contextlib.closing(db), contextlib.nullcontext() if autocommit else db:
        yield db


@contextlib.asynccontextmanager
async def with_psycopg_async(url, autocommit):
    async with await psycopg.AsyncConnection.connect(url, autocommit=autocommit) as db:
        yield db


@contextlib.asynccontextmanager
async def with_django(url, autocommit):
    if not django.conf.settings.configured:
        database = {"NAME": "postgres", "USER": "postgres", "HOST": host_of(url)}
        engine = {"ENGINE": "django.db.backends.postgresql"}
        django.conf.settings.configure(DATABASES={"default": database | engine})
        django.setup()
    with contextlib.closing(django.db.connection):
        with contextlib.nullcontext() if autocommit else django.db.transaction.atomic():
            yield django.db.connection


@contextlib.asynccontextmanager
async def with_asyncpg(url, autocommit):
    async with asyncpg.create_pool(url, min_size=1) as pool, pool.acquire() as db:
        async with contextlib.nullcontext() if autocommit else db.transaction():
            yield db


@contextlib.asynccontextmanager
async def with_sqlalchemy(driver, kind, url, autocommit):
    engine = engine_of(sqlalchemy.create_engine, driver, url, autocommit)
    session = orm.scoped_session(orm.sessionmaker(engine))
    if kind == "connection":
        with engine.begin() as db:
            yield db
    else:
        with session() as db, db.begin():
            yield db if kind == "session" else session


@contextlib.asynccontextmanager
async def with_sqlalchemy_async(driver, kind, url, autocommit):
    engine = engine_of(sqlalchemy_async.create_async_engine, driver, url, autocommit)
    factory = sqlalchemy_async.async_sessionmaker(engine)
    session = sqlalchemy_async.async_scoped_session(factory, asyncio.current_task)
    if kind == "connection":
        async with engine.begin() as db:
            yield db
    else:
        async with session() as db, db.begin():
            yield db if kind == "session" else session


def host_of(url):
    return parse_qs(urlsplit(url).query)["host"][0]


def engine_of(create, driver, url, autocommit):
    return create(
        f"postgresql+{driver}://postgres@/postgres?host={host_of(url)}",
        poolclass=sqlalchemy.NullPool,
        isolation_level="AUTOCOMMIT" if autocommit else "READ COMMITTED",
    )


SYNC = {
    "psycopg2": with_psycopg2,
    "psycopg2 with autocommit": functools.partial(with_psycopg2, explicit=True),
    "django": with_django,
    "sqlalchemy connection": functools.partial(with_sqlalchemy, "psycopg2", "connection"),
    "sqlalchemy session": functools.partial(with_sqlalchemy, "psycopg", "session"),
    "sqlalchemy scoped": functools.partial(with_sqlalchemy, "psycopg2", "scoped"),
}
ASYNC = {
    "psycopg async": with_psycopg_async,
    "asyncpg": with_asyncpg,
    "async connection": functools.partial(with_sqlalchemy_async, "asyncpg", "connection"),
    "async session": functools.partial(with_sqlalchemy_async, "asyncpg", "session"),
    "async scoped": functools.partial(with_sqlalchemy_async, "psycopg", "scoped"),
}


@pytest.mark.parametrize("driver", [*SYNC, *ASYNC])
def test_barriers_join_the_callers_transaction(driver, database, memory, key, monkeypatch):
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "true")
    key += " :p1 %s {} $1 '"

    async def call(function, *arguments, autocommit=False, then=None, **options):
        barrier = getattr(barriers, function + ("_async" if driver in ASYNC else ""))
        async with (SYNC | ASYNC)[driver](database, autocommit) as db:
            result = barrier(db, *arguments, **options)
            result = await result if inspect.isawaitable(result) else result
            if then:
                raise then
        return result

    async def main():
        with pytest.raises(ConfigurationError, match="install"):
            await call("once", key, "100")
        await call("install")
        with pytest.raises(InvalidArgument, match="transaction"):
            await call("once", key, "100", autocommit=True)
        with pytest.raises(ZeroDivisionError):
            await call("once", key, "100", then=ZeroDivisionError)
        assert await call("once", key, "100") == (True, None)
        await call("store", key, "receipt")
        assert await call("once", key, "100") == (False, "receipt")
        with pytest.raises(barriers.KeyConflict):
            await call("once", key, "200")
        async with memory.lock(key, fenced=True) as old:
            await call("fence", old)
        async with memory.lock(key, fenced=True) as new:
            await call("fence", new)
        with pytest.raises(barriers.StaleFence) as raised:
            await call("fence", old)
        assert raised.value.seen == new.fence
        await call("fence", old, namespace=key)

    with psycopg.connect(database) as db:
        db.execute("DROP SCHEMA IF EXISTS quorumlock CASCADE")
    asyncio.run(main())


def test_other_databases_and_objects_are_refused():
    engine = sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.NullPool)
    with engine.connect() as db, pytest.raises(InvalidArgument, match="not sqlite"):
        barriers.once(db, "k", "100")
    with pytest.raises(TypeError, match="not Engine"):
        barriers.once(engine, "k", "100")

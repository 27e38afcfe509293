"""What the package tells the PostgreSQL client about nesting, and what it hears about poolers."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg

from quorumlock import Redlock

# Long enough for a request to reach the queue for a connection.
PAUSE = 0.5


def test_threads_nested_lock_gets_the_next_connection(database, key):
    order = []

    def take(name):
        with redlock.lock(f"{key}/{name}", wait=10):
            order.append(name)

    with Redlock(database, connection_limit=2) as redlock, ThreadPoolExecutor(1) as other:
        blocker = redlock.lock(f"{key}/blocker").acquire()
        with redlock.lock(key):
            earlier = other.submit(take, "earlier")
            time.sleep(PAUSE)
            threading.Timer(PAUSE, blocker.release).start()
            take("nested")
        earlier.result()
    assert order == ["nested", "earlier"]


def test_tasks_nested_lock_gets_the_next_connection(database, key):
    order = []

    async def take(name):
        async with redlock.lock(f"{key}/{name}", wait=10):
            order.append(name)

    async def main():
        blocker = await redlock.lock(f"{key}/blocker").acquire_async()
        async with redlock.lock(key):
            earlier = asyncio.create_task(take("earlier"))
            await asyncio.sleep(PAUSE)
            threading.Timer(PAUSE, blocker.release).start()
            await take("nested")
        await earlier

    with Redlock(database, connection_limit=2) as redlock:
        asyncio.run(main())
    assert order == ["nested", "earlier"]


def test_pooler_that_repeats_startup_options_is_logged_once(database, key, caplog):
    # The client's first query calls this function, which repeats an option as such a pooler does.
    with psycopg.connect(database) as connection:
        connection.execute(
            "CREATE SCHEMA pooler;"
            "CREATE FUNCTION pooler.pg_control_system(OUT system_identifier bigint) LANGUAGE sql AS"
            " 'SET client_min_messages = warning; SELECT 0::bigint'"
        )
    with Redlock(f"{database}&options=-csearch_path%3Dpooler%2Cpg_catalog") as redlock:
        with redlock.lock(key), redlock.lock(f"{key}/inner"):
            assert caplog.text.count("is a connection pooler") == 1

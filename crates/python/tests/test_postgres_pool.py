"""What the package tells the PostgreSQL client about nesting, and hears about the server."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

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


def test_lock_under_run_in_thread_gets_the_next_connection(database, key):
    order = []

    def take(name):
        with redlock.lock(f"{key}/{name}", wait=10):
            order.append(name)

    def work():
        earlier = other.submit(take, "earlier")
        time.sleep(PAUSE)
        threading.Timer(PAUSE, blocker.release).start()
        take("nested")
        return earlier

    with Redlock(database, connection_limit=2) as redlock, ThreadPoolExecutor(1) as other:
        blocker = redlock.lock(f"{key}/blocker").acquire()
        asyncio.run(redlock.lock(key).run_in_thread(work)).result()
    assert order == ["nested", "earlier"]


@pytest.mark.parametrize(
    "acquire",
    [
        lambda lock: asyncio.to_thread(lock.acquire),
        lambda lock: asyncio.get_running_loop().run_in_executor(None, lock.acquire),
    ],
    ids=["to_thread", "run_in_executor"],
)
def test_job_is_not_nested_in_the_lock_of_one_that_has_ended(database, key, acquire):
    order = []

    def take_earlier():
        with redlock.lock(f"{key}/earlier", wait=10):
            order.append("earlier")

    async def main():
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        helds = [await acquire(redlock.lock(f"{key}/{index}")) for index in range(4)]
        earlier = other.submit(take_earlier)
        await asyncio.sleep(PAUSE)
        threading.Timer(PAUSE, helds.pop().release).start()
        helds.append(await acquire(redlock.lock(f"{key}/later", wait=10)))
        order.append("later")
        for held in helds:
            await held.release_async()
        earlier.result()

    with Redlock(database, connection_limit=4) as redlock, ThreadPoolExecutor(1) as other:
        asyncio.run(main())
    assert order == ["earlier", "later"]


def test_tasks_that_reuse_an_address_are_different_callers(database, key):
    async def caller():
        return redlock.lock(key)._request.caller

    async def main():
        return {await asyncio.create_task(caller()) for _ in range(100)}

    with Redlock(database) as redlock:
        assert len(asyncio.run(main())) == 100


def test_check_that_the_server_refuses_is_logged_once(database, key, caplog):
    with psycopg.connect(database) as connection:
        connection.execute(
            "CREATE SCHEMA refusing;"
            "CREATE FUNCTION refusing.pg_last_wal_receive_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS"
            " 'BEGIN RAISE feature_not_supported; END'"
        )
    with Redlock(f"{database}&options=-csearch_path%3Drefusing%2Cpg_catalog") as redlock:
        with redlock.lock(key), redlock.lock(f"{key}/inner"):
            assert caplog.text.count("starts no quarantine") == 1

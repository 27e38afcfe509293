"""In the manual's recipes, the lock must outlast both the work and its commit."""

import asyncio
import contextlib
import re
import signal
import socket
import threading
import time
from pathlib import Path
from typing import Annotated

import psycopg
import pytest
from fastapi import Depends, FastAPI

import quorumlock
import servers

DOCS = Path(__file__).parents[3] / "docs"
PAGE = (DOCS / "frameworks.md").read_text()
CHARGE_ONCE = "INSERT INTO charges SELECT '{0}' EXCEPT SELECT payment FROM charges"
REQUESTS = 45  # FastAPI has 40 threads.


async def post(app, path):
    """Returns the response's status."""
    scope = {"type": "http", "method": "POST", "path": path, "headers": [], "query_string": b""}
    sent = asyncio.Queue()
    try:
        await app(scope, asyncio.Queue().get, sent.put)
    except quorumlock.LockLost:  # Starlette raises it again for the server's log.
        pass
    return sent.get_nowait()["status"]


def snippet(text):
    [code] = [each for each in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if text in each]
    return code


FASTAPI = snippet("FastAPI()") + snippet("run_in_thread(charge")


def recipe(redlock, charge):
    names = {"quorumlock": quorumlock, "redlock": redlock, "charge": charge}
    exec(FASTAPI, names)
    return names["app"]


@pytest.fixture
def charges(database):
    """Counts the rows of a table whose commits take a while."""
    with psycopg.connect(database, autocommit=True) as db:
        db.execute("""
            CREATE TABLE charges (payment text);
            CREATE FUNCTION linger() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN PERFORM pg_sleep(0.1); RETURN NULL; END';
            CREATE CONSTRAINT TRIGGER linger AFTER INSERT ON charges INITIALLY DEFERRED
                FOR EACH ROW EXECUTE FUNCTION linger()
        """)
        yield lambda: db.execute("SELECT FROM charges").rowcount
        db.execute("DROP TABLE charges; DROP FUNCTION linger")


def test_recipe_serves_more_requests_than_there_are_threads(redlock):
    inside = threading.Lock()

    def charge(account):
        assert inside.acquire(blocking=False)
        time.sleep(0.001)
        inside.release()

    async def main(app):
        return await asyncio.gather(*(post(app, "/accounts/7") for _ in range(REQUESTS)))

    assert asyncio.run(main(recipe(redlock, charge))) == [200] * REQUESTS
    assert redlock.stats().acquired == REQUESTS


@contextlib.contextmanager
def bounded(redlock, charge):
    names = dict(app=FastAPI(), quorumlock=quorumlock, redlock=redlock, charge=charge)
    exec(snippet("pool = ThreadPoolExecutor"), names)
    with names["pool"]:
        yield names["app"]


def test_bounded_recipe_limits_its_threads(memory):
    inside, may_end = [], threading.Event()

    async def main(app):
        requests = asyncio.gather(*(post(app, f"/accounts/{n}") for n in range(600)))
        try:
            await asyncio.to_thread(servers.wait_until, lambda: len(inside) >= 40)
            await memory.lock("behind all of them").run_in_thread(int)
            assert len(inside) == 40
        finally:
            may_end.set()
        return await requests

    with bounded(memory, lambda held, account: inside.append(account) or may_end.wait()) as app:
        assert asyncio.run(main(app)) == [200] * 600


def test_bounded_recipe_serves_other_accounts_beside_many_waiters(memory):
    async def main(app):
        async with memory.lock("account:7"):
            waiters = [asyncio.create_task(post(app, "/accounts/7")) for _ in range(REQUESTS)]
            assert await asyncio.create_task(post(app, "/accounts/8")) == 200
            assert not any(waiter.done() for waiter in waiters)
        return await asyncio.gather(*waiters)

    with bounded(memory, lambda *arguments: None) as app:
        assert asyncio.run(main(app)) == [200] * REQUESTS


def test_bounded_recipe_holds_through_a_cancellation_and_skips_a_lost_lock(memory):
    charged, may_end = [], threading.Event()

    async def main(app):
        requests = []
        for account in range(REQUESTS):  # One by one, so that the last five are the queued ones.
            requests.append(asyncio.create_task(post(app, f"/accounts/{account}")))
            while memory.stats().acquired <= account:
                await asyncio.sleep(0)
            await memory.status_async("a turn of the loop")
        for request in requests[:-1]:
            request.cancel()
        await asyncio.wait(requests[:-1])

        try:
            assert {memory.status(f"account:{n}").state for n in range(REQUESTS)} == {"held"}
            memory.steal(f"account:{REQUESTS - 1}")
        finally:
            may_end.set()
        assert await requests[-1] == 500

    with bounded(memory, lambda held, account: may_end.wait() and charged.append(account)) as app:
        asyncio.run(main(app))
    assert sorted(charged) == list(range(REQUESTS - 1))
    assert {memory.status(f"account:{n}").state for n in charged} == {"free"}


def test_recipe_reports_a_loss_and_an_outage_in_the_response(memory):
    app = recipe(memory, lambda account: memory.steal(f"account:{account}"))
    assert asyncio.run(post(app, "/accounts/7")) == 500
    with servers.reserved_port() as closed:
        with quorumlock.Redlock(f"redis://127.0.0.1:{closed}") as redlock:
            lock = redlock.lock
            redlock.lock = lambda name, wait: lock(name, wait=0)
            assert asyncio.run(post(recipe(redlock, pytest.fail), "/accounts/7")) == 503


def test_cancelled_request_holds_until_its_thread_ends(memory):
    began, may_end = threading.Event(), threading.Event()

    async def main(app):
        request = asyncio.create_task(post(app, "/accounts/7"))
        await asyncio.to_thread(began.wait)
        with pytest.raises(TimeoutError):  # As a timeout middleware does.
            await asyncio.wait_for(request, 0)

    try:
        asyncio.run(main(recipe(memory, lambda account: began.set() or may_end.wait())))
        assert memory.status("account:7").state == "held"
    finally:
        may_end.set()
    memory.lock("account:7", wait=20).acquire().release()


@pytest.mark.parametrize("is_oldest", [False, pytest.param(True, marks=pytest.mark.wide)])
def test_lock_outlasts_uvicorns_graceful_timeout(program, older, redlock, tmp_path, is_oldest):
    child = program(
        f"""
        import socket, uvicorn
        charge = lambda account: input("charging\\n")
        exec({FASTAPI!r})
        listener = socket.create_server({str(tmp_path / "s")!r}, family=socket.AF_UNIX)
        print("listening")
        uvicorn.run(app, fd=listener.detach(), timeout_graceful_shutdown=0.1, log_level="critical")
        print("stopped")
        """,
        before=older("fastapi", "0.100.0") if is_oldest else "",
    )
    child.expect("listening")
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(tmp_path / "s"))
        client.sendall(b"POST /accounts/99 HTTP/1.1\r\nHost: test\r\n\r\n")
        child.expect("charging")
        child.send_signal(signal.SIGINT)
        child.expect("stopped")
    assert redlock.status("account:99").state == "held"
    assert child.communicate("\n")[0] == ""
    assert redlock.status("account:99").state == "free"


def test_one_of_uvicorns_workers_runs_the_scheduler(program, fleet, tmp_path):
    def start_worker(name):
        return program(f"""
            import logging, uvicorn
            from fastapi import FastAPI
            logging.disable()
            async def run_scheduler():
                print("started")
                try:
                    await asyncio.Event().wait()
                finally:
                    print("stopped")
            exec({snippet("lifespan").replace("ttl=10", "ttl=3")!r})
            uvicorn.run(app, uds={str(tmp_path / name)!r})
        """)

    first = start_worker("first")
    first.expect("started")
    fleet.steal("leader:scheduler")
    first.expect("stopped")
    for client in fleet.clients:
        client.delete("leader:scheduler")
    first.expect("started")

    # A standby serves requests, and can be shut down, without having run the scheduler.
    standby, successor = start_worker("standby"), start_worker("successor")
    servers.wait_until((tmp_path / "standby").exists)
    standby.send_signal(signal.SIGINT)
    standby.finish()

    first.send_signal(signal.SIGINT)
    first.finish("stopped\n")
    successor.expect("started")
    successor.send_signal(signal.SIGINT)
    successor.finish("stopped\n")
    assert fleet.count("leader:scheduler") <= 1


def test_a_thousand_calls_on_one_name_take_turns(memory):
    inside, lock = threading.Lock(), memory.lock("k")

    def work(number):
        assert inside.acquire(blocking=False) and quorumlock.current().is_held
        time.sleep(0)
        inside.release()
        return number

    async def main():
        return await asyncio.gather(*(lock.run_in_thread(work, number=n) for n in range(1000)))

    assert asyncio.run(main()) == list(range(1000))


@pytest.mark.parametrize(
    ("call", "error"),
    [((int, "x"), ValueError), ((asyncio.sleep, 0), TypeError), ((next, iter(())), RuntimeError)],
)
def test_work_that_fails_in_its_thread_releases_and_stays_due(memory, call, error):
    lock = memory.lock("k", wait=0, once_per="month")
    with pytest.raises(error):
        asyncio.run(lock.run_in_thread(*call))
    assert asyncio.run(lock.run_in_thread(int, "7")) == 7
    assert memory.status("k").last_period


def test_async_django_view_returns_its_pooled_connection(program, database, charges):
    program(f"""
        import django.conf, django.core.asgi, django.urls, psycopg
        from asgiref.sync import sync_to_async
        from django.db import connection, transaction
        from django.http import HttpResponse
        options = psycopg.conninfo.conninfo_to_dict({database!r})
        options["pool"] = dict(min_size=4, max_size=4, timeout=20)
        default = dict(ENGINE="django.db.backends.postgresql", NAME="postgres", OPTIONS=options)
        django.conf.settings.configure(DATABASES=dict(default=default), ROOT_URLCONF="__main__")
        app = django.core.asgi.get_asgi_application()
        began, may_end, views = threading.Event(), threading.Event(), []

        def charge_unless_charged(payment):
            assert connection.in_atomic_block
            connection.cursor().execute({CHARGE_ONCE!r}.format(payment))
            began.set()
            may_end.wait()

        def charge(payment):
            with redlock.lock(payment, wait=10), transaction.atomic():
                charge_unless_charged(payment)

        async def view(request, payment):
            views.append(asyncio.current_task())
            await sync_to_async(charge)(payment)
            return HttpResponse()

        urlpatterns = [django.urls.path("<payment>", view)]

        async def post(payment, received=None):
            scope = dict(type="http", method="POST", path="/" + payment, headers=[])
            received, sent = received or asyncio.Queue(), asyncio.Queue()
            received.put_nowait(dict(type="http.request"))
            await app(scope, received.get, sent.put)
            return None if sent.empty() else sent.get_nowait()["status"]

        async def disconnect_and_retry(payment):
            began.clear(), may_end.clear()
            first = asyncio.create_task(post(payment, received := asyncio.Queue()))
            await asyncio.to_thread(began.wait, 30)
            received.put_nowait(dict(type="http.disconnect"))
            while not (views[-1].cancelling() or views[-1].done()):
                await asyncio.sleep(0)
            retry = asyncio.create_task(post(payment))
            state = (await asyncio.to_thread(redlock.status, payment)).state
            may_end.set()
            assert (state, await first, await retry) == ("held", None, 200)

        async def main():
            may_end.set()
            statuses = await asyncio.gather(*(post(key + str(n % 8)) for n in range(24)))
            assert set(statuses) == {{200}}, statuses
            for number in range(8, 13):
                await disconnect_and_retry(key + str(number))

        asyncio.run(main())
        assert connection.pool.get_stats()["pool_available"] == 4
        connection.close_pool()
    """).finish()
    assert charges() == 13


def test_django_consumer_blocks_no_other_and_returns_its_connection(program, database, charges):
    program(f"""
        import django.conf, fastapi, psycopg
        from asgiref.sync import sync_to_async
        from django.db import close_old_connections, connection, transaction
        options = psycopg.conninfo.conninfo_to_dict({database!r})
        options["pool"] = dict(min_size=4, max_size=4, timeout=20)
        default = dict(ENGINE="django.db.backends.postgresql", NAME="postgres", OPTIONS=options)
        django.conf.settings.configure(DATABASES=dict(default=default))
        django.setup()

        def charge_unless_charged(payment):
            connection.cursor().execute({CHARGE_ONCE!r}.format(payment))

        app = fastapi.FastAPI()
        exec({snippet("pool = ThreadPoolExecutor")!r})
        exec({snippet("close_old_connections")!r})

        async def main():
            async with redlock.lock(key + "0"):
                waiters = [asyncio.create_task(receive(key + "0")) for _ in range(3)]
                await asyncio.gather(*(receive(key + str(1 + n % 12)) for n in range(36)))
                await sync_to_async(int)()  # The shared thread is free.
                assert not any(waiter.done() for waiter in waiters)
            await asyncio.gather(*waiters)

        asyncio.run(main())
        assert connection.pool.get_stats()["pool_available"] == 4
        connection.close_pool()
    """).finish()
    assert charges() == 13


def app_with(dependency):
    app = FastAPI()

    @app.post("/")
    def endpoint(_: Annotated[None, Depends(dependency)]):
        pass

    return app


def test_waiting_in_a_def_dependency_warns(memory):
    def block():
        with memory.lock("k"):
            yield

    def manual():
        held = memory.lock("k", wait=5).acquire()
        yield
        held.release()

    for dependency in (block, manual):
        with pytest.warns(RuntimeWarning, match="async def") as caught:
            assert asyncio.run(post(app_with(dependency), "/")) == 200
        assert caught[0].filename == __file__


def test_forms_that_cannot_deadlock_do_not_warn(memory):
    def single_try():
        with memory.lock("k", wait=0):
            yield

    @memory.locked("k")
    def within_one_thread():
        pass

    for dependency in (single_try, within_one_thread):
        assert asyncio.run(post(app_with(dependency), "/")) == 200

"""A short wait does not sit out a quarantine, and its error says when to try again."""

import asyncio
import contextlib
import pickle
import time
from concurrent.futures import ThreadPoolExecutor

import flask
import pytest
import redis
import redis.asyncio

import quorumlock
from quorumlock import LockHeld, NoQuorum, Redlock, compat
from quorumlock.compat import _server
from test_compat_restarts import MARKER, Server
from test_recipes import recipe, snippet

WAIT = 10
# Far above the second that a futile wait takes, and far below the whole wait.
PROMPT = 6


@pytest.fixture
def server(tmp_path):
    """A server that has just restarted, and so is quarantined for a minute."""
    with contextlib.ExitStack() as stack:
        server = Server(stack, tmp_path)
        assert server.is_granted()
        server.client.save()
        server.restart()
        assert not server.is_granted()
        yield server


@pytest.fixture
def redlock(server):
    with Redlock(server.url) as redlock:
        yield redlock


@contextlib.contextmanager
def fails_early(kind):
    began = time.monotonic()
    with pytest.raises(kind, match="quarantined") as caught:
        yield caught
    assert 0.9 < time.monotonic() - began < PROMPT
    assert 30 < caught.value.retry_after < 65


def admit(server):
    """As `masters admit` would."""
    run_id = server.client.info("server")["run_id"]
    server.client.set(MARKER, f"member {run_id} 1 60000")


def test_short_wait_fails_early_and_says_when_to_retry(redlock):
    with fails_early(NoQuorum) as caught:
        redlock.lock("k", wait=WAIT).acquire()
    assert pickle.loads(pickle.dumps(caught.value)).retry_after == caught.value.retry_after

    with pytest.raises(NoQuorum) as caught:
        redlock.holder("k")
    assert caught.value.retry_after > 30


def test_other_errors_have_no_time_to_retry(memory):
    with memory.lock("k"), pytest.raises(LockHeld) as caught:
        memory.lock("k", wait=0).acquire()
    assert caught.value.retry_after is None and NoQuorum("made by hand").retry_after is None


def test_a_thousand_tasks_fail_early(redlock):
    """They take seconds on a busy host, so the reason shows that none has reached its deadline."""

    async def main():
        tasks = (redlock.lock(f"k{n % 10}", wait=15).acquire_async() for n in range(1000))
        return await asyncio.gather(*tasks, return_exceptions=True)

    for error in asyncio.run(main()):
        assert isinstance(error, NoQuorum) and "would outlast the wait" in str(error)
        assert 30 < error.retry_after < 65


def test_shop_with_eight_threads_serves_its_other_pages(redlock):
    """Two payments a second would occupy every thread after 4 s, if each took its whole wait."""
    app = flask.Flask(__name__)
    exec(snippet("@app.errorhandler"), dict(app=app, quorumlock=quorumlock))
    app.post("/accounts/<account>")(
        redlock.locked("account:{account}", wait=10)(lambda account: "")
    )
    app.get("/", endpoint="catalogue")(lambda: "the catalogue")

    with ThreadPoolExecutor(8) as threads:
        payments = []
        for account in range(16):
            payments.append(threads.submit(app.test_client().post, f"/accounts/{account % 3}"))
            page = threads.submit(app.test_client().get, "/")
            assert page.result(timeout=3).status_code == 200
            time.sleep(0.5)

    for payment in payments:
        assert payment.result().status_code == 503
        assert 20 < int(payment.result().headers["Retry-After"]) <= 65


def test_fastapi_recipe_sends_retry_after(redlock):
    scope = {"type": "http", "method": "POST", "path": "/accounts/7"}
    scope |= {"headers": [], "query_string": b""}
    sent = asyncio.Queue()
    asyncio.run(recipe(redlock, pytest.fail)(scope, asyncio.Queue().get, sent.put))

    start = sent.get_nowait()
    assert start["status"] == 503 and 30 < int(dict(start["headers"])[b"retry-after"]) <= 65


def test_django_recipe_sends_retry_after(server, program):
    child = program(f"""
        import django.conf, django.test, django.urls
        exec({snippet("process_exception")!r})
        middleware = ["__main__.LockErrors"]
        django.conf.settings.configure(
            ROOT_URLCONF="__main__", MIDDLEWARE=middleware, ALLOWED_HOSTS=["*"]
        )
        django.setup()
        logging.disable()  # Django logs each status 503.
        lock = quorumlock.Redlock({server.url!r}).lock("k", wait=0)
        urlpatterns = [django.urls.path("", lambda request: lock.acquire())]
        response = django.test.Client().get("/")
        print(response.status_code, response["Retry-After"])
    """)
    status, seconds = map(int, child.stdout.read().split())
    assert status == 503 and 30 < seconds <= 65


@pytest.mark.parametrize("timeout", [None, 30])
def test_compat_fails_early_with_redis_pys_error(server, redlock, timeout):
    for client in server.client, redlock:
        with fails_early(redis.ConnectionError) as caught:
            compat.Lock(client, "k", timeout=timeout, blocking_timeout=WAIT).acquire()
        assert type(caught.value) is redis.ConnectionError
    assert not server.client.exists("k")


def test_compat_fails_early_behind_a_holder(server):
    server.client.set("k", "holder", ex=60)

    # Only a connected native client knows of the quarantine. The old one may still be backing off.
    assert _server.server_of(server.client).replace_handle()
    with fails_early(redis.ConnectionError):
        server.client.lock("k", timeout=30, blocking_timeout=WAIT).acquire()


def test_async_compat_fails_early(server):
    async def main():
        async with redis.asyncio.Redis.from_url(server.url) as client:
            await compat.AsyncLock(client, "k", blocking_timeout=WAIT).acquire()

    with fails_early(redis.ConnectionError):
        asyncio.run(main())


def test_compat_says_when_to_retry_a_single_try(server):
    with pytest.raises(redis.ConnectionError) as caught:
        server.client.lock("k").acquire(blocking=False)
    assert 30 < caught.value.retry_after < 65


def test_compat_notices_an_admission_at_its_next_try(server):
    with pytest.raises(redis.ConnectionError):
        server.client.lock("k", timeout=30).acquire(blocking_timeout=WAIT)
    admit(server)
    assert server.client.lock("k", timeout=30).acquire(blocking=False)


def test_long_compat_wait_succeeds_after_an_admission(server):
    with ThreadPoolExecutor(1) as thread:
        lock = server.client.lock("k", timeout=30, thread_local=False)
        acquired = thread.submit(lock.acquire, blocking_timeout=16)
        time.sleep(3)
        admit(server)
        assert acquired.result()
    lock.release()

"""The manual's recipes in ordinary applications, whose login uses the database and its pool.

The applications are in `applications`. The mistakes that the manual warns of are the controls.
"""

import contextlib
import http.client
import os
import subprocess
import sys
from concurrent import futures
from pathlib import Path
from typing import NamedTuple

import pytest

import servers
from databases import Bank

FOLDER = Path(__file__).with_name("applications")
AXUM_TARGET = Path(__file__).parents[3] / "target/applications"
LOGIN = {"Authorization": "Bearer anns-token", "Cookie": "sessionid=anns-token"}

# Under WSGI each waiter occupies a thread, so there are more threads than requests.
GUNICORN = "gunicorn --threads 64 --no-control-socket -b 127.0.0.1:{port} with_{name}:app"
UVICORN = "uvicorn --lifespan off --no-access-log --port {port} with_{name}:app"


class Outcome(NamedTuple):
    lost_updates: int
    failed_requests: int
    serves_other_routes: bool


FLAWLESS = Outcome(0, 0, True)


def pool_size(name, variant):
    """The default. Django has no pool unless it is asked to, and then gets SQLAlchemy's load."""
    if name == "axum":
        return 10
    return 4 if "+pool" in variant else 15


def command_for(name, variant, port):
    """Returns the server's command, and what it logs when it listens."""
    if name == "axum":
        manifest = f"--manifest-path={FOLDER}/axum/Cargo.toml"
        build = ["cargo", "build", "--quiet", "--locked", manifest, f"--target-dir={AXUM_TARGET}"]
        subprocess.run(build, check=True)
        return [str(AXUM_TARGET / "debug/axum-application"), str(port)], "listening"

    is_asgi = name == "fastapi" or variant.startswith("async")
    options, ready = (UVICORN, "Uvicorn running") if is_asgi else (GUNICORN, "Booting")
    return [sys.executable, "-m", *options.format(name=name, port=port).split()], ready


class Application:
    def __init__(self, name, variant, port, bank, redlock, prefix, folder):
        self.pool_size = pool_size(name, variant)
        self.route = "chats" if "stream" in variant else "accounts"
        self.port, self.bank = port, bank
        self.redlock, self.prefix = redlock, prefix
        self.arrivals = folder / "arrivals"

    def succeeds(self, method, path):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=100)
        with contextlib.closing(connection):
            connection.request(method, path, headers=LOGIN)
            with connection.getresponse() as response:
                response.read()
                return response.status == 200

    def burst(self, load, patience=60):
        """Sends three requests for each connection of the pool, all at once.

        A rival holds the locks until a pool's worth of requests has logged in, so that they all
        overlap. Meanwhile another route has `patience` seconds to answer.
        """
        count = 3 * self.pool_size
        accounts = [0] * count if load == "one_account" else range(count)
        names = [f"{self.prefix}account:{account}" for account in set(accounts)]
        before = self.bank.total()
        self.arrivals.write_text("")

        with futures.ThreadPoolExecutor(count + 1) as clients:
            with self.redlock.lock(names):
                paths = [f"/{self.route}/{account}" for account in accounts]
                requests = [clients.submit(self.succeeds, "POST", path) for path in paths]
                servers.wait_until(lambda: len(self.arrivals.read_text()) >= self.pool_size)

                other = clients.submit(self.succeeds, "GET", "/me")
                futures.wait([other], patience)
                serves_other_routes = other.done() and other.result()
            succeeded = sum(request.result() for request in requests)

        lost = succeeded - (self.bank.total() - before)
        return Outcome(lost, count - succeeded, serves_other_routes)


@pytest.fixture
def start(request, fleet, redlock, key, tmp_path):
    """Starts an application on a new database of the fixture `server`.

    The wait is generous, so that a busy host fails no request. A holder that gets no connection
    still fails, at its pool's timeout of 30 s.
    """
    with contextlib.ExitStack() as stack:

        def start(name, variant, server, wait=60):
            bank = Bank(request.getfixturevalue(server), accounts=45)
            variables = os.environ | {
                "PYTHONPATH": f"{FOLDER}:{os.environ['PYTHONPATH']}",
                "DATABASE_URL": bank.url,
                "VARIANT": variant,
                "WAIT": str(wait),
                "QUORUMLOCK_MASTERS": ",".join(fleet.urls),
                "QUORUMLOCK_PREFIX": key,
                "QUORUMLOCK_TIMEOUT": "20s",
            }
            port = stack.enter_context(servers.reserved_port())
            command, ready = command_for(name, variant, port)
            child = stack.enter_context(
                servers.process(command, ready, cwd=tmp_path, env=variables)
            )
            log = Path(os.readlink(f"/proc/{child.pid}/fd/2"))
            stack.callback(lambda: print(log.read_text()[-5000:]))  # Shown if the test fails.

            application = Application(name, variant, port, bank, redlock, key, tmp_path)
            assert application.succeeds("GET", "/me")
            return application

        yield start


def case(name, variant, server, *more, is_wide=True):
    marks = [pytest.mark.wide] * is_wide
    if name == "axum":
        marks.append(pytest.mark.timeout(1800))  # The first one compiles.
    return pytest.param(name, variant, server, *more, marks=marks)


def recipes():
    """CI has the main recipe of each Python application, on PostgreSQL."""
    main = {"fastapi": ["thread", "async"], "flask": ["plain"], "django": ["atomic_requests"]}
    django = ["plain", "async", "stream", "async_stream"]
    others = {"fastapi": ["bounded", "stream"], "flask": ["stream"], "django": django}

    for server in ("database", "mariadb"):
        yield case("axum", "plain", server)
        for name in main:
            for variant in main[name] + others[name]:
                is_wide = server == "mariadb" or variant in others[name]
                yield case(name, variant, server, is_wide=is_wide)

    # Django has a pool only for PostgreSQL. The last recipe returns the connection itself.
    for variant in ("plain", "atomic_requests", "async", "stream"):
        yield case("django", f"{variant}+pool_closed", "database")
    yield case("django", "async_stream+pool", "database")


@pytest.mark.parametrize(("name", "variant", "server"), list(recipes()))
def test_recipe_loses_no_update_and_fails_no_request(start, name, variant, server):
    application = start(name, variant, server)
    assert application.burst("one_account") == FLAWLESS
    assert application.burst("many_accounts") == FLAWLESS


@pytest.mark.parametrize(
    ("name", "variant", "server", "load"),
    [
        case("fastapi", "get_db", "database", "one_account", is_wide=False),
        case("fastapi", "get_db", "database", "many_accounts"),
        case("fastapi", "get_db", "mariadb", "one_account"),
        case("fastapi", "async_get_db", "database", "one_account"),
    ],
)
def test_login_that_keeps_its_connection_starves_the_holder(start, name, variant, server, load):
    outcome = start(name, variant, server, wait=10).burst(load, patience=1)
    assert outcome.failed_requests > 0
    assert not outcome.serves_other_routes


@pytest.mark.parametrize(
    ("name", "variant", "server"),
    [case("flask", "refresh", "mariadb"), case("axum", "begin_early", "mariadb")],
)
def test_transaction_from_before_the_lock_loses_updates(start, name, variant, server):
    outcome = start(name, variant, server).burst("one_account", patience=1)

    # From MariaDB 11.6 on, the stale write fails instead.
    assert outcome.lost_updates + outcome.failed_requests > 0
    assert not outcome.serves_other_routes


@pytest.mark.wide
def test_waiters_that_keep_the_connections_of_djangos_pool_stall_other_routes(start):
    outcome = start("django", "atomic_requests+pool", "database").burst("one_account", patience=1)
    assert outcome == FLAWLESS._replace(serves_other_routes=False)

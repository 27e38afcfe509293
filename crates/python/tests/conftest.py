import contextlib
import os
import signal
import subprocess
import sys
import textwrap
import uuid
from pathlib import Path

import pytest
import redis

import databases
import quorumlock
import servers
from quorumlock._diagnostics import _monitor
from quorumlock.compat import _mirror, _server
from quorumlock.testing import InMemory

for variable in [name for name in os.environ if name.startswith(("QUORUMLOCK_", "PG"))]:
    del os.environ[variable]

# Children inherit ignored and blocked signals, as under nohup, but not a handler that does nothing.
signal.pthread_sigmask(signal.SIG_SETMASK, [])
for number in signal.valid_signals() - {signal.SIGPIPE, signal.SIGXFSZ}:  # Python ignores these.
    if signal.getsignal(number) == signal.SIG_IGN:
        signal.signal(number, lambda *_: None)


class Fleet:
    def __init__(self, masters):
        self.urls = [master.url for master in masters]
        self.clients = [redis.Redis.from_url(url) for url in self.urls]

    def options(self, urls):
        """These masters never hang, so their clients get generous timeouts."""
        return {"timeout": 20} if urls == self.urls else {}

    def count(self, key):
        return sum(client.exists(key) for client in self.clients)

    def steal(self, key):
        for client in self.clients:
            client.set(key, "thief", ex=600)

    def wait_for_no_key(self, key):
        servers.wait_until(lambda: self.count(key) == 0)

    def wait_for_waiter(self, key):
        servers.wait_until(lambda: any(c.pubsub_channels(f"*{key}*") for c in self.clients))


@pytest.fixture(scope="session")
def fleet():
    with servers.masters(3) as masters:
        fleet = Fleet(masters)
        redlock = quorumlock.Redlock(fleet.urls, **fleet.options(fleet.urls))
        with redlock, redlock.lock("admit the masters"):
            yield fleet

        # The garbage collector could reach a socket before its client, and would warn.
        for client in fleet.clients:
            client.close()


@pytest.fixture(scope="session")
def database():
    with servers.postgres() as url:
        yield url


@pytest.fixture(scope="session")
def mariadb():
    """Only for tests marked `wide`, whose step installs it."""
    with databases.mariadb() as url:
        yield url


@pytest.fixture(scope="session")
def certificate(tmp_path_factory):
    """The files of a self-signed certificate for 127.0.0.1, and of its key."""
    folder = tmp_path_factory.mktemp("certificate")
    cert, private = str(folder / "crt"), str(folder / "key")
    create = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=redis "
        "-addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run([*create.split(), "-out", cert, "-keyout", private], check=True)
    return cert, private


@pytest.fixture(scope="session")
def command():
    """The command, which `dev test` builds beside the native module."""
    return Path(quorumlock._native.__file__).resolve().with_name("quorumlock")


@pytest.fixture(params=["redis", "postgres"])
def urls(request, fleet, database):
    return fleet.urls if request.param == "redis" else [database]


@pytest.fixture
def redlock(fleet):
    with quorumlock.Redlock(fleet.urls, **fleet.options(fleet.urls)) as client:
        yield client


@pytest.fixture
def either(urls, fleet):
    """A client of each backend in turn."""
    with quorumlock.Redlock(urls, **fleet.options(urls)) as client:
        yield client


@pytest.fixture
def memory():
    with InMemory() as client:
        yield client


@pytest.fixture
def logged(caplog):
    """Waits for a message of our logger that contains all these texts, and returns its record."""
    caplog.set_level("INFO", "quorumlock")

    def find(texts):
        return [r for r in caplog.records if all(text in r.getMessage() for text in texts)]

    def wait_for(*texts):
        servers.wait_until(lambda: find(texts), f"{texts} in the log")
        assert find(texts)[0].name == "quorumlock"
        return find(texts)[0]

    return wait_for


@pytest.fixture(autouse=True)
def forget_servers():
    """`compat` would take a later test's server for a restart, if it gets the same port."""
    yield
    _mirror._kept.clear()
    _server._histories.clear()


@pytest.fixture(autouse=True)
def forget_locks():
    """A lock that a test leaves behind would be logged in a later one, as forgotten or as lost."""
    watches = _monitor.monitor().watches
    earlier = watches.copy()
    yield
    for watch in watches.copy().keys() - earlier:
        watch.stop()


@pytest.fixture
def key():
    return uuid.uuid4().hex


@pytest.fixture
def older():
    """Returns the code that makes a program import an old version, which `dev` has installed."""

    def prelude(package, version):
        folder = f"{sys.prefix}/{package}=={version}"
        check = f"import {package}; assert {package}.__version__ == {version!r}"
        return f"import sys; sys.path.insert(0, {folder!r}); {check}"

    return prelude


# A busy host alone can cause these warnings. The tests that are about them use `logged`.
# The filter has globals of its own: those of `__main__` would then never be destroyed at exit.
IGNORE_LOAD = """
import logging
logging.getLogger("quorumlock").addFilter(eval(
    'lambda record: not str(record.msg).startswith(("still waiting for", "master %s is"))', {}
))
"""
# Newer versions of Python give these for other libraries' code.
IGNORE_OLD_CODE = ["-Wignore::DeprecationWarning", "-Wignore::SyntaxWarning"]


class Program(subprocess.Popen):
    def expect(self, line):
        assert self.stdout.readline() == f"{line}\n"

    def finish(self, output=""):
        assert (self.stdout.read(), self.wait()) == (output, 0)

    def stop(self):
        if self.returncode is None:
            os.killpg(self.pid, signal.SIGKILL)


@pytest.fixture
def program(fleet, key):
    """Starts Python code that has `redlock` and `key`. Errors are part of its output."""
    with contextlib.ExitStack() as stack:

        def start(code, urls=fleet.urls, before=""):
            options = fleet.options(urls)
            head = f"{before}\nimport asyncio, os, sys, threading, time, quorumlock\n{IGNORE_LOAD}"
            head += f"redlock, key = quorumlock.Redlock({urls!r}, **{options!r}), {key!r}\n"
            command = [sys.executable, "-u", *IGNORE_OLD_CODE, "-c"]
            child = Program(
                [*command, head + textwrap.dedent(code)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                process_group=0,
            )
            stack.callback(stack.enter_context(child).stop)
            return child

        yield start

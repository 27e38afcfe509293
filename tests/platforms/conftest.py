"""Servers and processes for the builds of `run`."""

import contextlib
import os
import signal
import subprocess
import uuid
from pathlib import Path

import pytest

import servers

for variable in [name for name in os.environ if name.startswith(("QUORUMLOCK_", "PG"))]:
    del os.environ[variable]


class Child(subprocess.Popen):
    def expect(self, line):
        assert self.stdout.readline() == f"{line}\n"

    def proceed(self):
        print(file=self.stdin, flush=True)

    def finish(self, output="", status=0):
        assert (self.stdout.read(), self.wait()) == (output, status)

    def stop(self):
        if self.poll() is None:
            os.killpg(self.pid, signal.SIGKILL)
        os.set_blocking(self.stderr.fileno(), False)
        print((self.stderr.buffer.read() or b"").decode(errors="replace"), end="")


@pytest.fixture(scope="session")
def built():
    return Path(__file__).parents[2] / "target/platforms"


@pytest.fixture(scope="session")
def masters():
    with servers.masters(3) as started:
        yield ",".join(master.url for master in started)


@pytest.fixture
def key():
    return uuid.uuid4().hex


@pytest.fixture
def start(masters):
    """Starts a program in its own session. Arguments are those of `env`."""
    with contextlib.ExitStack() as stack:

        def start(*arguments):
            command = ["env", "--default-signal", f"QUORUMLOCK_MASTERS={masters}", *arguments]
            # Python cannot start under Wine with pytest's capture file as its standard error.
            pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
            child = stack.enter_context(Child(command, text=True, start_new_session=True, **pipes))
            stack.callback(child.stop)
            return child

        yield start


@pytest.fixture
def rival(built, start, key):
    """A client on Linux that wants the same lock."""
    command = built / "quorumlock-static"

    class Rival:
        def hold(self, *options):
            """Holds the lock until told to proceed."""
            holder = start(command, "run", *options, key, "--", "sh", "-c", "echo held; read line")
            holder.expect("held")
            return holder

        def is_refused(self, *options, seconds=1):
            waiter = start(command, "run", *options, "--wait", f"{seconds}s", key, "--", "true")
            return waiter.wait() == 75

        def force_release(self):
            assert start(command, "release", "--force", key).wait() == 0

    return Rival()

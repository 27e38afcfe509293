"""The log names a master whose stalls fail no request."""

import contextlib
import os
import signal
import subprocess
import time

import pytest

import servers
from quorumlock import Redlock


def stall(master, seconds: int) -> None:
    """Stops the master again and again, each time for less than a request's timeout."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        os.kill(master.pid, signal.SIGSTOP)
        try:
            time.sleep(0.4)
        finally:
            os.kill(master.pid, signal.SIGCONT)
        time.sleep(0.3)


@pytest.mark.wide
@pytest.mark.timeout(300)
def test_erratic_master_is_logged_once_and_run_prints_nothing(key, logged, caplog, command):
    with contextlib.ExitStack() as stack:
        masters = stack.enter_context(servers.masters(3))
        urls = [master.url for master in masters]
        redlock = stack.enter_context(Redlock(urls))
        stack.enter_context(redlock.lock(key, ttl=6))
        run = subprocess.Popen(
            [command, "run", "--masters", ",".join(urls), "--ttl", "6s", "job", "--", "cat"],
            stdin=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        stack.enter_context(run)

        stall(masters[0], 90)
        address = f"127.0.0.1:{masters[0].port}"
        assert logged(address, "erratic").levelname == "WARNING"
        assert (run.communicate()[1], run.returncode) == (b"", 0)

        # A recovery is not announced after only a few prompt replies.
        assert sum("erratic" in message for message in caplog.messages) == 1
        caplog.clear()
        time.sleep(60)
        assert not any("erratic" in message for message in caplog.messages)
        time.sleep(40)
        assert logged(address, "no longer erratic").levelname == "INFO"


@pytest.mark.wide
@pytest.mark.timeout(240)
def test_death_of_an_erratic_master_is_logged(key, logged, caplog):
    with (
        servers.masters(3) as masters,
        Redlock([master.url for master in masters]) as redlock,
        redlock.lock(key, ttl=6),
    ):
        stall(masters[0], 90)
        address = f"127.0.0.1:{masters[0].port}"
        logged(address, "erratic")

        caplog.clear()
        os.kill(masters[0].pid, signal.SIGKILL)
        assert logged(address, "is failing").levelname == "WARNING"

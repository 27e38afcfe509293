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
@pytest.mark.timeout(240)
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
        time.sleep(40)
        assert not any(address in message for message in caplog.messages)
        assert logged(address, "has recovered").levelname == "INFO"

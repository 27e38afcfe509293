"""The command after a restart behind Envoy, whose TIME counts the microseconds from the epoch."""

import os
import subprocess
import time

import pytest
import redis

import servers
from router import Router

MARKER = "quorumlock:member"
FENCED = ["--fenced", "--wait", "20s", "--", "printenv", "QUORUMLOCK_FENCE"]


@pytest.fixture
def server():
    with servers.masters(1) as [server]:
        yield server


@pytest.fixture
def shard(server):
    with redis.Redis(port=server.port, decode_responses=True) as shard:
        yield shard


@pytest.fixture
def call(command, server, shard):
    """Runs the command through the proxy, and returns its output. It must succeed."""
    # As for a service's user. A repair's thousands of reads would clog the slow router.
    shard.execute_command("ACL SETUSER default -scan")

    with Router([server.port], "old-envoy") as router:
        settings = {
            "QUORUMLOCK_MASTERS": f"redis://127.0.0.1:{router.port}",
            "QUORUMLOCK_MAX_TTL": "3s",
            "QUORUMLOCK_CONNECT_TIMEOUT": "20s",
            "QUORUMLOCK_TIMEOUT": "2s",
        }

        def call(*words, **variables):
            env = os.environ | settings | variables
            result = subprocess.run(
                [command, *words], env=env, capture_output=True, text=True, check=False
            )
            assert result.returncode == 0, result.stdout + result.stderr
            return result.stdout

        call("masters", "admit")
        yield call


def inherit_marker(shard):
    """Leaves what a restart with persistence leaves: the marker of another process."""
    shard.set(MARKER, f"member {'0' * 40} 0 3000")


def admitted_at(shard):
    return int(shard.get(MARKER).split()[2]) / 1000


def test_the_quarantine_is_dated_by_the_real_time(call, shard):
    inherit_marker(shard)
    call("run", "job", "--wait", "20s", "--", "true")

    started = time.time() - shard.info()["uptime_in_seconds"]
    assert started - 60 < admitted_at(shard) <= time.time() - 3


@pytest.mark.parametrize("jump", ["on", "off"])
def test_a_new_name_gets_a_fencing_token(call, shard, jump):
    """Without the jump, there is no counter to restore, and so no key for a script."""
    inherit_marker(shard)
    token = int(call("run", "new", *FENCED, QUORUMLOCK_FENCE_JUMP=jump))
    assert (token > 1) == (jump == "on")


def test_a_repair_with_nothing_to_copy_sends_no_script_without_keys(call, server, shard):
    """This connects directly, since the router is too slow for a repair's thousands of reads."""
    inherit_marker(shard)
    shard.execute_command("ACL SETUSER default +scan")
    shard.config_set("slowlog-log-slower-than", 0, "slowlog-max-len", 100_000)
    call("masters", "repair", QUORUMLOCK_MASTERS=server.url)

    shard.set_response_callback("SLOWLOG GET", lambda entries, **_: entries)
    commands = [entry[3] for entry in shard.execute_command("SLOWLOG GET", 100_000)]
    scripts = [words for words in commands if words[0] == "EVAL"]
    assert scripts and all(words[3:] for words in scripts)


def test_records_that_0_1_12_has_dated_2084_are_read_and_corrected(call, shard):
    old_token = int(call("run", "account", *FENCED))
    call("run", "done", "--once-per", "36500d", "--", "true")

    # What that release left after a restart and a `forget`.
    doubled = 2 * int(time.time() * 1000)
    admission = f"{shard.info()['run_id']} {doubled}"
    shard.set(MARKER, f"member {admission} 3000")
    shard.set("quorumlock:cause", f"{admission};replacement")
    shard.set("quorumlock:done:due#forgotten", f"{admission};since 0")

    assert int(call("run", "account", *FENCED)) > old_token
    assert admitted_at(shard) < time.time()

    job = ["--once-per", "36500d", "--at-most-once", "--", "echo", "ran"]
    assert call("run", "done", *job) == ""
    call("forget", "due")
    assert call("run", "due", *job) == "ran\n"


def test_doctor_promises_no_pause(call):
    report = " ".join(call("doctor").split())
    assert "Pause: Unknown, because clients may not notice a restart" in report
    assert "no lock is granted" not in report

"""The static command, and the same with the branches that macOS takes. Both run on Linux."""

import os
import re
import signal
import subprocess

import pytest


@pytest.fixture(params=["static", "portable"])
def command(request, built):
    return built / f"quorumlock-{request.param}"


@pytest.fixture
def job(command, start, key):
    """Runs a script under the lock, until it prints `ready`."""

    def job(script, *options, before=()):
        child = start(*before, command, "run", *options, key, "--", "sh", "-c", script)
        child.expect("ready")
        return child

    return job


def test_needs_no_shared_library(command):
    headers = subprocess.check_output(["readelf", "--segments", "--dynamic", command], text=True)
    assert "LOAD" in headers
    assert not re.search("INTERP|NEEDED", headers)


def test_only_the_static_build_reads_proc(command):
    assert (b"/proc/self/status" in command.read_bytes()) == command.name.endswith("static")


def test_excludes_a_rival_and_returns_the_status(job, rival):
    child = job("echo ready; read line; exit 3")
    assert rival.is_refused()
    child.proceed()
    child.finish(status=3)
    rival.hold()


@pytest.mark.parametrize(
    ("before", "name"),
    [
        (["nohup"], "HUP"),
        (["env", "--ignore-signal=HUP,CHLD"], "HUP"),
        (["env", "--ignore-signal=INT,QUIT"], "INT"),  # As for `&` in a script.
        (["env", "--ignore-signal=INT,QUIT"], "QUIT"),
    ],
)
def test_an_ignored_signal_stays_ignored(job, before, name):
    child = job(f"echo ready; read line; kill -{name} $$; exit 3", before=before)
    os.killpg(child.pid, signal.Signals[f"SIG{name}"])
    child.proceed()
    child.finish(status=3)


@pytest.mark.parametrize("name", ["HUP", "TERM", "TTIN"])
def test_other_signals_are_forwarded(job, name):
    script = f"trap 'echo caught; exit' {name}; echo ready; while sleep 0.1; do :; done"
    child = job(script, "--signal-child")
    child.send_signal(signal.Signals[f"SIG{name}"])
    child.expect("caught")


# Its output ends only when both processes have.
STUBBORN = "trap '' TERM; sleep 600 & echo ready; wait"


def test_a_loss_ends_the_process_group(job, rival):
    child = job(STUBBORN, "--ttl", "6s", "--grace", "1s")
    rival.force_release()
    child.finish(status=76)


def test_a_killed_run_ends_the_process_group(job):
    child = job(STUBBORN, "--grace", "1s")
    child.kill()
    child.finish(status=-signal.SIGKILL)


def test_quickstart(command, start, built):
    assert start(built.parents[1] / "quickstart", command).wait() == 0


def test_a_build_for_windows_gives_one_error(built):
    errors = re.findall("^error.*", (built / "command-for-windows.log").read_text(), re.MULTILINE)
    assert "use WSL" in errors[0]
    assert errors[1:] == ["error: build script logged errors"]  # Cargo's summary

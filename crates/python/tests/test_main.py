"""`python -m quorumlock`."""

import os
import signal
import subprocess
import sys


def run(*arguments, path):
    command = [sys.executable, "-m", "quorumlock", *arguments]
    environment = os.environ | {"PATH": str(path)}
    return subprocess.run(command, env=environment, capture_output=True, text=True)


def test_runs_the_command(command, redlock, fleet, key):
    arguments = ["run", "-n", "--masters", ",".join(fleet.urls), key, "--", "/bin/sh", "-c"]
    result = run(*arguments, 'echo "$0"; exit 3', "a b", path=command.parent)
    assert (result.returncode, result.stdout) == (3, "a b\n")
    with redlock.lock(key):
        assert run(*arguments, "echo ran", path=command.parent).returncode == 75


def test_command_does_not_inherit_the_signals_that_python_ignores(tmp_path):
    script = tmp_path / "quorumlock"
    script.write_text("#!/bin/sh\nkill -PIPE $$\n")
    script.chmod(0o755)
    assert run(path=tmp_path).returncode == -signal.SIGPIPE


def test_missing_command_is_explained(tmp_path):
    result = run("--version", path=tmp_path)
    assert (result.returncode, result.stdout) == (127, "")
    assert "quorumlock[cli]" in result.stderr

"""Runs a version's command and Python package as a user would, and reports what a caller sees."""

import contextlib
import json
import os
import select
import shlex
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from .versions import Version

# In seconds. No program has a reason to take this long, even on a busy host.
HANG_LIMIT = 90
_UNAVAILABLE = 69


@dataclass
class Outcome:
    # What a program can depend on, without any wording of the product.
    result: str
    # Whether waiting might have changed the result.
    is_refusal: bool = False
    fence: int | None = None
    fence_may_repeat: bool = False
    # One entry for each warning. Equal entries are the same warning.
    warnings: list[str] = field(default_factory=list)
    # The messages, for a reader who wants to know why.
    text: str = ""


def environment(variables: dict[str, str]) -> dict[str, str]:
    inherited = {name: text for name, text in os.environ.items() if "QUORUMLOCK_" not in name}
    return inherited | variables


class Command:
    def __init__(self, version: Version, variables: dict[str, str]) -> None:
        self._path = str(version.command)
        self._environment = environment(variables)

    def execute(self, *arguments: str) -> subprocess.CompletedProcess[str] | None:
        """Returns `None` if the command hangs."""
        with contextlib.suppress(subprocess.TimeoutExpired):
            return subprocess.run(
                [self._path, *arguments],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=HANG_LIMIT,
            )
        return None

    def call(self, *arguments: str) -> Outcome:
        if not (done := self.execute(*arguments)):
            return Outcome("hangs")
        return Outcome(f"exit {done.returncode}", done.returncode == _UNAVAILABLE, text=done.stderr)

    def run(self, options: list[str], rival: list[str] | None) -> Outcome:
        """Runs a job under a lock. With the options of a `rival`, that job asks for a lock too."""
        job = "echo job ran"
        if rival is not None:
            second = shlex.join([self._path, "run", *rival, "--no-wait", "--", "true"])
            job += f"; {second} 2>/dev/null; echo rival exit $?"
        if not (done := self.execute("run", *options, "--report", "-", "--", "sh", "-c", job)):
            return Outcome("hangs")

        # A run that fails early writes no report.
        messages = [line for line in done.stderr.splitlines() if line]
        report = json.loads(messages.pop()) if messages and messages[-1].startswith("{") else {}
        return Outcome(
            ", ".join([f"exit {done.returncode}", *done.stdout.splitlines()]),
            is_refusal=done.returncode == _UNAVAILABLE,
            fence=report.get("fence"),
            fence_may_repeat=report.get("fence_may_repeat", False),
            warnings=["a message on standard error"] if messages else [],
            text="\n".join(messages),
        )


class Service:
    """A process of `service.py`."""

    def __init__(self, version: Version, variables: dict[str, str], settings: object) -> None:
        # With -P, the modules beside the script cannot hide those of the package.
        script = Path(__file__).with_name("service.py")
        self._process = subprocess.Popen(
            [sys.executable, "-P", script, json.dumps(settings)],
            env=environment(variables | {"PYTHONPATH": str(version.package)}),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def call(self, method: str, **arguments: object) -> Outcome:
        requests, answers = self._process.stdin, self._process.stdout
        assert requests and answers
        if self._process.poll() is not None:
            return Outcome("process has ended")

        print(json.dumps([method, arguments]), file=requests, flush=True)
        if not select.select([answers], [], [], HANG_LIMIT)[0]:
            self._process.kill()
            self._process.wait()
            return Outcome("hangs")
        answer = answers.readline()
        return Outcome(**json.loads(answer)) if answer else Outcome("process has ended")

    def close(self) -> None:
        with self._process:
            self._process.kill()

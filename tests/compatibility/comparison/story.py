"""The one story that every case runs: all programs, an event, the operator, and all programs again.

It ends with locks that are held through events. They come last, since a holder's process would
notice the first event before the program that the case chooses.

Invariant: no observation depends on how fast the host is. Before each part, the story lets every
quarantine that has already begun run out. A program then tries once, and waits only if it is
refused, so a stall shows as a refusal.
"""

import contextlib
import functools
import itertools
import json
import re
import time
from collections.abc import Callable
from typing import NamedTuple

from .cases import Case
from .deployment import REPLICAS, Deployment, Event, Files
from .holding import Holding
from .programs import Command, Outcome, Service
from .versions import Version

# In seconds. A shorter one would make the stories quicker, but lose locks on a busy host.
MAX_TTL = 3
# An uptime is rounded to seconds, and a quarantine includes an allowance for drift.
QUARANTINE_IS_OVER = MAX_TTL + 2
WAIT = QUARANTINE_IS_OVER + 2
SETTINGS = {
    "QUORUMLOCK_MAX_TTL": f"{MAX_TTL}s",
    "QUORUMLOCK_TIMEOUT": "2s",
    "QUORUMLOCK_CONNECT_TIMEOUT": "5s",
}

# A period that no story outlasts.
PERIOD = "--once-per 36500d --offset 20000d"
# The resource, the options of `run`, and those of a rival that tries while the job runs.
RUNS = [
    ("exclusive", "", ""),
    ("fenced", "--fenced", None),
    ("labelled", "--label story", None),
    ("shared", "--shared", ""),
    ("readers", "--shared", "--shared"),
    ("permits", "--permits 2", "--permits 2"),
    ("last-permit", "--permits 1", "--permits 1"),
    ("job", PERIOD, None),
    ("forgotten-job", PERIOD, None),
    ("single-job", f"{PERIOD} --at-most-once", None),
    ("forgotten-single-job", f"{PERIOD} --at-most-once", None),
]
# How many more locks a Python program takes, to see whether a warning comes with each.
FURTHER_LOCKS = 3
# A token above this does not fit a 32-bit column.
LARGE_TOKEN = 2**31
# Only a quarantine protects a holder from this, so every set-up meets it.
TOTAL_LOSS = Event("empty-restart", "all")

# Takes the time that it may wait, in seconds.
Program = Callable[[int], Outcome]


class Observation(NamedTuple):
    value: str
    # The product's messages, which are never compared.
    text: str = ""


def tell(case: Case, version: Version, files: Files) -> dict[str, Observation]:
    """Returns what each step observed. A step is missing if its result is unknown."""
    with contextlib.ExitStack() as stack:
        story = _Story(stack, case, version, Deployment(stack, case, files))
        story.tell()
        return story.observations


class _Story:
    def __init__(
        self, stack: contextlib.ExitStack, case: Case, version: Version, deployment: Deployment
    ) -> None:
        self.observations: dict[str, Observation] = {}
        self._stack = stack
        self._case = case
        self._event = Event(case["event"], case["affected"])
        self._version = version
        self._deployment = deployment

        self._command = Command(version, SETTINGS | deployment.variables())
        self._operator = Command(version, SETTINGS | deployment.variables(is_operator=True))
        self._service = self._start_service()

        self._last_token = 0
        self._lock_numbers = itertools.count()
        # The kinds of program whose wait has failed in this part. They do not wait again.
        self._impatient: set[str] = set()

    def tell(self) -> None:
        self._let_quarantines_end()
        if self._case["masters"] == "group":
            self._record("set-up: masters admit", self._operator.call("masters", "admit"))
        self._run_all_programs("before")

        self._suffer_event()
        self._let_quarantines_end()
        self._operate()

        self._let_quarantines_end()
        self._run_all_programs("after")

        self._hold_through_events()

    def _let_quarantines_end(self) -> None:
        time.sleep(QUARANTINE_IS_OVER)
        self._impatient.clear()

    def _start_service(self) -> Service:
        settings = {
            "ttl": MAX_TTL,
            "masters": self._case["masters"],
            "replicas": REPLICAS if self._case["masters"] == "group" else None,
            "redis": self._deployment.redis_py_options(),
        }
        service = Service(self._version, SETTINGS | self._deployment.variables(), settings)
        self._stack.callback(service.close)
        return service

    def _run_all_programs(self, part: str) -> None:
        for kind in dict.fromkeys([self._case["first"], "command", "python", "compat"]):
            if kind == "command":
                self._run_commands(part)
            for name, program in self._python_programs().items():
                if name.startswith(kind):
                    self._run_python(f"{part}: {name}", kind, program)

    def _run_commands(self, part: str) -> None:
        outcomes = []
        for resource, options, rival in RUNS:
            program = functools.partial(self._run, resource, options, rival)
            outcomes.append(self._attempt(f"{part}: run {resource}", "run", program))
        self._record_warnings(f"{part}: run", outcomes)

    def _run(self, resource: str, options: str, rival: str | None, wait: int) -> Outcome:
        lock = [self._deployment.name(resource), "--ttl", f"{MAX_TTL}s", "--grace", "100ms"]
        rival_options = None if rival is None else [*lock, *rival.split()]
        return self._command.run([*lock, *options.split(), *_wait_options(wait)], rival_options)

    def _python_programs(self) -> dict[str, Program]:
        def lock(wait: int) -> Outcome:
            return self._service.call("lock", name=self._deployment.name("fenced"), wait=wait)

        def compat_lock(wait: int, has_timeout: bool) -> Outcome:
            # An ACL can forbid the release, and the key that remains must not affect later locks.
            name = self._deployment.compat_name(f"compat-{next(self._lock_numbers)}")
            return self._service.call("compat_lock", name=name, wait=wait, has_timeout=has_timeout)

        return {
            "python lock": lock,
            "compat with a timeout": functools.partial(compat_lock, has_timeout=True),
            "compat without a timeout": functools.partial(compat_lock, has_timeout=False),
        }

    def _run_python(self, step: str, kind: str, program: Program) -> None:
        self._attempt(step, kind, program)

        further = [program(0) for _ in range(FURTHER_LOCKS)]
        results = dict.fromkeys(self._describe(outcome) for outcome in further)
        self.observations[f"{step}, again"] = Observation("; ".join(results), further[-1].text)
        self._record_warnings(step, further)

    def _suffer_event(self) -> None:
        service_stays = self._case["service"] == "stays"
        if not service_stays:
            self._service.close()

        began = time.monotonic()
        with self._deployment.event(self._event):
            if self._case["event"] == "absence":
                # Twice, so that the absent master's counter is still behind after one more grant.
                for step in ("absence: run fenced", "absence: run fenced, again"):
                    self._record(step, self._run("fenced", "--fenced", None, 0))
            elif not service_stays:  # A service would race with this, as it records a restart.
                self._read_announced_quarantines(began)

        if service_stays:
            # How soon it reconnects is a matter of timing, so only the end of its wait counts.
            for name, program in self._python_programs().items():
                self._record(f"recovery: {name}", self._retry(program))
        else:
            self._service = self._start_service()

    def _hold_through_events(self) -> None:
        holding = Holding(self._deployment, self._start_service(), self._service, MAX_TTL, WAIT)
        for event in dict.fromkeys([self._event, TOTAL_LOSS]):
            for step, outcome in holding.through(event).items():
                self._record(f"held through {event.kind} of {event.affected}: {step}", outcome)

    def _retry(self, program: Program) -> Outcome:
        """A client may fail on the connection that the event has closed, however long it waits."""
        outcome = program(0)
        return program(WAIT) if outcome.is_refusal else outcome

    def _read_announced_quarantines(self, event_began: float) -> None:
        """Uses `status`, which writes nothing, so that the operator has the first contact."""
        done = self._command.execute("status", self._deployment.name("exclusive"), "--json")

        # A quarantine that a slow host has let pass proves nothing.
        if done and time.monotonic() - event_began < MAX_TTL - 1:
            resources = json.loads(done.stdout or "{}").get("resources", [])
            states = [master["membership"] for each in resources for master in each["masters"]]
            value = ", ".join([f"exit {done.returncode}", *states])
            self.observations["event: status"] = Observation(value, done.stderr)

    def _operate(self) -> None:
        repair = self._operator.call("masters", "repair")
        has_succeeded = repair.result == "exit 0"

        # It has no single try, but announces its wait. The rest of an earlier one does not count.
        announced = re.findall(r"([\d.]+) ?s .*quarantine", repair.text)
        if has_succeeded and any(float(seconds) > MAX_TTL / 2 for seconds in announced):
            repair.result += ", after a quarantine"
        self._record("operator: masters repair", repair)

        # Without a repair, any master may have missed the last token, since a quorum is enough.
        if has_succeeded and len(self._deployment.masters) > 1:
            agree = self._deployment.counters_agree("fenced")
            self.observations["operator: counters"] = Observation("agree" if agree else "differ")

        for resource in ("forgotten-job", "forgotten-single-job"):
            forget = functools.partial(self._forget, resource)
            self._attempt(f"operator: forget {resource}", "forget", forget)

    def _forget(self, resource: str, wait: int) -> Outcome:
        return self._operator.call("forget", self._deployment.name(resource), *_wait_options(wait))

    def _attempt(self, step: str, kind: str, program: Program) -> Outcome:
        """Tries once, and then with a wait if the program is refused."""
        outcome = program(0)
        if outcome.is_refusal and kind not in self._impatient:
            outcome = program(WAIT)
            if outcome.is_refusal:
                self._impatient.add(kind)
            else:
                outcome.result = f"refused, then {outcome.result}"

        self._record(step, outcome)
        return outcome

    def _record(self, step: str, outcome: Outcome) -> None:
        self.observations[step] = Observation(self._describe(outcome), outcome.text)

    def _record_warnings(self, step: str, outcomes: list[Outcome]) -> None:
        granted = [outcome for outcome in outcomes if not outcome.is_refusal]
        if len(granted) > 1:
            repeated = set.intersection(*(set(outcome.warnings) for outcome in granted))
            value = "repeat" if repeated else "do not repeat"
            text = "\n".join([*repeated, granted[-1].text])
            self.observations[f"{step}, warnings"] = Observation(value, text)

    def _describe(self, outcome: Outcome) -> str:
        """Adds the order of the fencing token. Its value depends on the failed attempts."""
        if outcome.fence is None:
            return outcome.result

        if outcome.fence <= self._last_token:
            order = "goes back"
        elif self._last_token < LARGE_TOKEN <= outcome.fence:
            order = "jumps"
        else:
            order = "rises"
        self._last_token = outcome.fence
        return f"{outcome.result}, token {order}{', flagged' if outcome.fence_may_repeat else ''}"


def _wait_options(wait: int) -> list[str]:
    return ["--wait", f"{wait}s"] if wait else ["--no-wait"]

"""Compares the observations of two versions, and knows which differences are intended."""

from collections.abc import Callable, Iterable
from fnmatch import fnmatchcase
from pathlib import Path
from typing import NamedTuple

from .cases import Case, Selector
from .story import Observation

# How many runs must show a difference. A race, which either version can lose, does not last.
RUNS_TO_CONFIRM = 3

Observations = dict[str, Observation]


class Difference(NamedTuple):
    case: Case
    step: str
    old: Observation
    new: Observation

    def __str__(self) -> str:
        return f"{self.step}: {self.old.value} -> {self.new.value}"


class Intention(NamedTuple):
    selector: Selector
    pattern: str
    reason: str

    def covers(self, difference: Difference) -> bool:
        return self.selector.matches(difference.case) and fnmatchcase(str(difference), self.pattern)


class Findings(NamedTuple):
    unintended: list[Difference]
    intended: list[tuple[Difference, Intention]]
    # The differences that a later run of the same case did not show.
    unstable: list[Difference]


def read_intentions(path: Path) -> list[Intention]:
    """Each comment gives the reason for the entries below it, which are `CASES | DIFFERENCE`."""
    intentions = []
    for paragraph in path.read_text().split("\n\n"):
        lines = paragraph.strip().splitlines()
        reason = " ".join(line.lstrip("# ") for line in lines if line.startswith("#"))
        for line in lines:
            if line.startswith("#"):
                continue
            cases, separator, pattern = line.partition("|")
            try:
                if not (separator and reason):
                    raise ValueError(
                        "expected `CASES | DIFFERENCE` below a comment with the reason"
                    )
                intentions.append(Intention(Selector(cases), pattern.strip(), reason))
            except ValueError as error:
                raise ValueError(f"{path}: {line}: {error}") from None
    return intentions


def between(case: Case, old: Observations, new: Observations) -> list[Difference]:
    steps = [step for step in old if step in new and old[step].value != new[step].value]
    return [Difference(case, step, old[step], new[step]) for step in steps]


def examine(
    case: Case,
    run_both: Callable[[Case], Iterable[Observations]],
    intentions: list[Intention],
    confirmed: set[str],
) -> Findings:
    """Runs a case on both versions, and again for as long as an unintended difference remains.

    All cases share `confirmed`, so that a regression which many of them show is confirmed once.
    """
    findings = Findings([], [], [])
    for difference in between(case, *run_both(case)):
        if covering := [intention for intention in intentions if intention.covers(difference)]:
            findings.intended.append((difference, covering[0]))
        else:
            findings.unintended.append(difference)

    for _ in range(RUNS_TO_CONFIRM - 1):
        doubtful = [each for each in findings.unintended if str(each) not in confirmed]
        if not doubtful:
            break

        old, new = run_both(case)
        repeated = {str(difference) for difference in between(case, old, new)}
        for difference in doubtful:
            # A step whose result is unknown this time refutes nothing.
            is_known = difference.step in old and difference.step in new
            if is_known and str(difference) not in repeated:
                findings.unintended.remove(difference)
                findings.unstable.append(difference)

    confirmed.update(map(str, findings.unintended))
    return findings

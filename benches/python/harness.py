"""What the parts share: builds of the package, rounds that take turns, and limits."""

import importlib.util
import statistics
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from types import ModuleType
from typing import Any

OURS = "quorumlock"
TTL = 10

# The packages to measure, by title.
Builds = dict[str, ModuleType]
# Makes the lock for a name.
Locks = Callable[[str], Any]


def import_other(folder: Path) -> ModuleType:
    """Imports another build of the package beside this one."""
    name = f"quorumlock_{len(sys.modules)}"
    spec = importlib.util.spec_from_file_location(name, folder / "quorumlock/__init__.py")
    assert spec and spec.loader
    package = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(package)
    return package


class Rounds:
    """The rates of some rivals. They take turns, so that the host's load affects them alike."""

    def __init__(self, title: str, count: int, rivals: Mapping[str, Callable[[], float]]) -> None:
        order = list(rivals)
        rounds = []
        for _ in range(count + 1):
            rounds.append({rival: rivals[rival]() for rival in order})
            order.reverse()

        self._rounds = rounds[1:]  # The first one connects.
        print(f"{title}: {statistics.median(each[OURS] for each in self._rounds):.0f} cycles/s")

    def compare(self, rival: str, baseline: str) -> float:
        """Prints the median ratio and its range, and returns the former."""
        ratios = sorted(each[rival] / each[baseline] for each in self._rounds)
        median = statistics.median(ratios)
        print(f"  {rival} to {baseline}: {median:.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})")
        return median


class Report:
    """Prints measurements next to the limits at which they are regressions."""

    def __init__(self) -> None:
        self.missed: list[str] = []

    def at_least(self, what: str, value: float, limit: float) -> None:
        self._print(f"{what}: {value:.3g}, must be >= {limit}", is_met=value >= limit)

    def at_most(self, what: str, value: float, limit: float) -> None:
        self._print(f"{what}: {value:.3g}, must be <= {limit}", is_met=value <= limit)

    def _print(self, line: str, *, is_met: bool) -> None:
        print(f"  {line}" if is_met else f"  {line}  MISSED")
        if not is_met:
            self.missed.append(line)

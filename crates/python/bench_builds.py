"""Compares builds of the package within one run of a benchmark."""

import importlib.util
import statistics
import sys
from pathlib import Path
from types import ModuleType


def import_other(folder: Path) -> ModuleType:
    """Imports another build of the package beside this one."""
    name = f"quorumlock_{len(sys.modules)}"
    spec = importlib.util.spec_from_file_location(name, folder / "quorumlock/__init__.py")
    assert spec and spec.loader
    package = sys.modules[name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(package)
    return package


def compare(rounds: list[dict[str, float]], name: str, baseline: str) -> tuple[float, str]:
    """Returns the median ratio, and a text that also has the range."""
    ratios = sorted(each[name] / each[baseline] for each in rounds)
    median = statistics.median(ratios)
    return median, f"{median:.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"

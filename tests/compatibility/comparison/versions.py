"""Builds the command and the Python package of the last release, or of the working tree."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import NamedTuple

COMPATIBILITY = Path(__file__).resolve().parents[1]
ROOT = COMPATIBILITY.parents[1]


class Version(NamedTuple):
    name: str
    command: Path
    # The folder for PYTHONPATH.
    package: Path


def build_last_release() -> Version:
    return Version("last release", _build_release("binary"), _build_release("python"))


def _build_release(part: str) -> Path:
    printed = subprocess.check_output([COMPATIBILITY / "release", part], text=True)
    return Path(printed.strip())


def build_working_tree(folder: Path) -> Version:
    """Copies the result, so that edits and builds during a run do not change it."""
    # Selecting a test unifies features as ./check does, so that its dependencies are reused.
    selection = "--workspace --all-features --lib --bin quorumlock --test repository"
    subprocess.run(["cargo", "build", "--quiet", *selection.split()], cwd=ROOT, check=True)
    metadata = subprocess.check_output(
        "cargo metadata --no-deps --format-version 1".split(), cwd=ROOT
    )
    built = Path(json.loads(metadata)["target_directory"], "debug")

    package = folder / "python"
    sources = ROOT / "crates/python/python"
    shutil.copytree(sources, package, ignore=shutil.ignore_patterns("*.so"), dirs_exist_ok=True)
    shutil.copy(built / "libquorumlock_python.so", package / "quorumlock/_native.abi3.so")
    shutil.copy(built / "quorumlock", folder)
    return Version("working tree", folder / "quorumlock", package)

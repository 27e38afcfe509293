"""The package's version, which its `pyproject.toml` repeats so that uv can read it without Rust."""

import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[3]


def test_version_is_static_and_equals_that_of_cargo():
    project = tomllib.loads((ROOT / "crates/python/pyproject.toml").read_text())["project"]
    workspace = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]

    assert "dynamic" not in project
    assert project["version"] == workspace["package"]["version"]

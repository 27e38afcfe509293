"""`./check` refuses to start where it cannot work."""

import subprocess

import pytest


@pytest.mark.parametrize(
    "system",
    [
        "BASH_VERSION='3.2.57(1)-release'",
        "BASH_VERSION='4.3.48(1)-release'",
        "uname() { echo Darwin; }",
        "grep() { return 2; }",  # That of BusyBox has no -P.
    ],
)
def test_refusal_names_the_unit_tests(built, system):
    command = ["bash", "-c", f'{system}; . "$0" --parts', built.parents[1] / "check"]
    result = subprocess.run(command, capture_output=True, text=True)
    assert (result.returncode, result.stdout) == (2, "")
    assert "cargo test --lib" in result.stderr

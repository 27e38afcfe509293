#!/usr/bin/env python3
"""Runs the programs of the last release's manual and examples, unchanged, on the working tree.

It takes the manual, the examples and the tests that run them from git. That release's other tests
are left out, since they may rely on private details. Only the tests in may-fail.txt may fail.
"""

import argparse
import io
import os
import re
import shlex
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TREE = ROOT / "target/last-release"
# The report of each step of `check` whose tests may-fail.txt can name.
REPORTS = {
    "tests": TREE / "target/nextest/last-release/junit.xml",
    "python": TREE / "target/pytest.xml",
}
REASONS = ("wording", "private detail", "corrected result", "new feature", "intended break")
# What comes from the release. The product and `check` are today's, and so is conftest.py, which
# resets private state of the Python package.
RELEASED = re.compile(
    r"(?!.*/conftest\.py)((crates/\w+/)?tests|docker|docs|examples)/.*|[^/]*\.md|src/pages\.rs"
)
# The release's files of tests. Those that are not `KEPT` are emptied, so `mod` lines need no edit.
TESTS = re.compile(r"(crates/\w+/)?tests/(.*\.rs|test_\w+\.py)")
# The tests that run the manual or an example, with the modules that they need and that it quotes.
KEPT = re.compile(
    r"""
      tests/support/.*
    | tests/redlock/(main|fixture|examples|guide|interrupted|readiness|shards)\.rs
    | tests/redlock/kinds/(mod|stampede)\.rs
    | tests/postgres/(main|barriers/(mod|accounts|documents))\.rs
    | .*/(recipe|axum/main)\.rs
    | crates/cli/tests/cli/(main|support|postgres|scenario_files|studying|operating/(mod|page))\.rs
    | crates/cli/tests/cli/documents/(?!error_messages|links|numbers).*
    | crates/python/tests/test_(
        applications|django|documentation|migrating|mistakes|readiness
        |recipes|redelivery|rollout|stampede|streaming
      )\.py
    """,
    re.VERBOSE,
)
# How nextest and pytest say that they stopped early. Their reports then lack the other tests.
ABORTED = re.compile(r" +Summary \[.*\] \d+/\d+ |!!!+ |INTERNALERROR")


class File(NamedTuple):
    content: bytes
    mode: int


def git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", *arguments], cwd=ROOT)


def entries(name: str) -> list[str]:
    lines = (HERE / name).read_text().splitlines()
    return [line for line in lines if line.strip() and not line.startswith("#")]


def read_may_fail() -> dict[str, str]:
    """Maps each listed test to its reason."""
    listed = {}
    for line in entries("may-fail.txt"):
        entry = re.fullmatch(rf"(.+?) +\| +((?:{'|'.join(REASONS)}): .+)", line)
        if not entry:
            sys.exit(f"may-fail.txt: expected `TEST | REASON: why` with one of {REASONS}: {line}")
        listed[entry[1]] = entry[2]
    return listed


def unless_left_out(name: str, content: bytes) -> bytes:
    """Empties a file of tests that is not kept."""
    if not TESTS.fullmatch(name) or KEPT.fullmatch(name):
        return content
    # A test target without a harness needs a `main`.
    return b"//! Left out.\nfn main() {}\n" if name.endswith("/main.rs") else b""


def combine(release: str) -> dict[str, File]:
    """Today's product with the release's manual, examples and their tests."""
    files = {}
    names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    for name in names.decode().split("\0"):
        path = ROOT / name
        # Today's manifest may list an example that the release lacks.
        if path.is_file() and (name.startswith("examples/") or not RELEASED.fullmatch(name)):
            files[name] = File(path.read_bytes(), path.stat().st_mode)
    with tarfile.open(fileobj=io.BytesIO(git("archive", release))) as archive:
        for member in archive:
            if RELEASED.fullmatch(member.name) and (stream := archive.extractfile(member)):
                files[member.name] = File(unless_left_out(member.name, stream.read()), member.mode)
    return files


def select(files: dict[str, File], expression: str) -> None:
    """Makes `check` run the Rust tests that match, and compile none of today's unit tests."""
    profile = f"""
[profile.last-release]
default-filter = '''{expression}'''
junit.path = "junit.xml"
"""
    additions = {
        ".config/nextest.toml": profile,
        ".ci/check/steps.sh": "test_targets=(--test '*' --example service_test)\n",
    }
    for name, text in additions.items():
        files[name] = File(files[name].content + text.encode(), files[name].mode)


def write_tree(files: dict[str, File]) -> None:
    """Leaves unchanged files alone, so that Cargo does not compile them again."""
    target = TREE / "target"
    target.mkdir(parents=True, exist_ok=True)
    for installed in ("interop", "python", "servers", "tools"):
        (ROOT / "target" / installed).mkdir(exist_ok=True)
        if not (target / installed).is_symlink():
            (target / installed).symlink_to(f"../../{installed}")
    for top in set(TREE.iterdir()) - {target}:
        for path in [top, *top.rglob("*")]:
            if path.is_file() and str(path.relative_to(TREE)) not in files:
                path.unlink()
    for name, file in files.items():
        path = TREE / name
        if not path.exists() or path.read_bytes() != file.content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(file.content)
        path.chmod(file.mode)


def run_check(steps: list[str], keywords: str) -> set[str]:
    """Returns the failures that the summary of `check` names."""
    for report in REPORTS.values():
        report.unlink(missing_ok=True)
    variables = os.environ | {
        "CARGO_TARGET_DIR": str(TREE / "target"),
        "NEXTEST_PROFILE": "last-release",
        "PYTEST_ADDOPTS": shlex.join([f"--junitxml={REPORTS['python']}", "-k", keywords]),
    }
    # The tests run the examples' binaries, which Cargo leaves out once test targets are named.
    build = "cargo build --quiet --workspace --all-features --examples"
    if subprocess.run(build.split(), cwd=TREE, env=variables).returncode:
        sys.exit("the last release's examples do not compile")

    failed, aborted = {"(no summary)"}, set()
    with subprocess.Popen(
        [TREE / "check", *steps], env=variables, stdout=subprocess.PIPE, errors="replace"
    ) as check:
        for line in check.stdout or ():
            print(f"| {line}", end="", flush=True)
            if summary := re.fullmatch(r"check FAILED after \d+ s in: (.*)\n", line):
                failed = set(summary[1].split())
            elif ABORTED.match(line):
                aborted.add(f"an incomplete run: {line.strip()}")
    return failed | aborted if check.returncode else set()


def read_results(report: Path) -> dict[str, bool]:
    """Maps each test that ran to whether it passed."""
    results = {}
    for case in ElementTree.parse(report).iter("testcase") if report.exists() else ():
        name, tags = f"{case.get('classname')} {case.get('name')}", {child.tag for child in case}
        if "skipped" not in tags:
            results[name] = not tags & {"failure", "error"}
    return results


def judge(steps: list[str], failed: set[str], may_fail: dict[str, str], is_whole: bool) -> bool:
    faults = [f"check failed in {name}" for name in sorted(failed - REPORTS.keys())]
    results = {}
    for step in REPORTS.keys() & steps:
        found = read_results(REPORTS[step])
        if not found or (step in failed and all(found.values())):
            faults.append(f"the step `{step}` did not run its tests")
        results.update(found)
    failures = [name for name, has_passed in results.items() if not has_passed]
    for name in failures:
        if name in may_fail:
            print(f"failed as listed: {name} ({may_fail[name]})")
        else:
            faults.append(f"not in may-fail.txt: {name}")
    for name in filter(results.get, may_fail):
        print(f"passed, although it is listed: {name}")
    if is_whole:
        unknown = sorted(may_fail.keys() - results.keys())
        faults += [f"may-fail.txt names no test that ran: {name}" for name in unknown]
    for fault in faults:
        print(f"FAILED: {fault}")
    print(f"{len(results) - len(failures)} of {len(results)} tests of the last release passed")
    return not faults


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rust", metavar="FILTER", help="only these tests, as for nextest -E")
    parser.add_argument("--python", metavar="KEYWORDS", help="only these tests, as for pytest -k")
    options = parser.parse_args()

    parts = {"python": options.python, "tests": options.rust}
    chosen = [step for step, part in parts.items() if part is not None]
    steps, may_fail = chosen or ["doctests", *parts], read_may_fail()

    files = combine(entries("releases.txt")[-1].split()[0])
    select(files, options.rust or "all()")
    write_tree(files)

    failed = run_check(steps, options.python or "")
    return 0 if judge(steps, failed, may_fail, is_whole=not chosen) else 1


if __name__ == "__main__":
    sys.exit(main())

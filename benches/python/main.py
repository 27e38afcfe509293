"""Measures the figures for Python in docs/performance.md. Run it with `crates/python/dev bench`."""

import argparse
import sys
from pathlib import Path

import callers
import distant
import instructions
import lone
import redis
import steady
from harness import OURS, Report, import_other

import quorumlock

PARTS = {
    "lone": lone.run,
    "instructions": instructions.run,
    "callers": callers.run,
    "distant": distant.run,
    "steady": steady.run,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help=f"any of {', '.join(PARTS)}; by default all")
    parser.add_argument("--check", action="store_true", help="fail if a limit is missed")
    parser.add_argument(
        "--beside",
        action="append",
        default=[],
        type=Path,
        metavar="FOLDER",
        help="also measure the optimized build in this folder, in the first three parts",
    )
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"unknown part {unknown.pop()}")
    if not redis.utils.HIREDIS_AVAILABLE:
        sys.exit("redis-py does not use hiredis")

    builds = {OURS: quorumlock} | {str(it): import_other(it) for it in arguments.beside}
    report = Report()
    for part in arguments.parts or PARTS:
        print(f"== {part}")
        PARTS[part](builds, report)

    for missed in report.missed:
        print(f"limit missed: {missed}")
    if report.missed and arguments.check:
        sys.exit(1)


if __name__ == "__main__":
    main()

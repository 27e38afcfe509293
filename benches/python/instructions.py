"""The instructions of one uncontended cycle, on all threads of the client, counted by callgrind.

The count leaves out the kernel and the servers. The interpreter's share repeats closely. The
extension's includes periodic checks, and so grows on a busy host, where a cycle takes longer.
"""

import asyncio
import importlib
import os
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

from harness import TTL, Builds, Report

import quorumlock
import servers

WARM_UP, CYCLES = 200, 1000
NAME = "payment:4821"


class Row(NamedTuple):
    title: str
    options: dict[str, Any]
    on_postgres: bool = False
    is_async: bool = False
    # They stay loaded, so rows that have any come last.
    imports: tuple[str, ...] = ()


ROWS = [
    Row("plain", {"ttl": TTL}),
    Row("fenced", {"ttl": TTL, "fenced": True}),
    Row("PostgreSQL", {}, on_postgres=True),
    Row("PostgreSQL, fenced", {"fenced": True}, on_postgres=True),
    Row("async with", {"ttl": TTL}, is_async=True),
    Row(
        "plain, with Django and SQLAlchemy",
        {"ttl": TTL},
        imports=("django.db.backends.base.base", "sqlalchemy.orm"),
    ),
]


# ---- Under callgrind, which writes out its counts so far at each call of `getppid`


def cycle(redlock: quorumlock.Redlock, options: dict[str, Any]) -> None:
    for count in (WARM_UP, CYCLES):
        for _ in range(count):
            with redlock.lock(NAME, **options):
                pass
        os.getppid()


async def cycle_async(redlock: quorumlock.Redlock, options: dict[str, Any]) -> None:
    for count in (WARM_UP, CYCLES):
        for _ in range(count):
            async with redlock.lock(NAME, **options):
                pass
        os.getppid()


def cycle_all(redis: str, postgres: str) -> None:
    for row in ROWS:
        for module in row.imports:
            importlib.import_module(module)
        url = postgres if row.on_postgres else redis
        with quorumlock.Redlock(url, connect_timeout=60) as redlock:
            if row.is_async:
                asyncio.run(cycle_async(redlock, row.options))
            else:
                cycle(redlock, row.options)


# ---- Outside


def share_of(binary: str) -> str:
    name = Path(binary).name
    if name.startswith(("_native", "libquorumlock")):
        return "extension"
    return "interpreter" if "python" in name else "system libraries"


def read_shares(dump: Path) -> Counter[str]:
    shares = Counter[str]()
    share, lines = "", iter(dump.read_text().splitlines())
    for line in lines:
        if line.startswith("ob="):
            share = share_of(line.removeprefix("ob="))
        elif line.startswith("calls="):
            next(lines)  # The callee's cost, which has an entry of its own.
        elif line[:1].isdigit():
            shares[share] += int(line.split()[1])
    return shares


def count(package_folder: Path, output: Path) -> list[Counter[str]]:
    """Returns the instructions of each row's cycles. The dumps stay beside `output`."""
    callgrind = "valgrind --quiet --tool=callgrind --dump-before=getppid"
    plain_format = "--compress-strings=no --compress-pos=no"
    path = os.pathsep.join([str(package_folder.parent), os.environ["PYTHONPATH"]])

    with servers.redis() as redis, servers.postgres() as postgres:
        options = [*callgrind.split(), *plain_format.split(), f"--callgrind-out-file={output}"]
        subprocess.run(
            [*options, sys.executable, __file__, redis.url, postgres],
            env=os.environ | {"PYTHONPATH": path, "PYTHONHASHSEED": "0"},
            check=True,
        )

    # Every other dump has a warm-up.
    return [read_shares(Path(f"{output}.{2 * index + 2}")) for index in range(len(ROWS))]


def run(builds: Builds, _: Report) -> None:
    for build, package in builds.items():
        with tempfile.TemporaryDirectory() as folder:
            counts = count(Path(package.__path__[0]), Path(folder, "callgrind"))

        print(f"{build}, in thousands of instructions a cycle")
        for row, shares in zip(ROWS, counts, strict=True):
            parts = (f"{share} {shares[share] / CYCLES / 1000:.1f}" for share in sorted(shares))
            print(f"  {row.title}: {shares.total() / CYCLES / 1000:.1f} ({', '.join(parts)})")


if __name__ == "__main__":
    cycle_all(*sys.argv[1:])

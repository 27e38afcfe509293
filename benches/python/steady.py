"""Steady loads on PostgreSQL: the client, its rivals, and an application beside them.

The client and the application share a role, and so its connection limit. Each load has a server of
its own, and all run at once.
"""

import contextlib
import hmac
import json
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path

import psycopg
from harness import Builds, Report
from steady_loads import LOADS, Load

import servers

# How often the application connects.
SAMPLE_SECONDS = 0.5


@dataclass
class Result:
    # Each job's error, if any.
    outcomes: list[str | None] = field(default_factory=list)
    # The application's attempts to connect, and how many of them the server refused.
    connects: int = 0
    refusals: int = 0


def advisory_key(name: str) -> int:
    """The first block of HKDF-SHA256 without a salt, as in src/postgres/key.rs."""
    secret = hmac.digest(bytes(32), name.encode(), "sha256")
    block = hmac.digest(secret, b"SQLx (Rust) Postgres advisory lock\x01", "sha256")
    return int.from_bytes(block[:8], "little", signed=True)


def start_rival(url: str, name: str, admin: psycopg.Connection) -> None:
    """Returns once a session holds or awaits the lock. It takes turns until the server stops."""
    session = psycopg.connect(url, autocommit=True)
    locks = f"pg_locks WHERE locktype = 'advisory' AND pid = {session.info.backend_pid}"
    turn = f"PERFORM pg_advisory_xact_lock({advisory_key(name)}), pg_sleep(1)"

    def take_turns() -> None:
        with contextlib.closing(session), contextlib.suppress(psycopg.OperationalError):
            session.execute(f"DO $$ BEGIN LOOP {turn}; COMMIT; END LOOP; END $$".encode())

    threading.Thread(target=take_turns).start()
    servers.wait_until(lambda: admin.execute(f"SELECT 1 FROM {locks}".encode()).fetchall())


def run_client(load: Load, url: str) -> Result:
    command = [sys.executable, str(Path(__file__).with_name("steady_client.py")), load.name, url]
    result = Result()
    with (
        tempfile.TemporaryFile("w+") as output,
        tempfile.TemporaryFile("w+") as log,
        # Linux may share the CPU by session. In one, the clients would delay each other.
        subprocess.Popen(command, stdout=output, stderr=log, start_new_session=True) as client,
    ):
        while client.poll() is None:
            result.connects += 1
            try:
                psycopg.connect(url).close()
            except psycopg.OperationalError:
                result.refusals += 1
            time.sleep(SAMPLE_SECONDS)

        output.seek(0)
        log.seek(0)
        if client.returncode != 0:
            raise ChildProcessError(f"the client of {load.name!r} failed:\n{log.read()}")
        result.outcomes = json.load(output)
    return result


def measure(load: Load) -> Result:
    with servers.postgres() as url, psycopg.connect(url, autocommit=True) as admin:
        admin.execute("CREATE USER app CONNECTION LIMIT 20")
        for rivals in load.rivals:
            for index in list(range(rivals.names)) * rivals.sessions:
                start_rival(url, f"{rivals.prefix}:{index}", admin)

        return run_client(load, url.replace("user=postgres", "user=app"))


def run(_: Builds, report: Report) -> None:
    with ThreadPoolExecutor(len(LOADS)) as pool:
        results = list(pool.map(measure, LOADS))

    for load, result in zip(LOADS, results, strict=True):
        errors = [error for error in result.outcomes if error]
        print(
            f"{load.name}: {len(errors)} of {len(result.outcomes)} jobs failed, and"
            f" {result.refusals} of the application's {result.connects} connections"
        )
        if errors:
            print(f"  for example: {errors[0]}")

        # Even an overload must not stop the client.
        report.at_least(f"{load.name}, jobs served", result.outcomes.count(None), 1)
        if not load.is_overload:
            report.at_most(f"{load.name}, failures", len(errors) + result.refusals, 0)

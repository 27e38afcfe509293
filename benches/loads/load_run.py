"""Runs one load on a PostgreSQL server: the client, its rivals, and an application beside them.

The client locks in the database `locks`, as the role `app`. The application has the same role and
another database, so the two share a connection limit and can be counted separately.
"""

import contextlib
import hmac
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import psycopg
from load_list import Load

# How often the application connects, and the client's sessions are counted.
SAMPLE_SECONDS = 0.5


@dataclass
class Result:
    served: int = 0
    failures: list[str] = field(default_factory=list)
    longest_wait: float = 0
    peak_connections: int = 0
    logins: int = 0
    # The application's attempts to connect, and how many of them the server refused.
    connects: int = 0
    refusals: int = 0


def advisory_key(name: str) -> int:
    """The first block of HKDF-SHA256 without a salt, as in src/postgres/key.rs."""
    secret = hmac.digest(bytes(32), name.encode(), "sha256")
    block = hmac.digest(secret, b"SQLx (Rust) Postgres advisory lock\x01", "sha256")
    return int.from_bytes(block[:8], "little", signed=True)


class Server:
    """A server that runs one load at a time."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.admin = psycopg.connect(url, autocommit=True)
        self.admin.execute("CREATE USER app")
        self.admin.execute("CREATE DATABASE locks")
        self.rival_logins = 0

    def run(self, load: Load) -> Result:
        self.admin.execute(f"ALTER USER app CONNECTION LIMIT {load.role_limit:d}".encode())
        logins_before = self.logins()

        with self.rivals(load):
            result = self.run_client(load)

        result.logins = self.logins() - logins_before
        return result

    def run_client(self, load: Load) -> Result:
        url = self.url.replace("/postgres?user=postgres", "/locks?user=app")
        command = [sys.executable, str(Path(__file__).with_name("load_client.py")), load.name, url]
        result = Result()
        with (
            tempfile.TemporaryFile("w+") as report,
            tempfile.TemporaryFile("w+") as log,
            # Linux may share the CPU by session. In one, the clients would delay each other.
            subprocess.Popen(command, stdout=report, stderr=log, start_new_session=True) as client,
        ):
            while client.poll() is None:
                self.sample(result)
                time.sleep(SAMPLE_SECONDS)

            report.seek(0)
            log.seek(0)
            if client.returncode != 0:
                raise ChildProcessError(f"the client of {load.name!r} failed:\n{log.read()}")
            figures = json.load(report)
        return replace(result, **figures)

    def sample(self, result: Result) -> None:
        sessions = self.count("pg_stat_activity WHERE datname = 'locks' AND usename = 'app'")
        result.peak_connections = max(result.peak_connections, sessions)

        result.connects += 1
        try:
            psycopg.connect(self.url, user="app").close()
        except psycopg.OperationalError:
            result.refusals += 1

    @contextlib.contextmanager
    def rivals(self, load: Load) -> Iterator[None]:
        """Starts the other programs' sessions. Afterwards, ends every session of the database."""
        scripts = []
        for rivals in load.rivals:
            for index in range(rivals.names):
                key = advisory_key(f"{rivals.prefix}:{index}")
                turn = f"PERFORM pg_advisory_xact_lock({key}), pg_sleep({rivals.turn})"
                scripts += [f"DO $$ BEGIN LOOP {turn}; COMMIT; END LOOP; END $$"] * rivals.sessions

        if load.partitions:
            keys = [advisory_key(f"partition:{index}") for index in range(load.partitions)]
            take = f"SELECT pg_advisory_xact_lock(key) FROM unnest(ARRAY{keys}) key"
            # A second leader queues behind the first, ahead of the client.
            terms = [86_400] if load.takeover is None else [load.takeover, 86_400]
            scripts += [f"{take}; SELECT pg_sleep({term})" for term in terms]

        threads = []
        try:
            for script in scripts:
                threads.append(self.start_rival(script))
            yield
        finally:
            while self.count("pg_stat_activity WHERE datname = 'locks'"):
                self.admin.execute(
                    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'locks'"
                )
                time.sleep(0.05)
            for thread in threads:
                thread.join()

    def start_rival(self, script: str) -> threading.Thread:
        """Returns once the script holds or awaits its lock."""
        session = psycopg.connect(self.url, dbname="locks", autocommit=True)
        self.rival_logins += 1
        locks = f"pg_locks WHERE locktype = 'advisory' AND pid = {session.info.backend_pid}"

        def run() -> None:
            with session, contextlib.suppress(psycopg.errors.AdminShutdown):
                session.execute(script.encode())

        thread = threading.Thread(target=run)
        thread.start()
        while not self.count(locks):
            if not thread.is_alive():
                raise ChildProcessError(f"a rival ended: {script}")
            time.sleep(0.01)
        return thread

    def logins(self) -> int:
        """The client's logins so far. The server counts them from version 14 on."""
        query = "SELECT sessions FROM pg_stat_database WHERE datname = 'locks'"
        return int(self.admin.execute(query).fetchall()[0][0]) - self.rival_logins

    def count(self, rows: str) -> int:
        return int(self.admin.execute(f"SELECT count(*) FROM {rows}".encode()).fetchall()[0][0])

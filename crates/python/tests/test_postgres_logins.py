"""Passwords and tokens that rotate on PostgreSQL, and the samples of a wrong one."""

import asyncio
import json
import threading
import time
from pathlib import Path

import psycopg
import pytest
import sqlalchemy
from psycopg import sql

import servers
from quorumlock import ConfigurationError, NoQuorum, Redlock, Unavailable

PATIENT = {"connect_timeout": 20}


class Role:
    """A role that needs a password. Its name is also that of its database."""

    def __init__(self, admin, name):
        self._admin, self.name = admin, name
        self._serial = 0
        for kind, options in [("ROLE", "LOGIN"), ("DATABASE", "")]:
            admin.execute(f"CREATE {kind} {name} {options}")
        self.rotate()

    def url(self, password="", database=None):
        database = self.name if database is None else database
        login = f"{self.name}:{password}" if password else self.name
        return f"postgres://{login}@/{database}?host={self._admin.info.host}"

    def rotate(self):
        self._serial += 1
        self.password = f"secret-{self._serial}"
        alter = sql.SQL("ALTER ROLE {} PASSWORD {}")
        self._admin.execute(alter.format(sql.Identifier(self.name), self.password))


@pytest.fixture(scope="module")
def admin():
    with servers.postgres() as url, psycopg.connect(url, autocommit=True) as admin:
        rules = Path(admin.execute("SHOW hba_file").fetchone()[0])
        rules.write_text("local all postgres trust\nlocal all all scram-sha-256\n")
        admin.execute("SELECT pg_reload_conf()")

        def asks_for_a_password():
            with pytest.raises(psycopg.OperationalError) as raised:
                psycopg.connect(url, user="nobody")
            return "password" in str(raised.value)

        servers.wait_until(asks_for_a_password)
        yield admin


@pytest.fixture
def role(admin, key):
    return Role(admin, f"app_{key}")


def lock_across_rotations(redlock, rotate):
    """Each lock is still held when the next is requested, which therefore has to log in."""
    locks = [redlock.lock("first", wait=60).acquire()]
    for number in range(3):
        rotate()
        locks.append(redlock.lock(f"after:{number}", wait=60).acquire())

    assert all(held.is_held for held in locks)
    for held in locks:
        held.release()


@pytest.mark.parametrize("form", ["token", "one", "pair"])
def test_new_locks_get_the_providers_new_token(role, form):
    def provider():
        forms = {"token": role.password, "one": (role.password,)}
        return forms.get(form, (role.name, role.password))

    url = role.url().replace(f"{role.name}@", "other@") if form == "pair" else role.url()
    with Redlock(url, credentials=provider, **PATIENT) as redlock:
        lock_across_rotations(redlock, role.rotate)


@pytest.mark.parametrize("database", [None, ""], ids=["named_database", "default_database"])
def test_new_locks_get_the_masters_files_new_password(role, tmp_path, database):
    file = tmp_path / "masters"

    def rotate():
        role.rotate()
        file.write_text(role.url(role.password, database))

    rotate()
    with Redlock(masters_file=file, **PATIENT) as redlock:
        lock_across_rotations(redlock, rotate)


def test_provider_replaces_the_masters_files_password(role, tmp_path):
    file = tmp_path / "masters"
    file.write_text(role.url(role.password))
    with Redlock(masters_file=file, credentials=lambda: role.password, **PATIENT) as redlock:
        lock_across_rotations(redlock, role.rotate)


def test_providers_error_reaches_the_waiter_and_spares_the_holder(role):
    token = role.password

    def provider():
        if token != role.password:
            raise PermissionError(f"cannot renew {token}")
        return token

    with Redlock(role.url(), credentials=provider, **PATIENT) as redlock:
        with redlock.lock("held") as held:
            role.rotate()
            with pytest.raises(NoQuorum, match=r"PermissionError: cannot renew \*\*\*") as raised:
                redlock.lock("new", wait=0).acquire()
            held.check()

    assert "secret" not in repr((raised.value, raised.value.masters))


def test_waits_outlast_a_provider_that_is_late_at_each_rotation(role):
    stale = []

    def provider():
        return stale.pop() if stale else role.password

    def rotate():
        stale.append(role.password)
        role.rotate()

    with Redlock(role.url(), credentials=provider, **PATIENT) as redlock:
        lock_across_rotations(redlock, rotate)


@pytest.mark.parametrize("wait", [0, 0.5])
def test_provider_that_hangs_is_named(role, wait):
    repaired = threading.Event()
    with Redlock(role.url(), credentials=repaired.wait, connect_timeout=1) as redlock:
        with pytest.raises(NoQuorum, match="the provider has not answered"):
            redlock.lock("k", wait=wait).acquire()
    repaired.set()


def test_slow_first_call_does_not_shorten_the_wait(admin, key):
    delays = [3.5]

    def provider():
        time.sleep(delays.pop() if delays else 0)
        return "unused"

    url = f"postgres://postgres@/postgres?host={admin.info.host}"
    with Redlock(url, credentials=provider, connect_timeout=3) as redlock:
        with redlock.lock(key, wait=3) as held:
            assert held.is_held


def test_client_recovers_from_a_wrong_first_token(role):
    token = "wrong"
    with Redlock(role.url(), credentials=lambda: token, **PATIENT) as redlock:
        with pytest.raises(NoQuorum, match="authentication failed"):
            redlock.lock("k").acquire()
        token = role.password
        with redlock.lock("k", wait=60) as held:
            assert held.is_held


def test_provider_needs_a_database_in_the_url(role):
    with Redlock(role.url(database=""), credentials=lambda: role.password) as redlock:
        with pytest.raises(ConfigurationError, match="put the database in the URL"):
            redlock.lock("k").acquire()


def test_url_of_sqlalchemy_and_its_str_get_a_remedy_that_works(role):
    url = sqlalchemy.make_url(role.url(role.password)).set(drivername="postgresql+psycopg")
    remedy = r"render_as_string\(hide_password=False\)"

    for masters in (url, [url], url.set(port=5432)):
        with pytest.raises(TypeError, match=f"not SQLAlchemy's URL.*{remedy}") as raised:
            Redlock(masters)
        assert role.password not in str(raised.value)

    with Redlock(str(url), **PATIENT) as redlock:
        for acquire in (redlock.lock("k").acquire, lambda: asyncio.run(redlock.forget_async("k"))):
            with pytest.raises(NoQuorum, match=rf"the password is `\*\*\*`.*{remedy}"):
                acquire()

    with Redlock(url.render_as_string(hide_password=False), **PATIENT) as redlock:
        redlock.lock("k").acquire().release()


def test_mask_is_blamed_only_if_the_server_has_refused_it(admin, role):
    def refusal(url, **options):
        with Redlock(url, **PATIENT, **options) as redlock, pytest.raises(Unavailable) as raised:
            redlock.lock("k", wait=0).acquire()
        return str(raised.value)

    assert "SQLAlchemy" not in refusal(role.url("wrong"))
    assert "SQLAlchemy" not in refusal(role.url("wrong:***"))
    assert "SQLAlchemy" not in refusal(role.url("***"), credentials=lambda: "wrong")

    admin.execute(f"ALTER ROLE {role.name} PASSWORD '***'")
    with Redlock(role.url("***"), **PATIENT) as holder, holder.lock("k"):
        assert "SQLAlchemy" not in refusal(role.url("***"))


COUNT_REFUSALS = """
    import contextlib, json, prometheus_client
    quorumlock.metrics.use_prometheus()

    for _ in range(3):
        with contextlib.suppress(quorumlock.NoQuorum):
            redlock.lock(key).acquire()
    redlock.close()

    families = prometheus_client.REGISTRY.collect()
    print(json.dumps([sample[:3] for family in families for sample in family.samples]))
"""


@pytest.mark.parametrize("backend", ["redis", "postgres"])
def test_wrong_password_is_counted_from_the_first_attempt(program, role, fleet, backend):
    url = role.url("wrong")
    if backend == "redis":
        url = fleet.urls[0].replace("//", "//nobody:wrong@")
    samples = json.loads(program(COUNT_REFUSALS, [url]).communicate()[0])

    def total(name, **wanted):
        matches = (s for s in samples if s[0] == name and wanted.items() <= s[1].items())
        return sum(value for *_, value in matches)

    assert total("quorumlock_acquisitions_total", outcome="unreachable") == 3
    assert total("quorumlock_acquire_seconds_count") == 3
    assert total("quorumlock_votes_total", vote="failed") >= 3
    assert total("quorumlock_faults_total", fault="auth") >= 3
    if backend == "postgres":  # Redis counts these as it reconnects in the background.
        assert total("quorumlock_master_faults_total", kind="connect") >= 3

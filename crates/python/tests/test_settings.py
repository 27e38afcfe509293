import contextlib
import time

import psycopg
import pytest
import redis

import servers
from quorumlock import ConfigurationError, NoQuorum, Redlock, compat


def test_variables_apply_unless_an_argument_is_given(fleet, key, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_MASTERS", f'"{",".join(fleet.urls)}"\r')
    monkeypatch.setenv("QUORUMLOCK_PREFIX", "app:")
    monkeypatch.setenv("QUORUMLOCK_MAX_TTL", "2min")
    monkeypatch.setenv("QUORUMLOCK_RESTARTS", "'OFF'")
    monkeypatch.setenv("QUORUMLOCK_TIMEOUT", "")
    with Redlock() as redlock, redlock.lock(key, ttl=120):
        assert fleet.count(f"app:{key}") >= 2
    with Redlock(prefix="") as redlock, redlock.lock(key):
        assert fleet.count(key) >= 2


def test_next_max_ttl_limits_the_ttl(fleet, key, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_NEXT_MAX_TTL", "10s")
    with Redlock(fleet.urls) as redlock, redlock.lock(key) as held:
        assert held.remaining < 10


@pytest.mark.parametrize(
    ("variable", "value", "cause"),
    [
        ("MASTERS", "", "exactly one"),
        ("MASTERS", "redis://a.invalid,,", "empty"),
        ("MASTERS_FILE", "masters.txt", "exactly one"),
        ("PREFIX", "app:\r", "carriage return"),
        ("MAX_TTL", "60", "no unit"),
        ("CONNECT_TIMEOUT", "soon", "not a duration"),
        ("RESTARTS", "on", "strict"),
        ("TLS_CA", "missing.pem", "No such file"),
        ("TLS_KEY", "-----BEGIN secret", "not its contents"),
    ],
)
def test_bad_variable_is_named(fleet, monkeypatch, variable, value, cause):
    monkeypatch.setenv("QUORUMLOCK_MASTERS", fleet.urls[0])
    monkeypatch.setenv(f"QUORUMLOCK_{variable}", value)
    with pytest.raises(ConfigurationError, match=cause) as raised:
        Redlock()
    assert f"QUORUMLOCK_{variable}" in str(raised.value)


def test_connection_limit_bounds_the_locks_held_at_once(database, key, monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_CONNECTION_LIMIT", "1")
    with Redlock(database) as redlock, redlock.lock(key):
        with pytest.raises(NoQuorum, match="connection_limit of 1"):
            redlock.lock(f"{key}:2", wait=0).acquire()
    redlock = Redlock(database, connection_limit=2)
    with redlock, redlock.lock(key), redlock.lock(f"{key}:2", wait=0):
        with pytest.raises(NoQuorum, match="connection_limit of 2"):
            redlock.lock(f"{key}:3", wait=0).acquire()
    for limit, error in [(0, ValueError), (2**64, ValueError), (True, TypeError), ("2", TypeError)]:
        with pytest.raises(error, match="connection_limit"):
            Redlock(database, connection_limit=limit)


def test_connection_limit_concerns_only_postgres(fleet, database, key, monkeypatch):
    for value, cause in [("many", "whole number"), ("0", "between 1 and")]:
        monkeypatch.setenv("QUORUMLOCK_CONNECTION_LIMIT", value)
        with pytest.raises(ConfigurationError, match=f"QUORUMLOCK_CONNECTION_LIMIT.*{cause}"):
            Redlock(database)
    monkeypatch.setenv("QUORUMLOCK_CONNECTION_LIMIT", "1")
    with Redlock(fleet.urls) as redlock, redlock.lock(key), redlock.lock(f"{key}:2"):
        pass
    with pytest.raises(ConfigurationError, match="only to PostgreSQL"):
        Redlock(fleet.urls, connection_limit=1)


def test_idle_connections_outlast_a_burst(database, key):
    count = "SELECT count(*) FROM pg_stat_activity WHERE pid = ANY(%s)"
    holders = "SELECT array_agg(pid) FROM pg_locks WHERE locktype = 'advisory'"
    redlock = Redlock(database, idle_connections=10)

    with redlock, psycopg.connect(database, autocommit=True) as db:
        with contextlib.ExitStack() as burst:
            for number in range(12):
                burst.enter_context(redlock.lock(f"{key}:{number}"))
            sessions = db.execute(holders).fetchone()

        servers.wait_until(lambda: db.execute(count, sessions).fetchone() <= (10,))
        time.sleep(1.5)  # Any surplus is closed within a second.
        assert db.execute(count, sessions).fetchone() == (10,)


def test_bad_idle_connections_are_refused(fleet, database):
    for count, error in [(-1, ValueError), (True, TypeError), ("2", TypeError)]:
        with pytest.raises(error, match="idle_connections"):
            Redlock(database, idle_connections=count)
    with pytest.raises(ConfigurationError, match="idle_connections applies only to PostgreSQL"):
        Redlock(fleet.urls, idle_connections=0)


def test_bad_list_is_refused(fleet, database):
    url = fleet.urls[0]
    for masters in ([], [url, ""], [url, " # b"], [url, database], [database, url], url + "?db=2"):
        with pytest.raises(ConfigurationError):
            Redlock(masters)
    for masters in (7, [url, None], fleet.clients):
        with pytest.raises(TypeError, match="URL"):
            Redlock(masters)
    with pytest.raises(ConfigurationError, match="only to Redis"):
        Redlock(database, max_ttl=10)
    with pytest.raises(ConfigurationError, match="same server"):
        Redlock([url, url]).lock("k").acquire()
    with pytest.warns(UserWarning, match="comma|separator"):
        Redlock(url + ",")


def test_password_is_read_again_from_the_file_and_never_shown(tmp_path):
    file = tmp_path / "masters"
    with servers.redis("--requirepass", "first-secret") as master:
        url = master.url.replace("//", "//:first-secret@")
        file.write_text(url)
        with Redlock(masters_file=file) as redlock, redis.Redis.from_url(url) as admin:
            redlock.lock("before").acquire().release()
            file.write_text(url.replace("first", "second"))
            admin.config_set("requirepass", "second-secret")
            admin.client_kill_filter(_type="normal")
            redlock.lock("after").acquire().release()
        with Redlock(url) as stale, pytest.raises(NoQuorum, match="authentication") as raised:
            stale.lock("k").acquire()
    assert "secret" not in repr((raised.value, raised.value.masters))


def test_tls_with_a_client_certificate(certificate):
    cert, private = certificate
    files = ["--tls-cert-file", cert, "--tls-key-file", private, "--tls-ca-cert-file", cert]
    with servers.redis(*files, tls=True) as master:
        url = master.url.replace("redis:", "rediss:")
        client = redis.Redis.from_url(
            url, ssl_ca_certs=cert, ssl_certfile=cert, ssl_keyfile=private
        )
        with Redlock(url, tls_ca=cert, tls_cert=cert, tls_key=private) as redlock:
            with redlock.lock("k"):
                assert compat.Lock(client, "k").locked()
        with redis.Redis.from_url(
            url, ssl_cert_reqs="none", ssl_certfile=cert, ssl_keyfile=private
        ) as lenient:
            with compat.Lock(lenient, "k", timeout=30) as lock:
                assert lock.owned()
        with Redlock(url) as untrusting, pytest.raises(NoQuorum, match="certificate") as raised:
            untrusting.lock("k").acquire()
        fingerprint = str(raised.value).partition("presented tls_fingerprint=")[2][:64]
        pinned = f"{url}?tls_fingerprint={fingerprint}"
        with Redlock(pinned, tls_cert=cert, tls_key=private) as redlock, redlock.lock("k"):
            assert compat.Lock(client, "k").locked()
        client.close()
        with pytest.raises(ConfigurationError, match="both"):
            Redlock(url, tls_cert=cert)
        with pytest.warns(UserWarning, match="plaintext"):
            Redlock(master.url, tls_ca=cert)

"""Locks and `doctor` behind a proxy that runs a whole script on the shard of its first key.

Locks are taken at once, so that the client has calls to merge. A rival tries them one by one.
"""

import asyncio
import contextlib
import json
import subprocess

import pytest
import redis

import quorumlock
import servers
from router import Router, Session

NAMES = [f"k{number}" for number in range(40)]
TAGGED = "{locks}:"
# How the proxy answers INFO, and any ACL rule of its shards. `-@dangerous` forbids INFO.
PROXIES = [f"{info}{rule}" for info in ["own", "envoy", "error"] for rule in ["", " -@dangerous"]]
PROXIES.append("old-envoy -@dangerous")
each_info = pytest.mark.parametrize("info", PROXIES)


@contextlib.contextmanager
def proxy(info, count=3):
    answers, *rules = info.split()
    with (
        servers.masters(count, declared=False) as shards,
        Router([s.port for s in shards], answers) as router,
    ):
        for shard in shards:
            with redis.Redis(port=shard.port) as direct:
                direct.execute_command("ACL SETUSER default", *rules)
        yield router


def url_of(router):
    return f"redis://127.0.0.1:{router.port}"


def client_of(router, **options):
    return quorumlock.Redlock(url_of(router), timeout=20, **options)


@pytest.fixture
def router(info):
    with proxy(info) as router:
        yield router


@pytest.fixture
def ours(router):
    with client_of(router) as client:
        yield client


@pytest.fixture
def rival(router):
    with client_of(router) as client:
        yield client


def at_once(calls):
    async def gather():
        return await asyncio.gather(*calls)

    return asyncio.run(gather())


@contextlib.contextmanager
def holding(client, names=NAMES, **options):
    held = at_once(client.lock(name, wait=0, **options).acquire_async() for name in names)
    yield held
    at_once(lock.release_async() for lock in held)


def granted(client, names=NAMES):
    """The names that `client` can lock."""
    found = []
    for name in names:
        with contextlib.suppress(quorumlock.LockHeld), client.lock(name, wait=0):
            found.append(name)
    return found


def warnings_in(caplog):
    return [message for message in caplog.messages if "may be a proxy" in message]


@each_info
@pytest.mark.parametrize("option", ["fenced", "shared"])
def test_held_locks_keep_a_writer_out(ours, rival, option, caplog):
    with holding(ours, **{option: True}):
        assert granted(rival) == []
    assert granted(rival) == NAMES
    assert warnings_in(caplog) == []


@each_info
def test_extensions_reach_their_keys(ours, router):
    with holding(ours) as held, redis.Redis(port=router.port, protocol=2) as direct:
        at_once(lock.extend_async(60) for lock in held)
        assert all(direct.ttl(name) > 30 for name in NAMES)


@each_info
def test_released_locks_are_taken_again_with_higher_tokens(ours, rival):
    with holding(ours, fenced=True) as held:
        tokens = [lock.fence for lock in held]

    for name, token in zip(NAMES, tokens, strict=True):
        with rival.lock(name, fenced=True, wait=0) as lock:
            assert lock.fence > token


@each_info
def test_periodic_jobs_run_once(ours, rival):
    century = 100 * 365 * 86400
    runs = []
    all_running = asyncio.Barrier(len(NAMES))

    async def job(name):
        async with ours.lock(name, once_per=century, wait=0):
            runs.append(name)
            await all_running.wait()

    at_once(map(job, NAMES))

    assert sorted(runs) == sorted(NAMES)
    assert granted(rival) == NAMES
    for name in NAMES:
        with pytest.raises(quorumlock.AlreadyDone), rival.lock(name, once_per=century, wait=0):
            pass


@each_info
def test_a_set_on_several_shards_is_refused(ours, rival, router):
    refused = []
    for name in NAMES:
        try:
            with ours.lock([f"first:{name}", name], wait=0):
                assert granted(rival, [name]) == []
        except quorumlock.ConfigurationError as error:
            assert name in str(error) and TAGGED in str(error)
            refused.append(name)
    assert 0 < len(refused) < len(NAMES)

    # A rival's key on the name's own shard does not pass for ours, and nothing stays behind.
    names = [f"first:{refused[0]}", refused[0]]
    with rival.lock(names[1]), pytest.raises(quorumlock.ConfigurationError):
        ours.lock(names, wait=20).acquire()
    with rival.lock(names[0], wait=20):
        pass


@each_info
@pytest.mark.parametrize(("shards", "prefix"), [(3, TAGGED), (1, "")])
def test_sets_on_one_shard_work_and_warn_once_without_a_tag(info, shards, prefix, caplog):
    with (
        proxy(info, shards) as router,
        client_of(router, prefix=prefix) as ours,
        client_of(router, prefix=prefix) as rival,
        holding(ours, [[f"first:{name}", name] for name in NAMES]),
    ):
        assert granted(rival) == []

    assert [TAGGED in warning for warning in warnings_in(caplog)] == ([] if prefix else [True])


def test_a_thousand_sets_at_once_are_not_taken_for_spread():
    sets = [[f"from:{number}", f"to:{number}"] for number in range(1000)]
    with proxy("own", 1) as router, client_of(router) as ours, holding(ours, sets, ttl=60) as held:
        assert all(lock.is_held for lock in held)


@pytest.mark.parametrize("product", [b"dragonfly", b"upstash"])
def test_a_server_without_a_run_id_is_known_by_its_version(product, monkeypatch, caplog):
    info = b"# Server\r\nredis_version:7.4.0\r\n%s_version:1\r\nredis_mode:standalone\r\n"
    monkeypatch.setattr("router.OWN_INFO", info % product)
    with proxy("own", 1) as router, client_of(router) as ours, holding(ours, [["a", "b"]]):
        pass
    assert warnings_in(caplog) == []


def examine(command, router, *options):
    """Returns the exit status of `doctor` and its findings on shards. It must leave no key."""
    words = [command, "doctor", "--json", "--masters", url_of(router), "--timeout", "20s", *options]
    result = subprocess.run(words, capture_output=True, check=False)
    for port in router.shards:
        with redis.Redis(port=port) as shard:
            assert list(shard.scan_iter("*doctor*")) == []

    findings = json.loads(result.stdout)["findings"]
    return result.returncode, [finding for finding in findings if finding["check"] == "shards"]


@pytest.mark.parametrize("info", [*PROXIES, "all"])
def test_doctor_finds_shards_unless_the_prefix_has_a_tag(command, router):
    status, [finding] = examine(command, router)
    assert (status, finding["level"]) == (1, "danger")
    assert TAGGED in finding["mend"]

    assert examine(command, router, "--prefix", TAGGED) == (0, [])


@each_info
def test_doctor_accepts_a_proxy_with_one_shard(command, info):
    with proxy(info, 1) as router:
        assert examine(command, router) == (0, [])


def evict(shard):
    shard.delete(*shard.keys("*doctor*")[::2])


@pytest.mark.parametrize(
    "before_script",
    [
        pytest.param(lambda _: None, id="nothing"),
        pytest.param(evict, id="lost keys"),
        pytest.param(lambda shard: shard.config_set("maxmemory", 1), id="full"),
        pytest.param(lambda shard: shard.execute_command("ACL SETUSER default -eval"), id="error"),
    ],
)
def test_doctor_does_not_take_one_server_for_shards(command, before_script, monkeypatch):
    answer = Session.answer
    scripts = []

    def intercept(session, raw, words):
        if words[0] == b"EVAL" and int(words[2]) > 10:
            scripts.append(words)
            with redis.Redis(port=session.server.shards[0]) as shard:
                before_script(shard)
        return answer(session, raw, words)

    monkeypatch.setattr(Session, "answer", intercept)
    with proxy("own", 1) as router:
        assert examine(command, router)[1] == []
    assert len(scripts) == 1

"""The shipped scripts on real servers, started as the shipped StatefulSet says."""

import contextlib

import pytest
import redis

from clients import JUMPED, Client, Effects, master_list, observe
from stateful_set import NAMES, StatefulSet
from waiting import until

# Each would break a shell command, a URL or the server's configuration that took it for more
# than text.
PASSWORDS = {
    "quorumlock": "-n $(exit) \\c",
    "operator": "' \" on nopass",
    "repair": " *a@b/c?d#e%41,f\\n é ",
    "billing": "`exit`",
}


@pytest.fixture
def passwords():
    # As in a file, which ends with a line break.
    return PASSWORDS | {"repair": PASSWORDS["repair"] + "\n"}


@pytest.fixture
def masters(runtime, manifests, passwords):
    with contextlib.closing(StatefulSet(runtime, manifests, passwords)) as masters:
        yield masters


@pytest.fixture
def deploy(runtime, manifests, masters):
    """Deploys with a maximum TTL, and returns a client."""

    def deploy(max_ttl, admits=True, **settings):
        manifests.set_max_ttl(max_ttl)
        masters.deploy()
        if admits:
            admit(masters)
        return Client(runtime, urls_of("quorumlock"), max_ttl, **settings)

    return deploy


def admit(masters):
    admission = masters.pods["locks-0"].sidecar.execute("quorumlock", "masters", "admit")
    assert admission.returncode == 0, admission.stderr


def urls_of(user):
    return master_list(user, PASSWORDS[user])


def info(pod):
    with redis.Redis(pod.address, username="operator", password=PASSWORDS["operator"]) as server:
        return server.info()


def wait_for_log(container, text):
    until(lambda: text in container.log(), f"the log has {text!r}")


def wait_for_attempts(pod):
    """Waits for two further attempts of the sidecar, each of which ends with a `sleep`."""
    pauses = set()

    def has_tried_again():
        pauses.update(pod.sidecar.process.children_named("sleep"))
        return len(pauses) >= 3

    until(has_tried_again, "the sidecar has tried again")


def assert_stays_unready_quietly(pod):
    log = pod.sidecar.log()
    wait_for_attempts(pod)
    assert pod.sidecar.log() == log
    assert not pod.is_ready()


def test_a_rollout_disturbs_no_client(runtime, manifests, masters, deploy):
    manifests.add_service("billing")
    client = deploy("4s")
    billing = Client(runtime, urls_of("billing"), "4s", prefix="billing:")
    assert [client.token("first"), billing.token("first")] == [1, 1]

    with observe(client) as effects:
        for name in reversed(NAMES):
            masters.replace(name)
            # The next pod's hook would hide a probe that passes too early.
            assert client.memberships() == ["member"] * 3

    assert effects == Effects()
    assert billing.token("first") == 2
    assert billing.job("due") == "ran"


def test_masters_that_nobody_admits_vote_after_a_roll_call(masters, deploy):
    client = deploy("4s", admits=False)
    first = int(client.try_lock("first").stdout)
    assert first > JUMPED
    assert client.job("due") == "refused"

    masters.replace("locks-2")
    assert client.memberships() == ["member"] * 3
    assert client.token("first") > first


def test_without_the_readiness_a_rollout_refuses_requests(manifests, masters, deploy):
    manifests.remove_readiness()
    client = deploy("1h")
    assert client.token("first") == 1

    for name in reversed(NAMES):
        masters.replace(name)

    refusal = client.try_lock("free")
    assert refusal.returncode == 69
    assert "quarantine" in refusal.stderr


def test_without_the_readiness_tokens_jump_and_jobs_are_refused(manifests, masters, deploy):
    manifests.remove_readiness()
    client = deploy("4s")

    with observe(client) as effects:
        for name in reversed(NAMES):
            masters.replace(name)

    assert (effects.tokens, effects.due_job) == ("jumped", "refused")


@pytest.mark.wide
def test_a_new_deployment_waits_for_its_last_master(manifests, masters, deploy):
    manifests.set_max_ttl("2s")
    first, second = masters.start("locks-0"), masters.start("locks-1")

    wait_for_log(first.sidecar, "waiting for locks-2.locks")
    assert_stays_unready_quietly(first)
    assert "failed to lookup address" in first.sidecar.log().splitlines()[-1]
    assert "unwatched" not in first.sidecar.log()

    # By now a repair would have admitted these two, as masters that have lost their data.
    until(lambda: info(second)["uptime_in_seconds"] > 4, "a quarantine would be over")
    assert deploy("2s").token("first") == 1


@pytest.mark.wide
def test_a_new_deployment_waits_if_only_the_repair_misses_a_master(manifests, masters, deploy):
    # As when two DNS caches disagree: the sidecar's check reaches all three, but its repair cannot.
    manifests.override('quorumlock() { [ "$1" = status ] || command quorumlock "$@"; }')
    manifests.set_max_ttl("2s")
    first, second = masters.start("locks-0"), masters.start("locks-1")

    wait_for_log(second.server, "Ready to accept")
    until(lambda: info(second)["uptime_in_seconds"] > 4, "a quarantine would be over")
    wait_for_log(first.sidecar, "the repair failed")
    wait_for_attempts(first)
    assert not first.is_ready()

    client = deploy("2s")
    assert (client.token("first"), client.job("due")) == (1, "ran")


@pytest.mark.wide
def test_a_wrong_maximum_ttl_is_logged_once(manifests, masters, deploy):
    assert deploy("1h").token("first") == 1

    manifests.set_max_ttl("2s")
    masters.pods["locks-2"].kill()
    pod = masters.start("locks-2")

    wait_for_log(pod.sidecar, "maximum TTL")
    assert_stays_unready_quietly(pod)
    assert "maximum TTL" in pod.sidecar.execute("quorumlock", "doctor").stdout

    # Its hook must not hold up the correction.
    masters.stop("locks-2")


@pytest.mark.wide
def test_a_restarted_container_needs_another_repair(masters, deploy):
    assert deploy("1h").token("first") == 1
    pod = masters.pods["locks-0"]
    earlier = pod.sidecar.log()

    pod.server.process.kill()
    assert not pod.is_ready()

    pod.server.start()
    until(lambda: pod.server.log().count("Ready to accept") == 2, "the server has started")
    assert not pod.is_ready()

    # The sidecar obeys TERM although its repair would wait for an hour.
    until(lambda: "repairing" in pod.sidecar.log().removeprefix(earlier), "the repair has begun")
    masters.stop("locks-0")


@pytest.mark.wide
def test_strict_clients_are_admitted_by_a_person(masters, deploy):
    client = deploy("1h", admits=False, restarts="strict")
    assert client.try_lock("first").returncode == 69

    admit(masters)
    assert client.token("first") == 1


def test_a_server_starts_only_with_the_passwords_of_the_secret(masters, passwords):
    pod = masters.start("locks-0")
    wait_for_log(pod.server, "Ready to accept")
    for user in ["quorumlock", "operator", "repair"]:
        with redis.Redis(pod.address, username=user, password="change-me", retry=None) as server:
            with pytest.raises(redis.AuthenticationError):
                server.time()

    passwords["operator"] = "\n"
    pod = masters.start("locks-1")
    until(pod.server.process.has_ended, "the server has refused to start")
    assert "no password under the key 'operator'" in pod.server.log()

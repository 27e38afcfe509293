"""Rollouts, drains and crashes on real kubelets, with the commands of docs/kubernetes.md."""

import json
import time

import pytest

from clients import JUMPED, Client, Effects, master_list, observe
from cluster import ZONES
from manifests import PLACEHOLDER, VERSION
from stateful_set import NAMES
from waiting import until

pytestmark = pytest.mark.wide

# A holder must find a new pod within this time. It may first spend a client's timeout, 3 s, on
# the old address, which does not answer.
MAX_TTL = "10s"


@pytest.fixture
def install(manifests, locks):
    """Installs, and returns a client that has taken a lock."""

    def install(max_ttl=MAX_TTL, of_sidecars=None):
        manifests.set_image()
        manifests.set_max_ttl(of_sidecars or max_ttl)
        locks.apply_and_wait()
        locks.admit(max_ttl)

        client = locks.connect(max_ttl)
        assert client.token("first") == 1
        return client

    return install


def evict_and_wait(locks, name):
    uid = locks.uids()[name]
    assert locks.evict(name).returncode == 0
    locks.wait_for_successor(name, uid)


def correct_max_ttl(manifests, locks, name):
    """The manual's remedy for the pod whose log names another maximum TTL."""
    locks.wait_for_log(name, "maximum TTL")
    assert "the repair failed" in locks.follow_manual("kubectl logs", {"locks-2": name})
    assert "maximum TTL" in locks.follow_manual("doctor", {"locks-2": name}, check=False)
    locks.follow_manual("--max-ttl", {"locks-2": name, "2m": MAX_TTL})

    manifests.set_max_ttl(MAX_TTL)
    locks.apply_and_wait()


def test_an_upgrade_from_the_release_disturbs_no_client(manifests, locks):
    settings = [f"QUORUMLOCK_MAX_TTL={MAX_TTL}"]
    overlay = manifests.write_overlay(
        images=[{"name": PLACEHOLDER, "newName": "quorumlock", "newTag": VERSION}],
        configMapGenerator=[{"name": "locks-settings", "behavior": "merge", "literals": settings}],
    )
    manifests.use_release()
    locks.apply(overlay)
    locks.wait_until_ready()
    before = locks.uids()

    locks.admit(MAX_TTL)
    with observe(locks.connect(MAX_TTL)) as effects:
        manifests.use_working_tree()
        locks.apply(overlay)
        locks.wait_for_rollout()

    assert effects == Effects()
    assert locks.uids().items().isdisjoint(before.items())
    assert all("DB loaded" in locks.log(name, "server") for name in NAMES)


def test_without_the_readiness_a_rollout_disturbs_clients(manifests, locks, install):
    manifests.remove_readiness()

    with observe(install("60s")) as effects:
        locks.roll_out()

    assert effects.refusals
    assert (effects.tokens, effects.due_job) == ("jumped", "refused")


def test_draining_every_node_disturbs_no_client(manifests, locks, install):
    # Nearly every cluster has a DaemonSet, at which a plain drain stops.
    labels = {"app": "agent"}
    template = {"metadata": {"labels": labels}, "spec": manifests.other_pod("sleep", "infinity")}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    locks.kubectl.create("DaemonSet", "agent", apiVersion="apps/v1", spec=spec)

    client = install()
    plain = ["drain", "node-1", "--delete-emptydir-data", "--dry-run=client"]
    assert "DaemonSet" in locks.kubectl.attempt(*plain).stderr

    with observe(client) as effects:
        for name in NAMES:
            # Each drain begins before the last evicted pod is Ready.
            node = locks.nodes()[name]
            locks.follow_manual("drain", {"NODE": node})
            locks.kubectl("uncordon", node)
        locks.wait_until_ready()

    assert effects == Effects()


def test_the_budget_refuses_an_eviction_during_a_quarantine(locks, install):
    install("1h")
    evict_and_wait(locks, "locks-0")

    locks.wait_for_log("locks-0", "all masters answer")
    assert "disruption budget" in locks.evict("locks-1").stderr


def test_the_hook_delays_a_rollout_during_a_drain_or_another_rollout(locks, install):
    with observe(install()) as effects:
        second = locks.uids()["locks-1"]
        evict_and_wait(locks, "locks-0")
        locks.follow_manual("rollout restart")

        locks.wait_for_successor("locks-1", second)
        locks.roll_out()

    assert effects == Effects()


def test_masters_on_dead_nodes_are_replaced_in_turn(cluster, locks, install):
    locks.add_volumes(3)

    with observe(install()) as effects:
        for name in NAMES:
            node = locks.nodes()[name]
            cluster.crash(node)
            until(lambda: not locks.allows_eviction(), "the budget shows the dead node")
            assert locks.follow_manual("get pods").count("2/2") == 3

            locks.follow_manual("delete pvc data-", {"locks-1": name})
            locks.wait_until_ready()
            assert "Creating AOF base file" in locks.log(name, "server")

            cluster.start_node(node)
            locks.use_nodes(*ZONES)

    assert effects == Effects()


def test_masters_that_restart_at_once_recover_by_themselves(cluster, locks, install):
    client = install("30s")
    assert client.job("finished") == "ran"

    nodes = locks.nodes().values()
    for node in nodes:
        cluster.crash(node)
    crashed_at = time.monotonic()
    for node in nodes:
        cluster.start_node(node)

    until(lambda: locks.count_ready() == 0, "the kubelets report the restart")
    assert client.try_lock("free").returncode == 69

    locks.wait_until_ready()
    assert time.monotonic() - crashed_at > 30, "the quarantine was cut short"
    assert client.memberships() == ["member"] * 3
    assert client.token("first") > JUMPED
    assert [client.job("finished"), client.job("due")] == ["skipped", "refused"]


def test_a_wrong_maximum_ttl_stops_the_rollout_until_it_is_corrected(manifests, locks, install):
    client = install()
    before = locks.uids()

    with observe(client) as effects:
        manifests.set_max_ttl("2s")
        locks.apply()
        correct_max_ttl(manifests, locks, "locks-2")

    assert effects == Effects()
    assert [name for name, uid in locks.uids().items() if uid != before[name]] == ["locks-2"]


def test_a_maximum_ttl_that_was_wrong_from_the_start_is_corrected(manifests, locks, install):
    manifests.set_grace_period(5)

    with observe(install(of_sidecars="2s")) as effects:
        evict_and_wait(locks, "locks-0")
        correct_max_ttl(manifests, locks, "locks-0")

    assert effects == Effects()


def test_passwords_change_in_three_rollouts(locks, install):
    old_client = install()
    new_client = Client(locks, master_list("quorumlock", "new"), MAX_TTL)
    old = {user: locks.secret("locks-passwords", user) for user in ["quorumlock", "repair"]}

    for lines, client in [("{}\nnew", old_client), ("new\n{}", old_client), ("new", new_client)]:
        patch = {"stringData": {user: lines.format(password) for user, password in old.items()}}
        locks.kubectl("patch", "secret", "locks-passwords", f"--patch={json.dumps(patch)}")
        with observe(client) as effects:
            locks.roll_out()
        assert effects == Effects()

    assert old_client.try_lock("free").returncode != 0

"""docker/kubernetes on a real control plane, installed with the commands of docs/kubernetes.md."""

import contextlib
import json
import time

import pytest

from clients import JUMPED, Client, Effects, master_list, observe
from cluster import Cluster
from control_plane import ControlPlane
from stateful_set import NAMES
from waiting import PATIENCE, until

pytestmark = pytest.mark.wide

MAX_TTL = "6s"


@pytest.fixture(scope="session")
def control_plane(tmp_path_factory):
    with contextlib.closing(ControlPlane(tmp_path_factory.mktemp("control-plane"))) as plane:
        plane.start()
        yield plane


@pytest.fixture
def cluster(control_plane, runtime, manifests):
    with contextlib.closing(Cluster(control_plane, runtime, manifests)) as cluster:
        yield cluster


@pytest.fixture
def install(runtime, manifests, cluster):
    """Installs on a cluster with a spare node, and returns a client that has taken a lock."""

    def install(max_ttl=MAX_TTL, of_sidecars=None):
        cluster.add_nodes(4)
        manifests.set_max_ttl(of_sidecars or max_ttl)
        cluster.follow_manual("create secret generic locks-passwords")
        cluster.follow_manual("apply -k")
        cluster.wait_until_ready()

        client = connect(runtime, cluster, max_ttl)
        assert client.token("first") == 1
        return client

    return install


def connect(runtime, cluster, max_ttl):
    cluster.follow_manual("--from-file=masters")
    return Client(runtime, cluster.secret("locks", "masters"), max_ttl)


def wait_for_log(cluster, name, text):
    def is_logged():
        pod = cluster.kubelet.pods.get(name)
        return pod and text in pod.sidecar.log()

    until(is_logged, f"{name} has logged {text!r}")


def roll_out(cluster):
    pods = list(cluster.kubelet.pods.values())
    cluster.restart()
    cluster.wait_for_rollout()
    assert all(cluster.kubelet.pods[pod.name] is not pod for pod in pods)


def correct_max_ttl(manifests, cluster, name):
    """The manual's remedy for the pod whose log names another maximum TTL."""
    wait_for_log(cluster, name, "maximum TTL")
    sidecar = cluster.kubelet.pods[name].sidecar
    repair = sidecar.execute("quorumlock", "masters", "repair", "--max-ttl", MAX_TTL)
    assert repair.returncode == 0, repair.stderr

    manifests.set_max_ttl(MAX_TTL)
    cluster.follow_manual("apply -k")
    cluster.wait_until_ready()


def test_a_first_deployment_waits_for_a_third_node(runtime, cluster):
    cluster.add_nodes(2)
    cluster.follow_manual("create secret generic locks-passwords")
    cluster.kubectl("apply", "-k", cluster.root / "docker/kubernetes")

    def unplaced():
        def is_unplaced(pod):
            conditions = pod["status"].get("conditions", [])
            return any("anti-affinity" in each.get("message", "") for each in conditions)

        return [name for name, pod in cluster.pods().items() if is_unplaced(pod)]

    until(lambda: len(cluster.kubelet.pods) == 2, "two pods run")
    [missing] = set(NAMES) - set(cluster.kubelet.pods)
    until(lambda: unplaced() == [missing], "the third finds no node")
    for name in list(cluster.kubelet.pods):
        wait_for_log(cluster, name, f"waiting for {missing}.locks")
        assert not cluster.kubelet.pods[name].is_ready()

    cluster.add_nodes(1)
    cluster.wait_for_rollout()
    client = connect(runtime, cluster, "60s")
    assert client.try_lock("first").stdout == "1\n"
    assert client.job("due") == "ran"


def test_a_rollout_disturbs_no_client(cluster, install):
    with observe(install()) as effects:
        roll_out(cluster)

    assert effects == Effects()


def test_without_the_readiness_a_rollout_does(manifests, cluster, install):
    manifests.remove_readiness()
    client = install("30s")

    with observe(client) as effects:
        roll_out(cluster)

    assert effects.refusals
    assert (effects.tokens, effects.due_job) == ("jumped", "refused")


def test_draining_every_node_disturbs_no_client(cluster, install):
    with observe(install()) as effects:
        for name in NAMES:
            # Each drain begins before the last evicted pod is Ready.
            node = cluster.node_of(name)
            cluster.kubectl("drain", node, "--delete-emptydir-data", f"--timeout={PATIENCE}s")
            cluster.kubectl("uncordon", node)
        cluster.wait_until_ready()

    assert effects == Effects()


def test_the_budget_refuses_an_eviction_during_a_quarantine(cluster, install):
    install("1h")
    evicted = cluster.kubelet.pods["locks-0"]
    assert cluster.evict("locks-0").returncode == 0

    cluster.wait_for_successor(evicted)
    wait_for_log(cluster, "locks-0", "all masters answer")
    assert "disruption budget" in cluster.evict("locks-1").stderr


def test_the_hook_delays_a_rollout_during_a_drain_or_another_rollout(cluster, install):
    client = install()
    pods = cluster.kubelet.pods

    with observe(client) as effects:
        evicted, second = pods["locks-0"], pods["locks-1"]
        assert cluster.evict("locks-0").returncode == 0
        cluster.wait_for_successor(evicted)
        cluster.restart()

        cluster.wait_for_successor(second)
        roll_out(cluster)

    assert effects == Effects()


def test_masters_that_are_gone_are_replaced_in_turn(cluster, install):
    with observe(install()) as effects:
        for name in NAMES:
            lost = cluster.kubelet.pods[name]
            cluster.kubelet.lose_node(cluster.node_of(name))
            until(lost.server.process.has_ended, f"{name} is dead")
            cluster.add_nodes(1)

            cluster.follow_manual("delete pvc", pod=name)
            successor = cluster.wait_for_successor(lost)
            cluster.wait_until_ready()
            assert "DB loaded" not in successor.server.log()

    assert effects == Effects()


def test_masters_that_restart_at_once_recover_by_themselves(cluster, install):
    client = install("30s")
    assert client.job("finished") == "ran"

    pods = list(cluster.kubelet.pods.values())
    for pod in pods:
        pod.kill()
    killed_at = time.monotonic()
    cluster.kubectl("delete", "pods", "--all", "--force")
    for pod in pods:
        cluster.wait_for_successor(pod)
    assert client.try_lock("free").returncode == 69

    cluster.wait_until_ready()
    assert time.monotonic() - killed_at > 30, "the quarantine was cut short"
    assert client.token("first") > JUMPED
    assert [client.job("finished"), client.job("due")] == ["skipped", "refused"]


def test_a_wrong_maximum_ttl_stops_the_rollout_until_it_is_corrected(manifests, cluster, install):
    client = install()
    others = [cluster.kubelet.pods[name] for name in ["locks-0", "locks-1"]]

    with observe(client) as effects:
        manifests.set_max_ttl("2s")
        cluster.kubectl("apply", "-k", cluster.root / "docker/kubernetes")
        correct_max_ttl(manifests, cluster, "locks-2")

    assert effects == Effects()
    assert all(cluster.kubelet.pods[pod.name] is pod for pod in others)


def test_a_maximum_ttl_that_was_wrong_from_the_start_is_corrected(manifests, cluster, install):
    manifests.set_grace_period(5)
    client = install(of_sidecars="2s")

    with observe(client) as effects:
        evicted = cluster.kubelet.pods["locks-0"]
        assert cluster.evict("locks-0").returncode == 0
        cluster.wait_for_successor(evicted)
        correct_max_ttl(manifests, cluster, "locks-0")

    assert effects == Effects()


def test_passwords_change_in_three_rollouts(runtime, cluster, install):
    old_client = install()
    new_client = Client(runtime, master_list("quorumlock", "new"), MAX_TTL)
    old = {user: cluster.secret("locks-passwords", user) for user in ["quorumlock", "repair"]}

    for lines, client in [("{}\nnew", old_client), ("new\n{}", old_client), ("new", new_client)]:
        patch = {"stringData": {user: lines.format(password) for user, password in old.items()}}
        cluster.kubectl("patch", "secret", "locks-passwords", f"--patch={json.dumps(patch)}")
        with observe(client) as effects:
            roll_out(cluster)
        assert effects == Effects()

    assert old_client.try_lock("free").returncode != 0

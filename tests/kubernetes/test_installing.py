"""Installing and removing on real kubelets, with the commands of docs/kubernetes.md."""

import time

import pytest

from clients import Client, Effects, master_list, observe
from cluster import ZONES
from kubectl import Kubectl
from stateful_set import NAMES
from waiting import until

pytestmark = pytest.mark.wide

# As shipped.
MAX_TTL = "60s"


def assert_new(client):
    assert (client.try_lock("first").stdout, client.job("due")) == ("1\n", "ran")


def replace_stuck_pods(locks):
    assert locks.count_ready() == 0
    locks.follow_manual("kubectl delete pod -l")
    locks.wait_until_ready()
    locks.admit(MAX_TTL)
    assert_new(locks.connect(MAX_TTL))


@pytest.mark.parametrize("namespace", ["cached"])
def test_a_late_third_pod_and_a_rollout_behind_two_dns_caches(manifests, locks):
    locks.use_nodes("node-1", "node-2")
    manifests.set_image()
    locks.apply()

    until(lambda: len(locks.nodes()) == 2, "two pods have a node")
    locks.wait_for_event("anti-affinity")
    early = list(locks.nodes())
    [late] = set(NAMES) - set(early)
    for name in early:
        locks.wait_for_log(name, "Ready to accept", "server")

    # After the maximum TTL, a repair that misses the third master would admit the others at once.
    time.sleep(70)
    assert all(f"waiting for {late}.locks" in locks.log(name) for name in early)
    assert locks.count_ready() == 0

    locks.use_nodes(*ZONES)
    locks.wait_for_rollout()
    locks.admit(MAX_TTL)
    client = locks.connect(MAX_TTL)
    assert_new(client)

    with observe(client) as effects:
        locks.roll_out()
    assert effects == Effects()


def test_the_pods_prefer_different_zones(manifests, locks):
    # Zone c is nearly full, so the scheduler would otherwise choose the second node of zone a.
    offered = locks.kubectl.get("node", "node-4")["status"]["allocatable"]
    kibibytes = int(offered["memory"].removesuffix("Ki"))
    requests = {"cpu": f"{int(offered['cpu']) * 800}m", "memory": f"{kibibytes * 8 // 10}Ki"}
    neighbour = manifests.other_pod("sleep", "infinity", resources={"requests": requests})
    locks.kubectl.create("Pod", "neighbour", spec=neighbour | {"nodeName": "node-4"})

    manifests.set_image()
    locks.apply_and_wait()
    assert sorted(ZONES[node] for node in locks.nodes().values()) == ["a", "b", "c"]


def test_clients_need_a_login_and_the_prefix(cluster, manifests, locks):
    manifests.set_image()
    locks.apply_and_wait()
    urls = master_list("quorumlock", locks.secret("locks-passwords", "quorumlock"))

    locks.follow_manual("masters admit")
    assert_new(Client(locks, urls, MAX_TTL, restarts="strict"))

    anonymous = ",".join(f"redis://{name}.locks" for name in NAMES)
    assert "NOAUTH" in Client(locks, anonymous, MAX_TTL).try_lock("first").stderr
    assert "NOPERM" in Client(locks, urls, MAX_TTL, prefix="").try_lock("first").stderr

    # From a pod in another namespace.
    qualified = urls.replace(".locks", f".locks.{locks.namespace}.svc")
    command = [
        "quorumlock",
        "run",
        "first",
        "--fenced",
        "--prefix=locks:",
        f"--masters={qualified}",
    ]
    spec = manifests.other_pod(*command, "--", "printenv", "QUORUMLOCK_FENCE")
    elsewhere = Kubectl(cluster, "default")
    elsewhere.create("Pod", "client", spec=spec | {"restartPolicy": "Never"})
    until(lambda: "Completed" in elsewhere("get", "pods"), "the client has finished")
    assert "2" in elsewhere("logs", "client").splitlines()
    elsewhere("delete", "pod", "client")


def test_one_node_from_installation_to_removal(manifests, locks):
    locks.use_nodes("node-1")
    manifests.set_grace_period(20)
    locks.follow_manual("kubernetes-one-node")
    locks.admit(MAX_TTL)
    assert_new(locks.connect(MAX_TTL))

    locks.follow_manual("delete -k")
    kinds = "pods,pvc,secrets,services,statefulsets,pdb"
    assert locks.kubectl.get(kinds)["items"] == []


def test_the_overlay_for_one_node_replaces_a_stuck_installation(locks):
    locks.use_nodes("node-1")
    locks.apply()
    locks.wait_for_event("anti-affinity")

    # Deleting only the pods would keep the pull policy that the tag `latest` has implied.
    locks.follow_manual("delete -k")
    locks.add_volumes(1)
    locks.create_passwords()
    locks.follow_manual("kubernetes-one-node")
    locks.admit(MAX_TTL)
    assert_new(locks.connect(MAX_TTL))


def test_a_wrong_image_is_corrected(manifests, locks):
    manifests.set_image("misspelt")
    locks.apply()
    locks.wait_for_event("ErrImagePull")

    manifests.set_image()
    locks.apply()
    replace_stuck_pods(locks)


def test_a_missing_password_is_corrected(manifests, locks):
    locks.kubectl("patch", "secret", "locks-passwords", '--patch={"data": {"repair": null}}')
    manifests.set_image()
    locks.apply()
    for name in NAMES:
        locks.wait_for_log(name, "no password under the key 'repair'", "server")

    locks.kubectl("patch", "secret", "locks-passwords", '--patch={"stringData": {"repair": "new"}}')
    replace_stuck_pods(locks)

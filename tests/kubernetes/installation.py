"""One test's namespace on the cluster, and the commands of docs/kubernetes.md."""

import base64
import re
import subprocess

from clients import Client
from cluster import ZONES
from kubectl import Kubectl
from manifests import PAGE
from waiting import PATIENCE, until

# A rollout waits for three pods in turn.
ROLLOUT_PATIENCE = 3 * PATIENCE


class Installation:
    def __init__(self, cluster, namespace, manifests):
        self.namespace = namespace
        self.kubectl = Kubectl(cluster, namespace)
        self._cluster = cluster
        self._root = manifests.root

        # The API server then refuses a pod with any privilege.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.kubectl.create("Namespace", namespace, metadata={"labels": labels})
        self.add_volumes(3)
        self.use_nodes(*ZONES)

    def close(self):
        print(self.kubectl("get", "pods,pvc,pdb,events", "--output=wide"))
        for name in self.pods():
            print(f"== {name}\n{self.log(name)}")

        for name in ZONES:
            self._cluster.start_node(name)

        # The hooks would wait for the whole grace period.
        self.kubectl("delete", "statefulsets,daemonsets", "--all", "--cascade=orphan")
        self.kubectl("delete", "pods", "--all", "--now")

    def add_volumes(self, count):
        """Adds folders that any node can mount, as it could a network disk."""
        any_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        for _ in range(count):
            folder = self._cluster.new_folder()
            spec = {
                "storageClassName": "folders",
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteOnce"],
                "local": {"path": str(folder)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [any_node]}},
            }
            self.kubectl.create("PersistentVolume", folder.name, spec=spec)

    def use_nodes(self, *names):
        """Waits until these nodes take new pods, and no others do."""
        until(lambda: len(self.kubectl.get("nodes")["items"]) == len(ZONES), "all nodes exist")
        self.kubectl("uncordon", *names)
        if others := set(ZONES) - set(names):
            self.kubectl("cordon", *others)

        def untainted():
            nodes = self.kubectl.get("nodes")["items"]
            return {node["metadata"]["name"] for node in nodes if not node["spec"].get("taints")}

        until(lambda: untainted() == set(names), f"only {names} take pods")

    def follow_manual(self, words, replacing=None, check=True):
        """Runs the page's block or inline command that has these words, and returns its output."""
        blocks = re.findall(r"^```sh\n(.*?)^```", PAGE, re.MULTILINE | re.DOTALL)
        inline = re.findall(r"`(kubectl .*?)`", PAGE)
        [script] = {script for script in blocks + inline if words in script}
        for example, value in (replacing or {}).items():
            script = script.replace(example, value)

        shell = [*self._cluster.enter(self.namespace), "env", f"--chdir={self._root}", "sh", "-ec"]
        options = {"stdout": subprocess.PIPE, "text": True, "timeout": ROLLOUT_PATIENCE}
        return subprocess.run([*shell, script], check=check, **options).stdout

    def create_passwords(self):
        self.follow_manual("create secret generic locks-passwords")

    def apply(self, folder="docker/kubernetes"):
        """Does not wait for the pods."""
        self.kubectl("apply", "-k", self._root / folder)

    def apply_and_wait(self):
        self.follow_manual("apply -k docker/kubernetes\n")
        self.wait_until_ready()

    def admit(self, max_ttl):
        """Says that the masters are new. The clients' maximum TTL may not be the sidecars'."""
        self.follow_manual("masters admit", {"masters admit": f"masters admit --max-ttl {max_ttl}"})

    def connect(self, max_ttl):
        self.follow_manual("--from-file=masters")
        return Client(self, self.secret("locks", "masters"), max_ttl)

    def client_command(self, variables):
        return [*self._cluster.enter(self.namespace, **variables), "quorumlock"]

    def secret(self, name, key):
        return base64.b64decode(self.kubectl.get("secret", name)["data"][key]).decode()

    def pods(self):
        pods = self.kubectl.get("pods", "--selector=app=locks")["items"]
        return {pod["metadata"]["name"]: pod for pod in pods}

    def uids(self):
        return {name: pod["metadata"]["uid"] for name, pod in self.pods().items()}

    def nodes(self):
        """The node of each pod that has one."""
        specs = {name: pod["spec"] for name, pod in self.pods().items()}
        return {name: spec["nodeName"] for name, spec in specs.items() if "nodeName" in spec}

    def log(self, name, container="repair"):
        """Empty until the container has started."""
        return self.kubectl.attempt("logs", name, "-c", container).stdout

    def count_ready(self):
        def is_ready(pod):
            conditions = pod["status"].get("conditions", [])
            ready = any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
            return ready and "deletionTimestamp" not in pod["metadata"]

        return sum(map(is_ready, self.pods().values()))

    def allows_eviction(self):
        *_, allowed, _age = self.follow_manual("get pdb").split()
        return int(allowed) > 0

    def evict(self, name):
        """Asks once, and returns kubectl's result."""
        path = f"/api/v1/namespaces/{self.namespace}/pods/{name}/eviction"
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return self.kubectl.attempt("create", f"--raw={path}", "-f-", body=body)

    def wait_for_log(self, name, text, container="repair"):
        until(lambda: text in self.log(name, container), f"{name} has logged {text!r}")

    def wait_for_event(self, text):
        until(lambda: text in self.kubectl("get", "events"), f"an event says {text!r}")

    def wait_for_rollout(self):
        self.kubectl("rollout", "status", "statefulset/locks", f"--timeout={ROLLOUT_PATIENCE}s")

    def wait_for_successor(self, name, uid):
        until(lambda: self.uids().get(name, uid) != uid, f"{name} is replaced")

    def wait_until_ready(self):
        """Waits until all pods are Ready, and the disruption budget shows it."""
        until(lambda: self.count_ready() == 3, "all pods are Ready")
        until(self.allows_eviction, "the budget allows an eviction")

    def roll_out(self):
        before = self.uids()
        self.follow_manual("rollout restart")
        self.wait_for_rollout()
        assert self.uids().items().isdisjoint(before.items())

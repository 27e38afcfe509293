"""One test's namespace and nodes on the control plane, and the commands of docs/kubernetes.md."""

import base64
import re
import subprocess
import uuid

from kubelet import Kubelet
from manifests import ROOT
from waiting import PATIENCE, until


class Cluster:
    def __init__(self, control_plane, runtime, manifests):
        namespace = f"test-{uuid.uuid4().hex[:8]}"
        self.kubectl = control_plane.kubectl(namespace)
        self.root = manifests.root

        # The API server then refuses a pod with any privilege.
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.kubectl.create("Namespace", namespace, metadata={"labels": labels})

        for number in range(6):
            spec = {
                "capacity": {"storage": "1Gi"},
                "accessModes": ["ReadWriteOnce"],
                "csi": {"driver": "stand-in.invalid", "volumeHandle": f"{namespace}-{number}"},
            }
            self.kubectl.create("PersistentVolume", f"{namespace}-{number}", spec=spec)

        self.kubelet = Kubelet(runtime, self.kubectl, namespace)

    def close(self):
        print(self.kubectl("get", "pods,pvc,pdb,events"))
        try:
            self.kubelet.close()
        finally:
            self.kubectl("delete", "nodes", "--all")

    def add_nodes(self, count):
        for _ in range(count):
            name = f"node-{uuid.uuid4().hex[:8]}"
            metadata = {"labels": {"kubernetes.io/hostname": name}}
            status = {"capacity": {"cpu": "2", "memory": "4Gi", "pods": "10"}}
            self.kubectl.create("Node", name, metadata=metadata, status=status)

    def follow_manual(self, words, pod="locks-1"):
        """Runs the shell block that has these words, for another pod than its example if asked."""
        page = (ROOT / "docs/kubernetes.md").read_text()
        blocks = re.findall(r"^```sh\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
        [block] = [block for block in blocks if words in block]

        command = ["sh", "-ec", block.replace("locks-1", pod)]
        environment = self.kubectl.environment
        subprocess.run(command, cwd=self.root, env=environment, check=True, timeout=PATIENCE)

    def secret(self, name, key):
        return base64.b64decode(self.kubectl.get("secret", name)["data"][key]).decode()

    def pods(self):
        return {pod["metadata"]["name"]: pod for pod in self.kubectl.get("pods")["items"]}

    def node_of(self, name):
        return self.pods()[name]["spec"]["nodeName"]

    def restart(self):
        self.kubectl("rollout", "restart", "statefulset/locks")

    def wait_for_rollout(self):
        self.kubectl("rollout", "status", "statefulset/locks", f"--timeout={PATIENCE}s")

    def wait_for_successor(self, pod):
        """Waits until the stand-in has started another pod of that name, and returns it."""
        until(lambda: self.kubelet.pods[pod.name] is not pod, f"{pod.name} is replaced")
        return self.kubelet.pods[pod.name]

    def wait_until_ready(self):
        """Waits until all pods are Ready, and the disruption budget shows it."""

        def is_ready(pod):
            conditions = pod["status"].get("conditions", [])
            ready = any((each["type"], each["status"]) == ("Ready", "True") for each in conditions)
            return ready and "deletionTimestamp" not in pod["metadata"]

        def allows_eviction():
            return self.kubectl.get("pdb", "locks")["status"]["disruptionsAllowed"] > 0

        until(lambda: sum(map(is_ready, self.pods().values())) == 3, "all pods are Ready")
        until(allows_eviction, "the budget allows an eviction")

    def evict(self, name):
        """Asks once, and returns kubectl's result."""
        namespace = self.pods()[name]["metadata"]["namespace"]
        path = f"/api/v1/namespaces/{namespace}/pods/{name}/eviction"
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return self.kubectl.attempt("create", f"--raw={path}", "-f-", body=body)

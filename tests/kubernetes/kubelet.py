"""Stands in for the kubelets of all nodes, in one namespace.

It runs each pod that the scheduler has placed, reports its readiness, and stops it when it is
deleted. It also publishes the names in the EndpointSlices, as cluster DNS would, but without a
cache. A persistent volume is a folder that belongs to its claim.
"""

import base64
import collections
import json
import threading
from concurrent.futures import ThreadPoolExecutor

from pod import Pod


class Kubelet:
    def __init__(self, runtime, kubectl, namespace):
        # The latest pod of each name.
        self.pods = {}
        self._runtime = runtime
        self._kubectl = kubectl
        self._path = f"/api/v1/namespaces/{namespace}/pods"
        self._volumes = collections.defaultdict(runtime.new_folder)
        self._objects = {}
        self._started = []
        self._lost_nodes = set()
        self._is_closed = threading.Event()

        slices = f"/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"
        self._watches = [kubectl.watch(self._path), kubectl.watch(slices)]
        self._pool = ThreadPoolExecutor(32)
        self._tasks = []
        for follow, watch in zip([self._run_pods, self._publish], self._watches, strict=True):
            self._tasks.append(self._pool.submit(follow, map(json.loads, watch.stdout)))

    def lose_node(self, name):
        """Its pod dies, and nothing confirms that pod's deletion any more."""
        self._kubectl("cordon", name)
        self._lost_nodes.add(name)

    def close(self):
        self._is_closed.set()
        for watch in self._watches:
            watch.kill()
        for pod in self._started:
            pod.kill()
        self._pool.shutdown()

        for watch in self._watches:
            watch.communicate()
        for pod in self._started:
            pod.print_logs()
        for task in self._tasks:
            task.result()

    def _publish(self, events):
        slices = {}
        for event in events:
            endpoints = event["object"].get("endpoints") or []
            is_deleted = event["type"] == "DELETED"
            slices[event["object"]["metadata"]["name"]] = [] if is_deleted else endpoints

            addresses = {
                f"{endpoint['hostname']}.locks": endpoint["addresses"][0]
                for endpoints in slices.values()
                for endpoint in endpoints
                if endpoint["conditions"]["ready"]
            }
            self._runtime.publish(addresses)

    def _run_pods(self, events):
        for event in events:
            pod = event["object"]
            if "nodeName" not in pod["spec"]:
                continue

            uid = pod["metadata"]["uid"]
            is_new = uid not in self._objects
            self._objects[uid] = pod
            if is_new:
                self._tasks.append(self._pool.submit(self._run_pod, uid))

    def _run_pod(self, uid):
        name = self._objects[uid]["metadata"]["name"]
        spec = self._objects[uid]["spec"]
        pod = Pod(self._runtime, name, spec, self._read_data, self._claimed_folders(spec))
        self._started.append(pod)
        self.pods[name] = pod

        try:
            self._supervise(uid, pod)
        finally:
            pod.kill()

    def _supervise(self, uid, pod):
        was_ready = None
        while not self._is_closed.wait(0.3):
            latest = self._objects[uid]
            if latest["spec"]["nodeName"] in self._lost_nodes:
                pod.kill()
                self._report(uid, pod, is_ready=False)
                return

            if "deletionTimestamp" in latest["metadata"]:
                pod.stop(latest["metadata"]["deletionGracePeriodSeconds"])
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                self._request("delete", f"--raw={self._path}/{pod.name}", "-f-", body=options)
                return

            is_ready = pod.is_ready()
            if is_ready != was_ready:
                self._report(uid, pod, is_ready)
            was_ready = is_ready

    def _report(self, uid, pod, is_ready):
        status = {
            "phase": "Running",
            "podIP": pod.address,
            "podIPs": [{"ip": pod.address}],
            "conditions": [{"type": "Ready", "status": str(is_ready)}],
        }
        patch = json.dumps({"metadata": {"uid": uid}, "status": status})
        self._request("patch", "pod", pod.name, "--subresource=status", f"--patch={patch}")

    def _request(self, *arguments, body=None):
        """The pod may be gone already, or replaced by another of its name."""
        done = self._kubectl.attempt(*arguments, body=body)
        is_obsolete = any(word in done.stderr for word in ["NotFound", "Conflict", "metadata.uid"])
        assert done.returncode == 0 or is_obsolete, done.stderr

    def _claimed_folders(self, spec):
        folders = {}
        for volume in spec["volumes"]:
            if source := volume.get("persistentVolumeClaim"):
                claim = self._kubectl.get("pvc", source["claimName"])
                folders[volume["name"]] = self._volumes[claim["metadata"]["uid"]]
        return folders

    def _read_data(self, kind, name):
        data = self._kubectl.get(kind, name)["data"]
        if kind == "secret":
            return {key: base64.b64decode(value).decode() for key, value in data.items()}
        return data

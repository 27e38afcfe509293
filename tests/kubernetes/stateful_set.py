"""The three pods without a control plane: the test decides when each starts and stops."""

from pod import Pod
from waiting import PATIENCE, until

NAMES = ["locks-0", "locks-1", "locks-2"]


class StatefulSet:
    def __init__(self, runtime, manifests, passwords):
        self.pods = {}
        self._runtime = runtime
        self._manifests = manifests
        self._passwords = passwords
        self._volumes = {name: runtime.new_folder() for name in NAMES}
        self._started = []

    def start(self, name):
        spec = self._manifests.pod_spec()
        pod = Pod(self._runtime, name, spec, self._read_data, {"data": self._volumes[name]})
        self._started.append(pod)

        self.pods[name] = pod
        self._runtime.publish({f"{each.name}.locks": each.address for each in self.pods.values()})
        return pod

    def stop(self, name):
        assert self.pods[name].stop(PATIENCE), f"{name} had to be killed"

    def deploy(self):
        """Starts the missing pods, and waits until all are Ready."""
        for name in NAMES:
            if name not in self.pods:
                self.start(name)

        for name, pod in self.pods.items():
            until(pod.is_ready, f"{name} is Ready")

    def replace(self, name):
        """One step of a rollout."""
        self.stop(name)
        until(self.start(name).is_ready, f"{name} is Ready again")

    def close(self):
        for pod in self._started:
            pod.kill()
            pod.print_logs()

    def _read_data(self, kind, name):
        secrets = {"locks-passwords": self._passwords}
        return (secrets if kind == "secret" else self._manifests.config_maps())[name]

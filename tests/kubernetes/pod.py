"""Runs the containers of a pod's `spec`, with its probe and its hook, in the kubelet's order."""

import signal
import subprocess
import time

from runtime import ADDRESSES, Process


class Container:
    def __init__(self, spec, sandbox, log):
        self.spec = spec
        self._sandbox = sandbox
        self._log = log
        self.start()

    def start(self):
        self.process = self.spawn(self.spec["command"])

    def spawn(self, command):
        return Process(self._sandbox, command, self._log)

    def execute(self, *command):
        return subprocess.run([*self._sandbox, *command], capture_output=True, text=True)

    def log(self):
        return self._log.read_text()


class Pod:
    def __init__(self, runtime, name, spec, read_data, claimed):
        """`read_data(kind, name)` gives a ConfigMap's or Secret's entries, and `claimed` has the
        folders of the persistent volumes."""
        self.name = name
        self.address = next(ADDRESSES)

        volumes = {name: (folder, True) for name, folder in claimed.items()}
        for volume in spec["volumes"]:
            if volume["name"] not in claimed:
                volumes[volume["name"]] = make_volume(runtime.new_folder(), volume, read_data)

        def start(container):
            variables = {"POD_IP": self.address, **read_variables(container, read_data)}
            mounts = []
            for mount in container["volumeMounts"]:
                folder, is_writable = volumes[mount["name"]]
                mounts.append((folder, mount["mountPath"], is_writable))

            user = spec["securityContext"]["runAsUser"]
            sandbox = runtime.sandbox(container["image"], variables, mounts, user)
            return Container(container, sandbox, runtime.new_folder() / "log")

        [sidecar] = spec["initContainers"]
        [server] = spec["containers"]
        assert sidecar["restartPolicy"] == "Always", "the server would wait for it to exit"
        self.sidecar = start(sidecar)
        self.server = start(server)

    def is_ready(self):
        probe = self.server.spec["readinessProbe"]["exec"]["command"]
        return self.server.execute(*probe).returncode == 0

    def stop(self, grace_period):
        """Returns whether everything has ended within the grace period."""
        deadline = time.monotonic() + grace_period

        def ends_in_time(process):
            while not process.has_ended() and time.monotonic() < deadline:
                time.sleep(0.05)
            has_ended = process.has_ended()
            process.kill()
            return has_ended

        hook = self.server.spec["lifecycle"]["preStop"]["exec"]["command"]
        in_time = ends_in_time(self.server.spawn(hook))

        for container in [self.server, self.sidecar]:
            container.process.send(signal.SIGTERM)
            in_time &= ends_in_time(container.process)
        return in_time

    def kill(self):
        self.server.process.kill()
        self.sidecar.process.kill()

    def print_logs(self):
        print(f"== {self.name} at {self.address}\n{self.sidecar.log()}{self.server.log()}")


def make_volume(folder, volume, read_data):
    """Returns the folder, and whether it is writable."""
    match volume:
        case {"emptyDir": _}:
            return folder, True
        case {"configMap": {"name": name}}:
            files = read_data("configmap", name)
        case {"secret": {"secretName": name}}:
            files = read_data("secret", name)
        case _:
            raise AssertionError(f"unsupported volume: {volume}")

    for name, text in files.items():
        (folder / name).write_text(text)
    return folder, False


def read_variables(container, read_data):
    variables = {}
    for source in container.get("envFrom", []):
        variables |= read_data("configmap", source["configMapRef"]["name"])
    return variables | {entry["name"]: entry["value"] for entry in container.get("env", [])}

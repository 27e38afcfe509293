"""A cluster with real kubelets, containerd, runc, CNI networking and CoreDNS.

It has user, mount, network, PID, IPC and UTS namespaces of its own, and its root is an unprivileged
user of the host. So it has no route out, and cannot change the host's sysctls, firewall or cgroups.
Each node has further namespaces within those. The scripts in `machines` are their first processes.

There are no cgroups, and so no limits. There is no kube-proxy, so only headless Services work.
"""

import json
import os
import secrets
import shutil
import signal
import subprocess
from pathlib import Path

import images
from manifests import ROOT
from waiting import until

TOOLS = ROOT / "target/kubernetes"

# The host's ID of the cluster's root, which is far above those of its accounts.
FIRST_ID = 700_000

NAMESPACES = ["--mount", "--net", "--pid", "--ipc", "--uts"]
UNSHARE = ["unshare", *NAMESPACES, "--mount-proc", "--kill-child"]

# One node is spare.
ZONES = {"node-1": "a", "node-2": "a", "node-3": "b", "node-4": "c"}


class Cluster:
    def __init__(self, folder):
        """The folder is created, and must be within reach of every user."""
        self.folder = folder
        self._token = secrets.token_hex()
        # The process that has started each machine, and the ID of the machine's first process.
        self._launchers = {}
        self._inits = {}

    def start(self, command):
        self._fill_folder(command)
        self._start_control_plane()
        for name in ZONES:
            self.start_node(name)

    def close(self):
        for name in reversed(list(self._inits)):
            self.crash(name)

        for log in sorted(self.folder.glob("logs/*")):
            print(f"== {log.name}", *log.read_text().splitlines()[-10:], sep="\n")

    def enter(self, namespace="default", **variables):
        """The start of a command line that runs in the cluster, for that Kubernetes namespace."""
        target = f"--target={self._inits['control-plane']}"
        return ["nsenter", target, "--user", *NAMESPACES, *self._env(namespace, **variables)]

    def start_node(self, name):
        """Starts it with what its disk holds, unless it is running."""
        if name in self._inits:
            return

        number = name.removeprefix("node-")
        pid = self._launch(name, [*self.enter(), *UNSHARE, "machines/node", number, ZONES[name]])
        self._inits[name] = child_of(child_of(pid))

        # A crashed node's link lingers for a while, so each start takes a new name.
        link = f"veth{pid}"
        self._ip(f"link add {link} type veth peer eth0 netns {self._inits[name]}")
        self._ip(f"link set {link} master lan up")
        self._ip(f"neighbour flush to 10.0.0.{number}")
        self._ip(f"route replace 10.244.{number}.0/24 via 10.0.0.{number}")

    def crash(self, name):
        """Ends all processes of that machine at once."""
        os.kill(self._inits.pop(name), signal.SIGKILL)
        self._launchers.pop(name).wait()

    def new_folder(self):
        folder = self.folder / secrets.token_hex(4)
        folder.mkdir()
        os.chown(folder, FIRST_ID, FIRST_ID)
        return folder

    def _fill_folder(self, command):
        for name in ["bin", "logs", "tools"]:
            (self.folder / name).mkdir(parents=True)
        for path in [self.folder, self.folder / "logs"]:
            os.chown(path, FIRST_ID, FIRST_ID)

        # The repository may be in a home folder, which the cluster's users cannot enter.
        shutil.copytree(Path(__file__).with_name("machines"), self.folder / "machines")
        subprocess.run(["mount", "--bind", "--read-only", TOOLS, self.folder / "tools"], check=True)
        stripped = self.folder / "bin/quorumlock"
        subprocess.run(["strip", "-o", stripped, command], check=True)

        images.write_archive(self.folder / "images.tar", TOOLS, stripped)
        (self.folder / "tokens").write_text(f"{self._token},test,test,system:masters\n")

    def _start_control_plane(self):
        # The shell waits in its new user namespace until this process has given that its users.
        command = ["setpriv", f"--reuid={FIRST_ID}", f"--regid={FIRST_ID}", "--clear-groups"]
        command += [*self._env("default"), "unshare", "--user"]
        command += ["sh", "-c", 'until [ -e mapped ]; do sleep 0.1; done; exec "$@"', "sh"]
        pid = self._launch("control-plane", [*command, *UNSHARE, "machines/control-plane"])

        maps = [Path(f"/proc/{pid}/{name}") for name in ["uid_map", "gid_map"]]
        until(lambda: not maps[0].read_text(), "the user namespace exists")
        for path in maps:
            path.write_text(f"0 {FIRST_ID} 65536\n")
        (self.folder / "mapped").touch()

        self._inits["control-plane"] = child_of(pid)
        until((self.folder / "started").exists, "the control plane is up")

    def _launch(self, name, command):
        with (self.folder / "logs" / name).open("a") as log:
            launcher = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._launchers[name] = launcher
        return launcher.pid

    def _ip(self, arguments):
        target = f"--target={self._inits['control-plane']}"
        subprocess.run(["nsenter", target, "--user", "--net", "ip", *arguments.split()], check=True)

    def _env(self, namespace, **variables):
        """An `env` command that passes on nothing of the caller's environment."""
        own = [
            self.folder / path for path in ["bin", "tools/debian/usr/bin", "tools/debian/usr/sbin"]
        ]
        path = [*own, self.folder / "tools/conda/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"]
        variables |= {
            "PATH": ":".join(map(str, path)),
            "HOME": self.folder,
            "KUBECONFIG": self._kubeconfig(namespace),
            # Host names then resolve as in a pod of that namespace.
            "LOCALDOMAIN": f"{namespace}.svc.cluster.local svc.cluster.local cluster.local",
        }
        assignments = [f"{name}={value}" for name, value in variables.items()]
        return ["env", "--ignore-environment", f"--chdir={self.folder}", *assignments]

    def _kubeconfig(self, namespace):
        cluster = {
            "server": "https://10.0.0.254:6443",
            "certificate-authority": str(self.folder / "certificates/apiserver.crt"),
        }
        context = {"cluster": "test", "user": "test", "namespace": namespace}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": context}],
            "current-context": "test",
        }

        path = self.folder / f"{namespace}.kubeconfig"
        if not path.exists():
            path.write_text(json.dumps(config))
        return path


def child_of(pid):
    """Waits until `nsenter` or `unshare` has forked."""

    def find():
        if Path(f"/proc/{pid}/comm").read_text().strip() not in ["nsenter", "unshare"]:
            return None
        return subprocess.run(["pgrep", "-P", str(pid)], capture_output=True).stdout

    return int(until(find, f"process {pid} has a child"))

"""A real control plane: etcd, the API server, the scheduler and the controllers that matter here.

The node controller is left out, since no kubelet sends heartbeats.
"""

import contextlib
import json
import os
import secrets
import subprocess

from waiting import until

CONTROLLERS = [
    "disruption",
    "endpointslice",
    "persistentvolume-binder",
    "pvc-protection",
    "serviceaccount",
    "statefulset",
]


class Kubectl:
    """Runs kubectl with a kubeconfig of its own, and so in one namespace of one cluster."""

    def __init__(self, kubeconfig):
        self.kubeconfig = kubeconfig
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(kubeconfig.parent),
            "KUBECONFIG": str(kubeconfig),
        }

    def attempt(self, *arguments, body=None):
        text = json.dumps(body) if body else ""
        command = ["kubectl", *arguments]
        return subprocess.run(
            command, env=self.environment, input=text, capture_output=True, text=True
        )

    def __call__(self, *arguments, body=None):
        done = self.attempt(*arguments, body=body)
        assert done.returncode == 0, f"kubectl {arguments}: {done.stderr}"
        return done.stdout

    def get(self, *arguments):
        return json.loads(self("get", *arguments, "--output=json"))

    def create(self, kind, name, **fields):
        body = {"apiVersion": "v1", "kind": kind, **fields}
        body["metadata"] = {"name": name, **fields.get("metadata", {})}
        self("create", "--filename=-", body=body)

    def watch(self, path):
        """Starts a process that prints one event per line."""
        command = ["kubectl", "get", "--raw", f"{path}?watch=true"]
        return subprocess.Popen(command, env=self.environment, stdout=subprocess.PIPE, text=True)


class ControlPlane:
    def __init__(self, folder):
        self._folder = folder
        self._token = secrets.token_hex()
        self._processes = contextlib.ExitStack()

    def start(self):
        self._spawn("etcd", "--data-dir=etcd", "--unsafe-no-fsync")
        self._start_api_server()

        kubectl = self.kubectl("default")
        until(lambda: kubectl.attempt("get", "--raw=/readyz").returncode == 0, "the API is up")

        common = [f"--kubeconfig={kubectl.kubeconfig}", "--leader-elect=false", "--secure-port=0"]
        self._spawn("kube-scheduler", *common)
        self._spawn("kube-controller-manager", *common, f"--controllers={','.join(CONTROLLERS)}")

    def close(self):
        self._processes.close()

    def kubectl(self, namespace):
        cluster = {
            "server": "https://127.0.0.1:6443",
            "certificate-authority": str(self._folder / "certificates/apiserver.crt"),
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

        path = self._folder / f"{namespace}.kubeconfig"
        path.write_text(json.dumps(config))
        return Kubectl(path)

    def _start_api_server(self):
        (self._folder / "tokens").write_text(f"{self._token},test,test,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", self._folder / "key"], check=True)

        self._spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            # The cache needs progress reports, which conda-forge's etcd 3.4 cannot give.
            "--watch-cache=false",
            "--bind-address=127.0.0.1",
            "--advertise-address=10.0.0.1",
            "--service-cluster-ip-range=172.30.0.0/24",
            "--cert-dir=certificates",
            "--token-auth-file=tokens",
            "--service-account-issuer=https://issuer.invalid",
            "--service-account-key-file=key",
            "--service-account-signing-key-file=key",
            # Only the node controller would remove this plugin's taint from a new node.
            "--disable-admission-plugins=TaintNodesByCondition",
        )

    def _spawn(self, *command):
        environment = {"PATH": os.environ["PATH"]}
        with (self._folder / f"{command[0]}.log").open("w") as log:
            process = subprocess.Popen(
                command, cwd=self._folder, env=environment, stdout=log, stderr=log
            )
        self._processes.enter_context(process)
        self._processes.callback(process.kill)

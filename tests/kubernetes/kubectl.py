"""Runs kubectl for one namespace of the test's cluster."""

import json
import subprocess


class Kubectl:
    def __init__(self, cluster, namespace):
        self._command = [*cluster.enter(namespace), "kubectl"]

    def attempt(self, *arguments, body=None):
        text = json.dumps(body) if body else ""
        command = [*self._command, *arguments]
        return subprocess.run(command, input=text, capture_output=True, text=True)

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

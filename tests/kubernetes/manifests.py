"""A copy of the shipped files, which a test edits as their user would."""

import re
import shutil
from pathlib import Path

import yaml

ROOT = Path(__file__).parents[2]


class Manifests:
    def __init__(self, root):
        self.root = root
        self._docker = root / "docker"
        for name in ["kubernetes", "masters"]:
            shutil.copytree(ROOT / "docker" / name, self._docker / name)

    def set_max_ttl(self, max_ttl):
        self._set("kustomization.yaml", "QUORUMLOCK_MAX_TTL=", max_ttl)

    def set_grace_period(self, seconds):
        self._set("masters.yaml", "terminationGracePeriodSeconds: ", str(seconds))

    def add_service(self, user):
        """Adds a user whose prefix is its name."""
        path = self._docker / "masters/users.conf"
        users = path.read_text()
        [rules] = re.findall(r"^user quorumlock (.*)", users, re.MULTILINE)
        path.write_text(f"{users}user {user} {rules.replace('locks:', f'{user}:')}\n")

    def remove_readiness(self):
        """For controls: a pod is Ready once its server answers, and stops when it is told to."""
        with (self._docker / "kubernetes/scripts/requests").open("a") as script:
            script.write("is_repaired() { true; }\n")

    def pod_spec(self):
        objects = yaml.safe_load_all((self._docker / "kubernetes/masters.yaml").read_text())
        [stateful_set] = [each for each in objects if each["kind"] == "StatefulSet"]
        return stateful_set["spec"]["template"]["spec"]

    def config_maps(self):
        """What Kustomize would generate, by name."""
        maps = {}
        for path in self._docker.glob("*/kustomization.yaml"):
            for generator in yaml.safe_load(path.read_text())["configMapGenerator"]:
                files = [path.parent / name for name in generator.get("files", [])]
                literals = dict(entry.split("=", 1) for entry in generator.get("literals", []))
                maps[generator["name"]] = literals | {file.name: file.read_text() for file in files}
        return maps

    def _set(self, file, key, value):
        path = self._docker / "kubernetes" / file
        text, count = re.subn(rf"(?<={key})\w+", value, path.read_text())
        assert count == 1
        path.write_text(text)

"""A copy of the shipped files, which a test edits as their user would."""

import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import yaml

ROOT = Path(__file__).parents[2]
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
PAGE = (ROOT / "docs/kubernetes.md").read_text()

# 0.1.6, the first release with these manifests.
RELEASE = "c22a1623"

# The name by which overlays match the sidecar's image.
PLACEHOLDER = "example.invalid/quorumlock"


class Manifests:
    def __init__(self, root):
        self.root = root
        self._docker = root / "docker"
        self.use_working_tree()

    def use_working_tree(self):
        shutil.copytree(ROOT / "docker", self._docker, dirs_exist_ok=True)

    def use_release(self):
        """Keeps today's sidecar, since the nodes have only today's command. With that command, the
        release's script would mark new masters before anyone can admit them."""
        paths = ["docker", ":(exclude)docker/kubernetes/scripts/repair"]
        archive = subprocess.check_output(["git", "archive", RELEASE, *paths], cwd=ROOT)
        subprocess.run(["tar", "--extract"], input=archive, cwd=self.root, check=True)

    def write_overlay(self, **fields):
        """Returns its folder."""
        folder = self.root / "overlay"
        folder.mkdir(exist_ok=True)
        overlay = {"resources": ["../docker/kubernetes"], **fields}
        (folder / "kustomization.yaml").write_text(yaml.safe_dump(overlay))
        return folder

    def set_image(self, tag=VERSION):
        """By default, names the image that the nodes have."""
        self._set("kustomization.yaml", "newName: ", "quorumlock")
        self._set("kustomization.yaml", "newTag: ", tag)

    def set_max_ttl(self, max_ttl):
        self._set("kustomization.yaml", "QUORUMLOCK_MAX_TTL=", max_ttl)

    def set_grace_period(self, seconds):
        self._set("masters.yaml", "terminationGracePeriodSeconds: ", str(seconds))

    def set_maxmemory(self, size):
        self._set("../masters/master.conf", "\nmaxmemory ", size)

    def add_service(self, user):
        """Adds a user whose prefix is its name."""
        path = self._docker / "masters/users.conf"
        users = path.read_text()
        [rules] = re.findall(r"^user quorumlock (.*)", users, re.MULTILINE)
        path.write_text(f"{users}user {user} {rules.replace('locks:', f'{user}:')}\n")

    def remove_readiness(self):
        """For controls: a pod is Ready once its server answers, and stops when it is told to."""
        self.override("is_repaired() { true; }")

    def override(self, function):
        """Defines a shell function in all scripts."""
        with (self._docker / "kubernetes/scripts/requests").open("a") as script:
            script.write(f"{function}\n")

    def objects(self):
        """By kind."""
        objects = yaml.safe_load_all((self._docker / "kubernetes/masters.yaml").read_text())
        return {each["kind"]: each for each in objects}

    def pod_spec(self):
        return self.objects()["StatefulSet"]["spec"]["template"]["spec"]

    def other_pod(self, *command, **fields):
        """The spec of a pod that runs this command, with as few privileges as the masters."""
        masters = self.pod_spec()
        container = {
            "name": "main",
            "image": f"quorumlock:{VERSION}",
            "command": command,
            "securityContext": masters["containers"][0]["securityContext"],
            **fields,
        }
        return {"containers": [container], "securityContext": masters["securityContext"]}

    def config_maps(self):
        """What Kustomize would generate, by name."""
        maps = {}
        for path in self._docker.glob("*/kustomization.yaml"):
            for generator in yaml.safe_load(path.read_text()).get("configMapGenerator", []):
                files = [path.parent / name for name in generator.get("files", [])]
                literals = dict(entry.split("=", 1) for entry in generator.get("literals", []))
                maps[generator["name"]] = literals | {file.name: file.read_text() for file in files}
        return maps

    def _set(self, file, key, value):
        path = self._docker / "kubernetes" / file
        text, count = re.subn(rf"(?<={key})[\w./]+", value, path.read_text())
        assert count == 1
        path.write_text(text)

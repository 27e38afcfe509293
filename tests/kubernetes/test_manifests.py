"""The image's tag, and what installations and overlays of a release rely on. No cluster runs."""

import json
import re
import subprocess

import pytest
import yaml

from cluster import TOOLS
from manifests import PAGE, PLACEHOLDER, ROOT, VERSION


def names(items):
    return [item["name"] for item in items]


def images_of(folder):
    return yaml.safe_load((ROOT / "docker" / folder / "kustomization.yaml").read_text())["images"]


def test_the_tag_is_the_version():
    [image] = images_of("kubernetes-one-node")
    assert image["newTag"] == VERSION
    assert set(re.findall(r"quorumlock:(\d[\w.]*)", PAGE)) == {VERSION}


def test_the_placeholder_of_the_image_stays():
    # An overlay that sets only the name would otherwise get a tag that its registry may lack.
    [image] = images_of("kubernetes")
    assert image == {"name": "quorumlock", "newName": PLACEHOLDER, "newTag": "latest"}
    assert f"`{PLACEHOLDER}`" in PAGE


def test_released_names_stay(manifests):
    objects = manifests.objects()
    for kind in ["Service", "PodDisruptionBudget", "StatefulSet"]:
        assert objects[kind]["metadata"]["name"] == "locks"
    assert objects["Service"]["spec"]["ports"][0] == {"name": "redis", "port": 6379}

    maps = manifests.config_maps()
    assert set(maps["locks-settings"]) >= {"QUORUMLOCK_MAX_TTL", "QUORUMLOCK_PREFIX"}
    assert set(maps["locks-scripts"]) >= {"pre-stop", "ready", "repair", "requests", "start"}
    assert set(maps["locks-config"]) >= {"master.conf", "users.conf"}

    # The order matters too, because a JSON patch finds these by their index.
    pod = manifests.pod_spec()
    assert names(pod["initContainers"])[0] == "repair"
    assert names(pod["containers"])[0] == "server"
    assert names(pod["volumes"])[:5] == ["scripts", "config", "passwords", "state", "users"]
    assert pod["volumes"][2]["secret"] == {"secretName": "locks-passwords"}


def test_immutable_fields_stay(manifests):
    spec = manifests.objects()["StatefulSet"]["spec"]
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}

    assert spec["serviceName"] == "locks"
    assert spec["podManagementPolicy"] == "Parallel"
    assert spec["selector"] == {"matchLabels": {"app": "locks"}}
    assert spec["volumeClaimTemplates"] == [{"metadata": {"name": "data"}, "spec": claim}]


def patch(op, path, **value):
    operations = json.dumps([{"op": op, "path": path, **value}])
    return {"patches": [{"target": {"kind": "StatefulSet", "name": "locks"}, "patch": operations}]}


POD = "/spec/template/spec"
REQUIRED = f"{POD}/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution"
OVERLAYS = {
    "registry": {"images": [{"name": PLACEHOLDER, "newName": "registry.test/quorumlock"}]},
    "tag": {"images": [{"name": PLACEHOLDER, "newTag": "mine"}]},
    "server": {"images": [{"name": "redis", "newTag": "7"}]},
    "namespace": {"namespace": "mine"},
    "no affinity": patch("remove", f"{POD}/affinity"),
    "racks": patch("replace", f"{REQUIRED}/0/topologyKey", value="rack"),
    "any user": patch("remove", f"{POD}/securityContext/runAsUser"),
    "storage": patch("add", "/spec/volumeClaimTemplates/0/spec/storageClassName", value="fast"),
}


def render(overlay):
    """The resulting values by their paths, without the ConfigMaps and the hashes in their names."""
    text = subprocess.check_output([TOOLS / "conda/bin/kubectl", "kustomize", overlay], text=True)
    objects = yaml.safe_load_all(re.sub(r"(locks-\w+)-\w{10}\b", r"\1", text))
    return dict(leaves({each["kind"]: each for each in objects if each["kind"] != "ConfigMap"}))


def leaves(value, path=""):
    if not isinstance(value, dict | list):
        yield path, value
        return

    for key, child in value.items() if isinstance(value, dict) else enumerate(value):
        yield from leaves(child, f"{path}/{key}")


@pytest.mark.wide
@pytest.mark.parametrize("name", OVERLAYS)
def test_an_overlay_of_the_release_keeps_its_result(manifests, name):
    overlay = manifests.write_overlay(**OVERLAYS[name])
    now = render(overlay)

    manifests.use_release()
    before = render(overlay)
    assert before != render(manifests.write_overlay()), "the overlay has no effect"
    assert {path: now.get(path) for path in before} == before

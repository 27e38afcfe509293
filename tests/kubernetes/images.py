"""Builds the cluster's images, since it can reach no registry.

They are a minimal Debian with conda-forge's Redis, or with the command under test.
"""

import hashlib
import json
import shutil
import subprocess
import tempfile
from pathlib import Path

from manifests import VERSION


def write_archive(archive, tools, command):
    """The format is that of `docker save`."""
    with tempfile.TemporaryDirectory(dir=archive.parent) as name:
        folder = Path(name)
        base = Path(shutil.copy(tools / "base.tar", folder))
        server = make_layer(folder / "server.tar", tools / "redis/bin", "redis-server", "redis-cli")
        sidecar = make_layer(folder / "sidecar.tar", command.parent, command.name)

        images = [
            describe("registry.test/pause:1", [base], Entrypoint=["sleep", "infinity"]),
            describe("redis:8", [base, server], WorkingDir="/data"),
            describe(f"quorumlock:{VERSION}", [base, sidecar], User="65532:65532"),
        ]
        (folder / "manifest.json").write_text(json.dumps(images))
        shutil.make_archive(archive.with_suffix(""), "tar", folder)


def make_layer(layer, source, *programs):
    options = ["--dereference", "--owner=0", "--group=0", "--transform=s,^,usr/local/bin/,"]
    subprocess.run(["tar", "-cf", layer, *options, "-C", source, *programs], check=True)
    return layer


def describe(tag, layers, **settings):
    """Writes an image's configuration beside its top layer. Returns its entry in the manifest."""
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    digests = [f"sha256:{hashlib.sha256(layer.read_bytes()).hexdigest()}" for layer in layers]
    config = {
        "architecture": architecture,
        "os": "linux",
        "config": {"Env": ["PATH=/usr/local/bin:/usr/bin"], **settings},
        "rootfs": {"type": "layers", "diff_ids": digests},
    }

    path = layers[-1].with_suffix(".json")
    path.write_text(json.dumps(config))
    return {"Config": path.name, "RepoTags": [tag], "Layers": [layer.name for layer in layers]}

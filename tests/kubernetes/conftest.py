"""Fixtures of all test modules. Start them with `run`, which isolates their network and mounts."""

import contextlib
import subprocess
import tempfile
import uuid
from pathlib import Path

import pytest

from cluster import Cluster
from installation import Installation
from manifests import Manifests
from runtime import Runtime


def pytest_addoption(parser):
    parser.addoption("--command", help="the path of a compiled quorumlock")


@pytest.fixture(scope="session", autouse=True)
def isolated():
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    assert not routes, "start these tests with tests/kubernetes/run"


@pytest.fixture(scope="session")
def public_folder():
    """Unlike pytest's folders, it is open to the cluster's users. Its files end with the run."""
    with tempfile.TemporaryDirectory(prefix="quorumlock-kubernetes-", dir="/tmp") as folder:
        subprocess.run(["mount", "-t", "tmpfs", "none", folder], check=True)
        yield Path(folder)
        subprocess.run(["umount", "--lazy", folder], check=True)


@pytest.fixture
def runtime(tmp_path, pytestconfig):
    return Runtime(tmp_path, pytestconfig.getoption("command"))


@pytest.fixture
def manifests(public_folder):
    return Manifests(public_folder / uuid.uuid4().hex)


@pytest.fixture(scope="session")
def cluster(public_folder, pytestconfig):
    with contextlib.closing(Cluster(public_folder / "cluster")) as cluster:
        cluster.start(pytestconfig.getoption("command"))
        yield cluster


@pytest.fixture
def namespace():
    return f"test-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def locks(cluster, namespace, manifests):
    """A namespace that has the passwords, and no masters yet."""
    with contextlib.closing(Installation(cluster, namespace, manifests)) as locks:
        locks.create_passwords()
        yield locks

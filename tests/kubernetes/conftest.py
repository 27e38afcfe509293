"""Fixtures of both test modules. Start them with `run`, which isolates their network."""

from pathlib import Path

import pytest

from manifests import Manifests
from runtime import Runtime


def pytest_addoption(parser):
    parser.addoption("--command", help="the path of a compiled quorumlock")


@pytest.fixture(scope="session", autouse=True)
def isolated():
    routes = Path("/proc/net/route").read_text().splitlines()[1:]
    assert not routes, "start these tests with tests/kubernetes/run"


@pytest.fixture
def runtime(tmp_path, pytestconfig):
    return Runtime(tmp_path, pytestconfig.getoption("command"))


@pytest.fixture
def manifests(tmp_path):
    return Manifests(tmp_path)

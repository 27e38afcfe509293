"""The recipe "A cache stampede" of the manual."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import servers

PAGE = (Path(__file__).parents[3] / "docs/recipes.md").read_text()
(RECIPE,) = re.findall(r"## A cache stampede\n.*?```python\n(.*?)```", PAGE, re.DOTALL)
WAITERS = 50


class Entry:
    """A cache of one entry, whose computation ends only once `gate` is set."""

    def __init__(self, failures=0, simultaneous_hits=1):
        self.value = None
        self.failures = failures
        self.computations = []
        self.gate = threading.Event()
        self.hits = threading.Barrier(simultaneous_hits, timeout=30)

    def get(self, key):
        if (value := self.value) is not None:
            self.hits.wait()  # with whatever lock the request holds
        return value

    def set(self, key, value):
        self.value = value

    def compute(self):
        self.computations.append(threading.get_ident())
        self.gate.wait()
        if len(self.computations) <= self.failures:
            raise OSError("the origin is down")
        return "page"


@pytest.fixture
def stampede(fleet, key):
    """Starts all requests on two clients, and ends the computation once the others are refused."""
    code, urls = re.subn(r'"redis://[\w.:]+"', f"{fleet.urls!r}, timeout=20", RECIPE)
    assert urls == 1
    apps = [{}, {}]
    for app in apps:
        exec(code, app)

    def refused():
        return sum(app["redlock"].stats().not_acquired for app in apps)

    def run(entry):
        with ThreadPoolExecutor(1 + WAITERS) as pool:
            requests = [
                pool.submit(apps[number % 2]["cached"], entry, key, entry.compute)
                for number in range(1 + WAITERS)
            ]
            try:
                servers.wait_until(lambda: refused() >= WAITERS)
            finally:
                entry.gate.set()
        return sorted(str(request.exception() or request.result()) for request in requests)

    with apps[0]["redlock"], apps[1]["redlock"]:
        yield run


def test_one_request_computes_and_all_waiters_read_together(stampede):
    entry = Entry(simultaneous_hits=WAITERS)
    assert stampede(entry) == ["page"] * (1 + WAITERS)
    assert len(entry.computations) == 1


def test_one_waiter_takes_over_from_a_failed_computation(stampede):
    entry = Entry(failures=1)
    assert stampede(entry) == ["page"] * WAITERS + ["the origin is down"]
    assert len(entry.computations) == 2

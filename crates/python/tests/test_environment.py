"""The package reads the variables as the command and the Rust builder do, by their shared cases."""

import json
from pathlib import Path

import pytest
import redis

import quorumlock
import servers

CASES = json.loads((Path(__file__).parents[3] / "tests/environment.json").read_text())["cases"]


def take_lock():
    with quorumlock.Redlock() as redlock, redlock.lock("a", fenced=True, ttl=5, wait=0):
        pass


@pytest.mark.parametrize("case", CASES, ids=lambda case: json.dumps(case["set"]))
def test_the_package_reads_the_shared_variables(case, monkeypatch, tmp_path):
    with servers.master() as server:
        monkeypatch.chdir(tmp_path)
        Path("masters.txt").write_text(server.url)
        for name, value in {"MASTERS": "{url}", **case["set"]}.items():
            monkeypatch.setenv(f"QUORUMLOCK_{name}", value.replace("{url}", server.url))

        if "error" in case:
            with pytest.raises(quorumlock.Error) as raised:
                take_lock()
            assert all(word in str(raised.value) for word in case["error"]), raised.value
            assert "secret" not in str(raised.value)
            return

        take_lock()
        client = redis.Redis.from_url(server.url)
        assert client.exists(f"quorumlock:fence:{case['key']}")
        marker = client.get("quorumlock:member")
        assert (int(marker.split()[3]) if marker else None) == case["max_ttl"]

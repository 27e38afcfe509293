"""The recipe "A readiness check" of the manual."""

import re
from pathlib import Path

import redis

import servers

PAGE = (Path(__file__).parents[3] / "docs/recipes.md").read_text()
(RECIPE,) = re.findall(r"## A readiness check\n.*?```python\n(.*?)```", PAGE, re.DOTALL)


def test_check_follows_whether_the_master_grants_locks(monkeypatch):
    monkeypatch.setenv("QUORUMLOCK_TIMEOUT", "20s")
    monkeypatch.setenv("QUORUMLOCK_CONNECT_TIMEOUT", "20s")

    with servers.redis() as master, redis.Redis(port=master.port) as admin:
        names = {}
        exec(RECIPE.replace("redis://localhost:6379", master.url), names)
        is_ready = names["is_ready"]

        with names["redlock"] as redlock:
            assert is_ready() and is_ready()

            admin.config_set("maxmemory", 1)
            assert not is_ready()
            assert redlock.status("any").state == "free"

            admin.config_set("maxmemory", 0)
            servers.wait_until(is_ready)

            admin.shutdown(nosave=True)
            assert not is_ready()

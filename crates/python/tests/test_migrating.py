"""The examples of the migration guide. `test_rollout.py` has its rollout."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis

import quorumlock
import servers
from quorumlock import compat

PAGE = (Path(__file__).parents[3] / "docs/migrating.md").read_text()


@pytest.fixture
def guide():
    """The names that the page defines, with the `url` and a `client` of their server."""
    with servers.redis() as master, redis.Redis.from_url(master.url) as client:
        code = "".join(
            re.findall(r"test_migrating.py runs it -->\n```python\n(.*?)```", PAGE, re.DOTALL)
        )
        code, urls = re.subn(r"redis://[\w.:]+", master.url, code)
        assert urls == 1
        names = {"client": client, "url": master.url}
        exec(code, names)
        with names["redlock"]:
            yield SimpleNamespace(**names)


def test_export_runs_unless_an_old_client_has_the_lock(guide, capsys):
    guide.export()
    assert guide.client.set("export", "old", nx=True, ex=3600)
    guide.export()
    assert capsys.readouterr().out == "exporting\nskipped\n"


def test_cooldown_lets_one_call_through(guide):
    with pytest.warns(ResourceWarning):
        assert [guide.may_mail(7) for _ in range(5)] == [True, False, False, False, False]
    assert 0 < guide.client.ttl("mail:7") <= 15


def test_another_client_releases_by_token(guide):
    with pytest.warns(ResourceWarning):
        token = guide.redlock.lock("k", watchdog=False).acquire().token
    with quorumlock.Redlock(guide.url) as other:
        compat.Lock(other, "k").do_release(token)
    assert not guide.client.exists("k")


def test_compat_takes_a_client_a_long_timeout_and_a_token(guide):
    assert guide.enqueue(guide.client, "job 1")
    assert guide.client.ttl("import") > 3000
    assert not guide.enqueue(guide.client, "job 2")
    guide.finish(guide.client, "job 1")
    assert guide.enqueue(guide.client, "job 2")

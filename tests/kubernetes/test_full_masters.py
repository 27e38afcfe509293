"""Full masters on real kubelets, with the commands of docs/kubernetes.md."""

import json

import pytest

from clients import JUMPED, Client, master_list
from stateful_set import NAMES

pytestmark = pytest.mark.wide

MAX_TTL = "10s"
LAST_TOKEN = 7
GO_ON = "you may restart the next one"

# A script that has written may go on beyond the limit, so each master ends up well above it.
COUNTERS = f"""
for i = 1, 50000 do
  redis.call('SET', 'quorumlock:fence:locks:payment:' .. i, {LAST_TOKEN})
  redis.call('SET', 'quorumlock:fence:billing:payment:' .. i, {LAST_TOKEN})
end
"""
OTHER_DATA = "for i = 1, 100 do redis.call('SET', 'locks:cache:' .. i, string.rep('x', 100000)) end"


@pytest.fixture
def teams(manifests, locks):
    """Installs small masters, and returns two clients that have each run a job."""
    manifests.set_image()
    manifests.set_max_ttl(MAX_TTL)
    manifests.set_maxmemory("8mb")
    manifests.set_grace_period(20)
    manifests.add_service("billing")
    patch = json.dumps({"stringData": {"billing": "secret"}})
    locks.kubectl("patch", "secret", "locks-passwords", f"--patch={patch}")
    locks.apply_and_wait()
    locks.admit(MAX_TTL)

    billing = Client(locks, master_list("billing", "secret"), MAX_TTL, prefix="billing:")
    teams = [locks.connect(MAX_TTL), billing]
    assert [(team.token("first"), team.job("daily")) for team in teams] == [(1, "ran")] * 2
    return teams


def fill(locks, teams, script):
    password = locks.secret("locks-passwords", "operator")
    login = ["--user", "operator", "--pass", password, "--no-auth-warning"]
    for name in NAMES:
        cli = ["exec", name, "-c", "server", "--", "redis-cli", "-e", *login]
        # Masters do not fill up at the same moment, so each has a counter that the others lack.
        locks.kubectl(*cli, "SET", f"quorumlock:fence:locks:{name}", "1")
        locks.kubectl(*cli, "EVAL", script, "0")

    assert all("out of memory" in team.try_lock("free").stderr for team in teams)


def raise_the_limit(manifests, locks):
    """Starts a rollout, which gets no further than its first pod."""
    uid = locks.uids()["locks-2"]
    manifests.set_maxmemory("32mb")
    locks.apply()

    locks.wait_for_successor("locks-2", uid)
    locks.wait_for_log("locks-2", "out of memory")
    assert locks.count_ready() == 2


def test_the_migration_frees_full_masters_and_ends_a_stuck_rollout(manifests, locks, teams):
    ours, billing = teams
    before = locks.uids()

    with ours.holding("held") as finish, billing.requesting() as requests:
        fill(locks, teams, COUNTERS)
        raise_the_limit(manifests, locks)

        assert "bound-fences" in locks.follow_manual("doctor", check=False)
        locks.follow_manual("bound-fences")
        assert all(team.try_lock("free").returncode == 0 for team in teams)

        recovered_at = len(requests) + 1
        locks.wait_for_rollout()
        assert finish()

    assert {request.returncode for request in requests[recovered_at:]} == {0}
    assert locks.uids().items().isdisjoint(before.items())
    for team in teams:
        assert LAST_TOKEN < team.token("payment:4821") < JUMPED
        assert [team.job("daily"), team.job("due")] == ["skipped", "ran"]


def test_masters_that_other_data_has_filled_restart_with_a_higher_limit(manifests, locks, teams):
    ours, billing = teams

    with billing.requesting():
        fill(locks, teams, OTHER_DATA)
        raise_the_limit(manifests, locks)

        assert "bound-fences" not in locks.follow_manual("doctor", check=False)
        uids = locks.uids()
        locks.wait_for_log("locks-2", GO_ON)
        locks.kubectl("delete", "pod", "locks-1")
        locks.wait_for_successor("locks-1", uids["locks-1"])
        locks.wait_for_log("locks-1", GO_ON)
        locks.kubectl("delete", "pod", "locks-0")
        locks.wait_for_successor("locks-0", uids["locks-0"])
        locks.wait_until_ready()
        assert ours.try_lock("free").returncode == 0

    for team in teams:
        assert 1 < team.token("first") < JUMPED
        assert [team.job("daily"), team.job("due")] == ["skipped", "ran"]

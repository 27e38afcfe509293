"""The Python and shell blocks of capacity.md, on a Cluster of three shards with two replicas each.

tests/redlock/shards.rs compares the hashes, and changes the number of prefixes under load.
"""

import contextlib
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

import quorumlock
import servers

PAGE = (Path(__file__).parents[3] / "docs/capacity.md").read_text()
BLOCKS = re.findall(r"test_capacity.py runs it -->\n```\w+\n(.*?)```", PAGE, re.DOTALL)
TAGS, ADMIT, PYTHON, SHELL, BOTH_LOCKS = BLOCKS
SLOTS = [(0, 5460), (5461, 10922), (10923, 16383)]

Shell = Callable[[str], str]
Recipe = dict[str, Any]


def port_of(node: redis.Redis) -> int:
    return node.get_connection_kwargs()["port"]


@pytest.fixture(scope="module")
def primaries() -> Iterator[list[redis.Redis]]:
    with contextlib.ExitStack() as stack:
        nodes, addresses = [], []
        for _ in range(9):
            bus = stack.enter_context(servers.reserved_port())
            options = f"--cluster-enabled yes --cluster-port {bus} --repl-diskless-sync-delay 0"
            server = stack.enter_context(servers.redis(*options.split()))
            nodes.append(stack.enter_context(redis.Redis("127.0.0.1", server.port)))
            for address in addresses:
                nodes[-1].execute_command("CLUSTER MEET", *address)
            addresses.append(("127.0.0.1", server.port, bus))

        for node, slots in zip(nodes, SLOTS, strict=False):
            node.execute_command("CLUSTER ADDSLOTSRANGE", *slots)
        servers.wait_until(lambda: all(n.cluster("info")["cluster_state"] == "ok" for n in nodes))

        for index, replica in enumerate(nodes[3:]):
            replica.execute_command("CLUSTER REPLICATE", nodes[index % 3].cluster("myid"))
        servers.wait_until(lambda: all(map(has_two_replicas, nodes[:3])))
        yield nodes[:3]


def has_two_replicas(primary: redis.Redis) -> bool:
    info = primary.info("replication")
    return all(info.get(name, {}).get("state") == "online" for name in ("slave0", "slave1"))


def localize(code: str, primaries: list[redis.Redis]) -> str:
    """Puts this Cluster in place of the page's."""
    hosts = ",".join(f"127.0.0.1:{port_of(node)}" for node in primaries)
    code = code.replace("-h n1 -p 7000", f"-h 127.0.0.1 -p {port_of(primaries[0])}")
    return code.replace("n1:7000,n2:7000", hosts)


@pytest.fixture(scope="module")
def shell(primaries: list[redis.Redis], command: Path) -> Shell:
    """Admits the prefixes. Returns a function that runs a script with the page's variables."""
    variables = {"PATH": f"{command.parent}:{os.environ['PATH']}", "QUORUMLOCK_TIMEOUT": "20s"}

    def run(script: str) -> str:
        bash = ["bash", "-ec", localize(script, primaries)]
        return subprocess.check_output(bash, env=os.environ | variables, text=True)

    run(ADMIT)
    settings = ADMIT.split("\n\n")[0]
    return lambda script: run(f"{settings}\n{script}")


@pytest.fixture
def recipe(primaries: list[redis.Redis], shell: Shell) -> Iterator[Recipe]:
    """What the page's Python blocks define."""
    names: Recipe = {}
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORUMLOCK_TIMEOUT", "20s")
        exec(localize(PYTHON + BOTH_LOCKS, primaries), names)
    yield names
    for handle in names["handles"]:
        handle.close()


def test_the_shell_blocks_print_what_is_quoted(shell: Shell) -> None:
    assert f"```text\n{shell(TAGS)}```" in PAGE

    ran, status, *_ = shell(SHELL).splitlines()
    assert ran == "shipping on shard 2"
    assert status.startswith("order:7: free")


def test_each_shard_gets_about_a_third(primaries: list[redis.Redis], recipe: Recipe) -> None:
    with contextlib.ExitStack() as stack:
        for number in range(300):
            stack.enter_context(recipe["lock"](f"invoice:{number}"))
        counts = [len(node.keys("{locks-?}:invoice:*")) for node in primaries]

    assert sum(counts) == 300
    assert all(80 <= count <= 120 for count in counts), counts


@pytest.mark.parametrize("name", ["order:3", "order:5", "order:7"])
def test_python_excludes_the_shell(shell: Shell, recipe: Recipe, name: str) -> None:
    script = SHELL.replace("order:7", name).replace(" -- ", " --no-wait -- ")
    with recipe["lock"](name), pytest.raises(subprocess.CalledProcessError) as refusal:
        shell(script)
    assert refusal.value.returncode == 75


@pytest.mark.parametrize("name", ["order:3", "order:7"], ids=["stays", "moves"])
def test_both_locks_exclude_old_and_new_clients(recipe: Recipe, name: str) -> None:
    with recipe["both_locks"](name):
        for count in (2, 3):
            handle = recipe["handles"][recipe["shard_of"](name, count)]
            with pytest.raises(quorumlock.LockHeld):
                handle.lock(name, wait=0).acquire()


def test_a_run_nests_under_another_prefix(shell: Shell) -> None:
    outer, inner = (f'quorumlock run order:7 --prefix "${{prefixes[{n}]}}" --' for n in (2, 0))
    assert shell(f"{outer} {inner} echo both") == "both\n"


def test_a_name_that_moves_leaves_its_counter_and_period_behind(shell: Shell) -> None:
    def run(shard: int, options: str) -> str:
        job = "sh -c 'echo ran $QUORUMLOCK_FENCE'"
        return shell(f'quorumlock run report --prefix "${{prefixes[{shard}]}}" {options} -- {job}')

    assert [run(shard, "--fenced") for shard in (0, 0, 2)] == ["ran 1\n", "ran 2\n", "ran 1\n"]
    assert [run(shard, "--once-per 36500d") for shard in (0, 0, 2)] == ["ran\n", "", "ran\n"]

"""The workflows' test of an installed wheel, on any platform: `smoke.py [COMMAND]`.

With the command, it starts real masters, which needs `redis-server`. Otherwise they are in memory.
"""

import asyncio
import contextlib
import re
import subprocess
import sys
import tempfile

import quorumlock
from quorumlock.testing import InMemory


async def contend(redlock: quorumlock.Redlock) -> None:
    count = 0

    async def increment() -> None:
        nonlocal count
        async with redlock.lock("smoke", wait=60):
            before = count
            await asyncio.sleep(0.01)
            count = before + 1

    await asyncio.gather(*(increment() for _ in range(20)))
    assert count == 20


def check_command(command: str, masters: str, redlock: quorumlock.Redlock) -> None:
    def run(wait: str) -> int:
        job = ["sh", "-c", "kill -HUP $$; exit 7"]
        options = ["--masters", masters, "--wait", wait]
        ignoring_hangup = ["sh", "-c", 'trap "" HUP; exec "$@"', "sh"]
        return subprocess.call([*ignoring_hangup, command, "run", *options, "smoke", "--", *job])

    with redlock.lock("smoke", wait=60):
        assert run("1s") == 75
    assert run("60s") == 7


with contextlib.ExitStack() as stack:
    if sys.argv[1:]:
        command, folder = sys.argv[1], stack.enter_context(tempfile.TemporaryDirectory())
        started = subprocess.check_output([command, "masters", "start", "--dir", folder], text=True)
        stack.callback(subprocess.check_call, [command, "masters", "stop", "--dir", folder])
        urls = re.findall(r"redis://[\d.:]+", started)
        redlock = stack.enter_context(quorumlock.Redlock(urls))
        check_command(command, ",".join(urls), redlock)
    else:
        redlock = stack.enter_context(InMemory())
    with redlock.lock("smoke", wait=60, fenced=True) as held:
        assert held.fence
    asyncio.run(contend(redlock))
print("passed")

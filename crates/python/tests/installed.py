"""Run by `dev installs` in a fresh environment: the package is complete and takes a lock.

Each argument is a copy of the command, which must respect that lock and take it afterwards.
"""

import subprocess
import sys
from pathlib import Path

import quorumlock
import servers

package = Path(quorumlock.__file__).parent
assert package.is_relative_to(sys.prefix)
assert (package / "py.typed").exists()
assert (package / "_native.pyi").exists()
with (
    servers.masters(3, declared=False) as masters,
    quorumlock.Redlock(m.url for m in masters) as redlock,
):
    urls = ",".join(master.url for master in masters)

    def run(command, *options):
        job = ["--", sys.executable, "-c", "print('ran')"]
        arguments = [command, "run", "--masters", urls, *options, "installed", *job]
        result = subprocess.run(arguments, stdout=subprocess.PIPE, text=True)
        return result.returncode, result.stdout

    with redlock.lock("installed", wait=30, fenced=True) as held:
        assert held.is_held
        assert held.fence
        # Only here is the module built without the features of other crates, which add this thread.
        threads = [file.read_text() for file in Path("/proc/self/task").glob("*/comm")]
        assert "quorumlock\n" in threads and "quorumlock-even\n" not in threads
        for command in sys.argv[1:]:
            assert run(command, "-n") == (75, "")
    for command in sys.argv[1:]:
        assert run(command) == (0, "ran\n")
if sys.argv[1:]:  # The module finds the command of its environment without PATH.
    subprocess.run([sys.executable, "-m", "quorumlock", "--version"], env={"PATH": ""}, check=True)

# The package's thread wakes while the interpreter shuts down, and Python unwinds its native frames.
SLOW_EXIT = """
import time
from quorumlock.testing import InMemory
class Slow:
    def __del__(self, sleep=time.sleep):
        sleep(1)
slow = Slow()
InMemory().lock("a").acquire().release()
time.sleep(0.1)
"""
subprocess.run([sys.executable, "-c", SLOW_EXIT], check=True)

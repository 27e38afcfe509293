"""Run by `dev installs` in a fresh environment: the package is complete and takes a lock."""

import sys
from pathlib import Path

import quorumlock
import servers

package = Path(quorumlock.__file__).parent
assert package.is_relative_to(sys.prefix)
assert (package / "py.typed").exists()
assert (package / "_native.pyi").exists()
with servers.masters(3) as masters, quorumlock.Redlock(m.url for m in masters) as redlock:
    with redlock.lock("installed", wait=30, fenced=True) as held:
        assert held.is_held
        assert held.fence

"""`python -m quorumlock` runs the command, which the extra `cli` installs."""

import os
import shutil
import signal
import sys
import sysconfig


def _main() -> int:
    if sys.platform == "win32":
        print("quorumlock: the command does not run on Windows; use WSL", file=sys.stderr)
        return 126
    # This environment's own copy comes first, since its scripts need not be on PATH.
    schemes = (sysconfig.get_default_scheme(), sysconfig.get_preferred_scheme("user"))
    own, user = (sysconfig.get_path("scripts", scheme) for scheme in schemes)
    command = shutil.which("quorumlock", path=os.pathsep.join([own, *os.get_exec_path(), user]))
    if command is None:
        print("quorumlock: the command is not installed; install quorumlock[cli]", file=sys.stderr)
        return 127
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and a job would too.
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execv(command, [command, *sys.argv[1:]])
    except OSError as error:
        print(f"quorumlock: cannot run {command}: {error.strerror}", file=sys.stderr)
        return 126


if __name__ == "__main__":
    sys.exit(_main())

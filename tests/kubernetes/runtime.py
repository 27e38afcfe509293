"""Stands in for the container runtime and for cluster DNS, in the quick tests of the scripts.

A container is a bubblewrap sandbox with this machine's /usr in place of an image. It has no
privileges, a read-only root, and only the volumes that it is given. All containers share the
test's network, where each pod has an address of its own. Names resolve through /etc/hosts.
"""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import tempfile
from pathlib import Path

# No address is used twice, also not by another of pytest's workers.
ADDRESSES = (f"10.{os.getpid() % 250 + 1}.{n // 250}.{n % 250 + 1}" for n in itertools.count())

# In a pod with a network of its own, these programs would need no address.
WRAPPERS = {
    "redis-server": 'exec /usr/bin/redis-server "$@" --bind "$POD_IP"',
    "redis-cli": 'exec /usr/bin/redis-cli -h "$POD_IP" "$@"',
}


class Runtime:
    def __init__(self, folder, command):
        self._folder = folder
        self._command = command

        self._etc = self.new_folder()
        (self._etc / "quorumlock").mkdir()
        (self._etc / "nsswitch.conf").write_text("hosts: files\n")
        self.publish({})

        self._wrappers = self.new_folder()
        for name, line in WRAPPERS.items():
            (self._wrappers / name).write_text(f"#!/bin/sh\n{line}\n")
            (self._wrappers / name).chmod(0o755)

    def new_folder(self):
        return Path(tempfile.mkdtemp(dir=self._folder))

    def publish(self, addresses):
        """Makes these host names resolve, and no others."""
        staged = self._etc / "hosts.new"
        staged.write_text("".join(f"{address} {name}\n" for name, address in addresses.items()))
        staged.replace(self._etc / "hosts")

    def client_command(self, variables):
        # A stopped pod's address refuses connections here, so only a busy machine makes them slow.
        patient = {"QUORUMLOCK_CONNECT_TIMEOUT": "30s"}
        return [*self.sandbox("quorumlock", variables | patient), "quorumlock"]

    def sandbox(self, image, variables, mounts=(), user=65532):
        """The start of a command line. A mount is `(folder, path, is_writable)`."""
        words = ["bwrap", "--unshare-user", "--unshare-pid", "--uid", user, "--gid", user]
        words += ["--cap-drop", "ALL", "--proc", "/proc", "--dev", "/dev", "--chdir", "/"]
        for path in ["/usr", "/bin", "/lib", "/lib64"]:
            words += ["--ro-bind-try", path, path]
        words += ["--ro-bind", self._etc, "/etc"]

        if image.startswith("redis:"):
            words += ["--ro-bind", self._wrappers, "/image"]
        else:
            words += ["--ro-bind", self._command, "/image/quorumlock"]

        for folder, path, is_writable in mounts:
            words += ["--bind" if is_writable else "--ro-bind", folder, path]

        words += ["--remount-ro", "/", "--clearenv"]
        for name, value in {"PATH": "/image:/usr/bin:/bin", **variables}.items():
            words += ["--setenv", name, value]
        return [str(word) for word in words]


class Process:
    """The first process of a sandbox. As in a container, it has PID 1, and its end ends all."""

    def __init__(self, sandbox, command, log):
        reading, writing = os.pipe()
        with log.open("a") as output:
            self._bwrap = subprocess.Popen(
                [*sandbox, "--as-pid-1", "--info-fd", str(writing), *command],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=[writing],
            )
        os.close(writing)

        with open(reading) as info:
            self._pid = json.load(info)["child-pid"]

    def has_ended(self):
        return self._bwrap.poll() is not None

    def children_named(self, name):
        """Their process IDs."""
        found = subprocess.run(["pgrep", "-P", str(self._pid), "-x", name], capture_output=True)
        return found.stdout.split()

    def send(self, number):
        if not self.has_ended():
            with contextlib.suppress(ProcessLookupError):
                os.kill(self._pid, number)

    def kill(self):
        self.send(signal.SIGKILL)
        self._bwrap.wait()

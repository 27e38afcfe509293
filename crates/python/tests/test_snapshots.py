"""Copies of one memory image, as Lambda's SnapStart and Firecracker resume them."""

import subprocess

import pytest

import quorumlock

# Until `is_resumed` is set, every process gets the same bytes, so their memories are alike.
SAME_BYTES = r"""
#include <sys/syscall.h>
#include <unistd.h>

int is_resumed;

ssize_t getrandom(void *buffer, size_t length, unsigned flags) {
    if (is_resumed) return syscall(SYS_getrandom, buffer, length, flags);
    for (size_t i = 0; i < length; i++) ((unsigned char *)buffer)[i] = i / 16;
    return length;
}
"""

COPY = """
    import ctypes
    with redlock.lock(f"{key}:{os.getpid()}") as warm_up:
        print(warm_up.token)

    ctypes.c_int.in_dll(ctypes.CDLL(None), "is_resumed").value = 1
    with redlock.lock(key, shared=True):
        print("reading")
        input()
"""


def test_copies_do_not_release_each_others_locks(program, redlock, key, tmp_path, monkeypatch):
    library = tmp_path / "same_bytes.so"
    build = ["cc", "-shared", "-fPIC", "-xc", "-", "-o", library]
    subprocess.run(build, input=SAME_BYTES, text=True, check=True)
    monkeypatch.setenv("LD_PRELOAD", str(library))

    first, second = program(COPY), program(COPY)
    assert first.stdout.readline() == second.stdout.readline(), "they are no copies"
    first.expect("reading")
    second.expect("reading")

    print(file=first.stdin, flush=True)
    first.finish()
    with pytest.raises(quorumlock.LockHeld):
        redlock.lock(key, wait=0).acquire()

    print(file=second.stdin, flush=True)
    second.finish()

"""redlock-py, driven by lines; see ../driver.rs. It extends nothing."""
import sys

from redlock import MultipleRedlockException, Redlock

locks = Redlock(sys.argv[1].split(","), retry_count=1, retry_delay=0.01)
held = None


def answer(verb, name, milliseconds):
    global held
    if verb == "release":
        locks.unlock(held)
        return True
    held = locks.lock(name, milliseconds)
    while verb == "wait" and not held:
        held = locks.lock(name, milliseconds)
    return held


print("ready", flush=True)
for line in sys.stdin:
    verb, name, milliseconds = line.split()
    if verb == "extend":
        print("cannot", flush=True)
        continue
    if verb == "validity":
        print(held.validity, flush=True)
        continue
    try:
        print("yes" if answer(verb, name, int(milliseconds)) else "no", flush=True)
    except MultipleRedlockException as error:
        print("error", error, flush=True)

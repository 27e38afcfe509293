"""pottery's Redlock, driven by lines; see ../driver.rs."""
import sys

from pottery import Redlock
from pottery.exceptions import PrimitiveError
from redis import Redis

masters = {Redis.from_url(url) for url in sys.argv[1].split(",")}
held = None


def answer(verb, name, seconds):
    global held
    if verb in ("try", "wait"):
        held = Redlock(key=name, masters=masters, auto_release_time=seconds)
        return held.acquire(blocking=verb == "wait")
    if verb == "extend":
        held.auto_release_time = seconds
        held.extend()
    else:
        held.release()
    return True


print("ready", flush=True)
for line in sys.stdin:
    verb, name, milliseconds = line.split()
    if verb == "validity":
        print(int(held.locked() * 1000), flush=True)
        continue
    try:
        said = answer(verb, name, int(milliseconds) / 1000)
    except PrimitiveError:
        said = False
    print("yes" if said else "no", flush=True)

"""A small Redlock client to study and change. It needs only the standard library.

Test it with: quorumlock study client -- python3 examples/study_client.py
"""

import secrets
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

TIMEOUT = 0.5  # seconds per master
IF_OURS = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end "
RELEASE = IF_OURS + "return redis.call('del', KEYS[1])"
EXTEND = IF_OURS + "return redis.call('pexpire', KEYS[1], ARGV[2])"


def call(url: str, *words: object) -> str | None:
    """Sends one command. Returns "" for a null reply, and None if the master fails."""
    request = "".join(f"${len(str(word).encode())}\r\n{word}\r\n" for word in words)
    address = (urlsplit(url).hostname, urlsplit(url).port or 6379)
    try:
        with socket.create_connection(address, TIMEOUT) as connection:
            connection.sendall(f"*{len(words)}\r\n{request}".encode())
            reply = connection.makefile("rb")
            line = reply.readline().decode().strip()
            if line.startswith("$"):
                return reply.read(max(int(line[1:]), 0)).decode()
            return line[1:] if line.startswith(("+", ":")) else None
    except OSError:
        return None


def has_restarted(url: str, masters: list[str]) -> bool:
    """Compares a master's run ID with the first one that any master recorded for it."""
    run_id = (call(url, "INFO", "server") or "").partition("run_id:")[2][:40]
    if not run_id:
        return False
    for master in masters:
        call(master, "HSETNX", "run-ids", url, run_id)
    recorded = (call(master, "HGET", "run-ids", url) for master in masters)
    return any(first and first != run_id for first in recorded)


class Lock:
    def __init__(self, masters: list[str]) -> None:
        self.quorum = len(masters) // 2 + 1
        # A production client checks at every reconnect, and readmits after the TTL.
        self.voters = [url for url in masters if not has_restarted(url, masters)]
        self.pool = ThreadPoolExecutor(len(masters))
        self.token = ""
        self.validity = 0.0

    def vote(self, ttl: int, *command: object) -> bool:
        start = time.monotonic()
        replies = list(self.pool.map(lambda url: call(url, *command), self.voters))
        elapsed = (time.monotonic() - start) * 1000
        self.validity = ttl - elapsed - (ttl * 0.01 + 2)
        granted = sum(reply in ("OK", "1") for reply in replies)
        has_won = granted >= self.quorum and self.validity > 0
        if not has_won or RELEASE in command:
            self.validity = 0.0  # Only a quorum's grant or extension may be relied on.
        return has_won

    def acquire(self, name: str, ttl: int) -> bool:
        self.token = secrets.token_hex(16)
        if self.vote(ttl, "SET", name, self.token, "NX", "PX", ttl):
            return True
        self.release(name, ttl)
        return False

    def extend(self, name: str, ttl: int) -> bool:
        return self.vote(ttl, "EVAL", EXTEND, 1, name, self.token, ttl)

    def release(self, name: str, ttl: int) -> bool:
        return self.vote(ttl, "EVAL", RELEASE, 1, name, self.token)


def main() -> None:
    lock = Lock(sys.argv[-1].split(","))
    verbs = {"try": lock.acquire, "extend": lock.extend, "release": lock.release}
    print("ready", flush=True)
    for line in sys.stdin:
        verb, name, ttl = line.split()
        if verb == "validity":
            print(int(lock.validity), flush=True)
        else:
            print("yes" if verbs[verb](name, int(ttl)) else "no", flush=True)


if __name__ == "__main__":
    main()

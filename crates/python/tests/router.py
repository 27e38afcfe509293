"""A Redis proxy that routes each command by its first key, as Predixy and Envoy do."""

import contextlib
import re
import socket
import socketserver
import threading
import time
import zlib

OWN_INFO = b"# Proxy\r\nRedisMode:proxy\r\n"
ENVOY_HELLO = (
    b"*14\r\n$6\r\nserver\r\n$17\r\nenvoy-redis-proxy\r\n$7\r\nversion\r\n$5\r\n6.0.0\r\n"
    b"$5\r\nproto\r\n:2\r\n$2\r\nid\r\n:0\r\n$4\r\nmode\r\n$10\r\nstandalone\r\n"
    b"$4\r\nrole\r\n$6\r\nmaster\r\n$7\r\nmodules\r\n*0\r\n"
)


def bulk(text):
    return b"$%d\r\n%s\r\n" % (len(text), text)


def read(stream):
    """Returns one message of RESP2, as it was sent and as a value."""
    if not (line := stream.readline()):
        raise ConnectionError("closed")
    length = int(line[1:]) if line[:1] in b"$*" else -1
    if length < 0:
        return line, line
    if line.startswith(b"$"):
        body = stream.read(length + 2)
        return line + body, body[:-2]
    items = [read(stream) for _ in range(length)]
    return line + b"".join(raw for raw, _ in items), [value for _, value in items]


def as_envoy_info(reply):
    """Envoy passes on a shard's error. Otherwise it claims to be a Cluster, and has no role."""
    if reply.startswith(b"-"):
        return reply
    text = reply.split(b"\r\n", 1)[1][:-2]
    text = re.sub(rb"(?s)# Replication.*?(?=# |\Z)", b"", text)
    text = re.sub(rb"(redis|server)_mode:standalone", b"redis_mode:cluster", text)
    return bulk(text.replace(b"cluster_enabled:0", b"cluster_enabled:1"))


def as_old_envoy_greeting(reply):
    """Envoy 1.37 to 1.39 repeat a shard's greeting, with a null in place of its ID."""
    return re.sub(rb"(\$2\r\nid\r\n):\d+\r\n", rb"\1$-1\r\n", reply)


class Router(socketserver.ThreadingTCPServer):
    """`info` says how it answers INFO.

    That is "own" (Predixy), "envoy" (Envoy 1.40, with its HELLO and TIME too), "old-envoy"
    (1.37 to 1.39), "error", or "all" (as the first shard does).
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, shards, info):
        super().__init__(("127.0.0.1", 0), Session)
        self.shards, self.info = shards, info
        self.port = self.server_address[1]
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *exception):
        self.shutdown()
        self.server_close()

    def shard_of(self, key):
        tag = re.match(rb"[^{]*\{([^}]+)\}", key)
        return zlib.crc32(tag[1] if tag else key) % len(self.shards)


class Session(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True

    def handle(self):
        with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
            self.links = []
            for port in self.server.shards:
                link = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
                self.links.append((link, stack.enter_context(link.makefile("rb"))))
            while True:
                self.wfile.write(self.answer(*read(self.rfile)))

    def answer(self, raw, words):
        command, info = words[0].upper(), self.server.info
        is_envoy = info.endswith("envoy")
        if command == b"HELLO" and is_envoy:
            if words[1:]:
                return b"-NOPROTO unsupported protocol version\r\n"
            return ENVOY_HELLO if info == "envoy" else as_old_envoy_greeting(self.forward(0, raw))
        if command.startswith(b"EVAL") and is_envoy and not words[3:]:
            return b"-wrong number of arguments for '%s' command\r\n" % command
        if command in (b"HELLO", b"SUBSCRIBE") or (command, info) == (b"INFO", "error"):
            return b"-ERR unknown command '%s'\r\n" % command
        if (command, info) == (b"INFO", "own"):
            return bulk(OWN_INFO)
        if command == b"INFO" and is_envoy:
            return as_envoy_info(self.forward(0, raw))
        if command == b"TIME" and is_envoy:
            # Its microseconds count from the epoch, not from the last second.
            micros = time.time_ns() // 1_000
            return b"*2\r\n" + bulk(b"%d" % (micros // 1_000_000)) + bulk(b"%d" % micros)
        if command == b"SCRIPT":
            replies = [self.forward(shard, raw) for shard in range(len(self.links))]
            return replies[0]
        keys = words[3:] if command.startswith(b"EVAL") else words[1:]
        return self.forward(
            self.server.shard_of(keys[0]) if keys and command != b"INFO" else 0, raw
        )

    def forward(self, shard, raw):
        link, replies = self.links[shard]
        link.sendall(raw)
        return read(replies)[0]

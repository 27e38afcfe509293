"""A Redis proxy that routes each command by its first key, as Predixy and Envoy do."""

import contextlib
import re
import socket
import socketserver
import threading
import zlib

OWN_INFO = b"# Proxy\r\nRedisMode:proxy\r\n"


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


class Router(socketserver.ThreadingTCPServer):
    """`info` says how it answers INFO.

    That is "own" (Predixy), "server" (Envoy: that section of the first shard), "error", or "all"
    (as the first shard does).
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
        if command in (b"HELLO", b"SUBSCRIBE") or (command, info) == (b"INFO", "error"):
            return b"-ERR unknown command '%s'\r\n" % command
        if command == b"INFO" and info != "all" and (info == "own" or words[1:] != [b"server"]):
            text = OWN_INFO if info == "own" else b""
            return b"$%d\r\n%s\r\n" % (len(text), text)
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

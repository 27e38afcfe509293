"""A proxy that answers INFO itself, as Predixy does, and forwards every other command."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator
from typing import BinaryIO

_INFO = b"# Proxy\r\nVersion:1.0.5\r\nRedisMode:proxy\r\n"


@contextlib.contextmanager
def proxy(target: int) -> Iterator[int]:
    """Yields a local port that leads to the local port `target`."""

    class Session(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            # After a failure, a client may try whether the address speaks TLS.
            with contextlib.suppress(OSError, ValueError):
                with socket.create_connection(("127.0.0.1", target)) as server:
                    _relay(self.request, server)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Session) as listener:
        listener.daemon_threads = True
        threading.Thread(target=listener.serve_forever).start()
        try:
            yield listener.server_address[1]
        finally:
            listener.shutdown()


def _relay(client: socket.socket, server: socket.socket) -> None:
    for end in (client, server):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    threading.Thread(target=_copy_replies, args=(server, client), daemon=True).start()

    try:
        with client.makefile("rb") as requests:
            while command := _read_command(requests):
                # Having the server echo the answer keeps it in its place among the other replies.
                if command[0].upper() == b"INFO":
                    command = [b"EVAL", b"return ARGV[1]", b"0", _INFO]
                words = b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in command)
                server.sendall(b"*%d\r\n%b" % (len(command), words))
    finally:
        server.shutdown(socket.SHUT_RDWR)


def _copy_replies(server: socket.socket, client: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while replies := server.recv(65536):
            client.sendall(replies)
    with contextlib.suppress(OSError):
        client.shutdown(socket.SHUT_RDWR)


def _read_command(requests: BinaryIO) -> list[bytes]:
    """Returns an empty list once the client has closed the connection."""
    words = []
    for _ in range(int(requests.readline()[1:] or 0)):
        if not (header := requests.readline()):
            return []
        words.append(requests.read(int(header[1:]) + 2)[:-2])
    return words

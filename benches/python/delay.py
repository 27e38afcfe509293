"""A TCP proxy that puts a server at a given round trip, for distant.py.

It runs in a process of its own, so that it does not compete with the caller for the GIL. It uses
threads, because asyncio's timers round up to whole milliseconds.
"""

import contextlib
import queue
import socket
import sys
import threading
import time
from collections.abc import Iterator

import servers


@contextlib.contextmanager
def at_distance(server: int | str, round_trip: float) -> Iterator[int]:
    """Yields the port of a proxy for a local port, or for the path of a socket."""
    with servers.reserved_port() as port:
        command = [sys.executable, __file__, str(port), str(server), str(round_trip)]
        with servers.process(command, "listening"):
            yield port


def connect(server: str) -> socket.socket:
    if server.isdigit():
        connection = socket.create_connection(("127.0.0.1", int(server)))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    else:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(server)
    return connection


def serve(client: socket.socket, server: str, round_trip: float) -> None:
    time.sleep(round_trip)  # TCP's handshake.
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    # Replies bear the whole delay, so that only one sleep can overshoot.
    with client, connect(server) as upstream, contextlib.suppress(OSError):
        threading.Thread(target=forward_late, args=(upstream, client, round_trip)).start()
        while request := client.recv(65536):
            upstream.sendall(request)
        upstream.shutdown(socket.SHUT_RDWR)


def forward_late(source: socket.socket, sink: socket.socket, delay: float) -> None:
    """Keeps reading while earlier bytes wait, so that delays of pipelined replies do not add up."""
    waiting: queue.SimpleQueue[tuple[float, bytes] | None] = queue.SimpleQueue()

    def deliver() -> None:
        with contextlib.suppress(OSError):
            for due, reply in iter(waiting.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(reply)

    threading.Thread(target=deliver).start()
    with contextlib.suppress(OSError):
        while reply := source.recv(65536):
            waiting.put((time.monotonic() + delay, reply))
    waiting.put(None)


def main(port: str, server: str, round_trip: str) -> None:
    with socket.create_server(("127.0.0.1", int(port))) as listener:
        print("listening", flush=True)
        while True:
            client, _ = listener.accept()
            threading.Thread(target=serve, args=(client, server, float(round_trip))).start()


if __name__ == "__main__":
    main(*sys.argv[1:])

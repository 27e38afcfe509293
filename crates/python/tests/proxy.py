"""A TCP proxy on the loopback interface, in place of a network and its DNS."""

import contextlib
import selectors
import socket
import threading


class Proxy:
    def __init__(self, target):
        # The port that new connections lead to. Without one they are closed.
        self.target = target
        self.drops_packets = False
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._is_open = True
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def close(self):
        self._is_open = False
        self._thread.join()
        for key in list(self._selector.get_map().values()):
            key.fileobj.close()
        self._selector.close()

    def _run(self):
        while self._is_open:
            for key, _ in self._selector.select(0.05):
                if key.fileobj is self._listener:
                    self._accept()
                elif key.fileobj.fileno() != -1:
                    self._forward(key.fileobj, key.data)

    def _accept(self):
        client, _ = self._listener.accept()
        with contextlib.suppress(OSError):
            if target := self.target:
                server = socket.create_connection(("127.0.0.1", target))
                self._selector.register(client, selectors.EVENT_READ, server)
                self._selector.register(server, selectors.EVENT_READ, client)
                return
        client.close()

    def _forward(self, source, sink):
        with contextlib.suppress(OSError):
            if data := source.recv(65536):
                if not self.drops_packets:
                    sink.sendall(data)
                return
        for end in (source, sink):
            self._selector.unregister(end)
            end.close()

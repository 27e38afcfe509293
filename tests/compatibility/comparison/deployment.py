"""The servers of one case, the settings of their clients, and what can happen to them.

The story reaches each server through a Unix socket, which no event or ACL of a case affects.
"""

import contextlib
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import redis

import servers

from . import certificates
from .cases import Case
from .proxy import proxy

# Every key starts with this, as the shipped ACLs require: as the prefix, or as part of its name.
NAMESPACE = "locks:"
REPLICAS = 2
_USER, _PASSWORD = "app", "secret"


class Files(NamedTuple):
    """The folders that all cases share."""

    certificates: Path
    # The last release's fixtures, since an upgrade does not change the ACLs.
    fixtures: Path


class Event(NamedTuple):
    """Values of a case's `event` and `affected`."""

    kind: str
    affected: str


class Server:
    def __init__(self, stack: contextlib.ExitStack, options: list[str], has_tls: bool) -> None:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._data = folder / "data"
        self._data.mkdir()

        # Replicas always use the plain port.
        self.plain_port = stack.enter_context(servers.reserved_port())
        self.port = stack.enter_context(servers.reserved_port()) if has_tls else self.plain_port
        self._port_setting = "tls-port" if has_tls else "port"

        socket = str(folder / "socket")
        ports = {"port": self.plain_port, self._port_setting: self.port}
        self._command = ["redis-server", "--bind", "127.0.0.1", "--unixsocket", socket, *options]
        for setting, port in ports.items():
            self._command += [f"--{setting}", str(port)]

        self.admin: Any = stack.enter_context(redis.Redis(unix_socket_path=socket))
        self._running = stack.enter_context(contextlib.ExitStack())
        self.start()

    def start(self) -> None:
        server = servers.process(self._command, "eady to accept connections", cwd=self._data)
        self._running.enter_context(server)

    def stop(self, *, keeps_data: bool) -> None:
        if keeps_data:
            self.admin.save()
        self.admin.connection_pool.disconnect()
        self._running.close()

        if not keeps_data:
            shutil.rmtree(self._data)
            self._data.mkdir()

    def disconnect_clients(self) -> None:
        for kind in ("normal", "pubsub"):
            self.admin.client_kill_filter(_type=kind, skipme=True)

    @contextlib.contextmanager
    def absence(self) -> Iterator[None]:
        """The process goes on, and refuses connections."""
        self.admin.config_set(self._port_setting, 0)
        self.disconnect_clients()
        yield
        self.admin.config_set(self._port_setting, self.port)


class Deployment:
    def __init__(self, stack: contextlib.ExitStack, case: Case, files: Files) -> None:
        self._case = case
        self._files = files
        self._has_tls = case["connection"] in ("self-signed", "v1-certificate")

        def start(*options: str) -> Server:
            return Server(stack, [*self._server_options(), *options], self._has_tls)

        self.masters = [start() for _ in range(3 if case["masters"] == "three" else 1)]
        self._replicas = []
        if case["masters"] == "group":
            primary = str(self.masters[0].plain_port)
            self._replicas = [start("--replicaof", "127.0.0.1", primary) for _ in range(REPLICAS)]
        self._wait_for_replicas()

        self._ports = [master.port for master in self.masters]
        if case["connection"] == "proxy":
            self._ports = [stack.enter_context(proxy(port)) for port in self._ports]

    def _server_options(self) -> list[str]:
        options = ["--save", "", "--repl-diskless-sync-delay", "0"]
        if self._case["persistence"] == "aof":
            options += ["--appendonly", "yes", "--appendfsync", "always"]
        options += ["--user", _USER, "on", f">{_PASSWORD}", *self._acl_rules()]

        if self._has_tls:
            is_mutual = self._case["connection"] == "v1-certificate"
            own = "signed" if is_mutual else "self-signed"
            options += ["--tls-cert-file", self._pem(f"{own}.crt")]
            options += ["--tls-key-file", self._pem(f"{own}.key")]
            options += ["--tls-ca-cert-file", self._pem("ca.crt")]
            options += ["--tls-auth-clients", "yes" if is_mutual else "no"]
        return options

    def _acl_rules(self) -> list[str]:
        match self._case["rights"], self._case["masters"]:
            case "full", _:
                text = "~* &* +@all"
            case "no-dangerous", _:
                text = "~* &* +@all -@dangerous"
            case _, "group":
                text = (self._files.fixtures / "group.acl").read_text()
            case _:
                users = (self._files.fixtures / "users.conf").read_text().splitlines()
                text = next(line for line in users if line.startswith("user quorumlock "))
        return [word for word in text.split() if word[0] in "+-~&"]

    def _pem(self, name: str) -> str:
        return str(self._files.certificates / name)

    def _wait_for_replicas(self) -> None:
        def are_in_sync() -> bool:
            primary = self.masters[0].admin
            primary.publish("sync", "")  # WAIT waits for the latest write of its own connection.
            return bool(primary.wait(len(self._replicas), 100) == len(self._replicas))

        if self._replicas:
            servers.wait_until(are_in_sync, "the replicas")

    def variables(self, *, is_operator: bool = False) -> dict[str, str]:
        """Returns the settings of the command and of Python's own client."""
        uses_defaults = is_operator and self._case["operator"] == "defaults"
        variables = {}
        if not uses_defaults and self._case["mode"] != "default":
            variables["QUORUMLOCK_RESTARTS"] = self._case["mode"]
        if self._case["prefix"] == "set":
            variables["QUORUMLOCK_PREFIX"] = NAMESPACE

        parameters = [f"replicas={REPLICAS}"] if self._replicas else []
        if self._case["connection"] == "self-signed":
            pin = certificates.fingerprint(self._files.certificates / "self-signed.crt")
            parameters.append(f"tls_fingerprint={pin}")
        elif self._case["connection"] == "v1-certificate":
            # These clients refuse version 1, so only redis-py has that certificate.
            variables["QUORUMLOCK_TLS_CA"] = self._pem("ca.crt")
            variables["QUORUMLOCK_TLS_CERT"] = self._pem("signed.crt")
            variables["QUORUMLOCK_TLS_KEY"] = self._pem("signed.key")

        scheme = "rediss" if self._has_tls else "redis"
        login = "" if uses_defaults else f"{_USER}:{_PASSWORD}@"
        query = f"?{'&'.join(parameters)}" if parameters else ""
        urls = [f"{scheme}://{login}127.0.0.1:{port}{query}" for port in self._ports]
        return variables | {"QUORUMLOCK_MASTERS": ",".join(urls)}

    def redis_py_options(self) -> dict[str, object]:
        """Returns the arguments of a redis-py client for the first master."""
        options = {"host": "127.0.0.1", "port": self._ports[0], "ssl": self._has_tls}
        options |= {"username": _USER, "password": _PASSWORD}
        if self._case["connection"] == "self-signed":
            options |= {"ssl_cert_reqs": "none", "ssl_check_hostname": False}
        elif self._case["connection"] == "v1-certificate":
            options["ssl_ca_certs"] = self._pem("ca.crt")
            options |= {"ssl_certfile": self._pem("v1.crt"), "ssl_keyfile": self._pem("v1.key")}
        return options

    def name(self, resource: str) -> str:
        """Returns the name that a client with this case's prefix gives to a resource."""
        return resource if self._case["prefix"] == "set" else NAMESPACE + resource

    def compat_name(self, resource: str) -> str:
        """The same for `compat`, which knows the prefix only if it is given a `Redlock`."""
        return self.name(resource) if self._case["masters"] == "three" else NAMESPACE + resource

    def counters_agree(self, resource: str) -> bool:
        """In bounded storage a counter expires, and a floor keeps its value.

        All floors count, so `resource` must be the only fenced one.
        """

        def last_token(master: Server) -> int:
            floors = master.admin.keys("quorumlock:floor:[0-9]*")
            values = master.admin.mget(f"quorumlock:fence:{NAMESPACE}{resource}", *floors)
            return max(int(value or 0) for value in values)

        return len(set(map(last_token, self.masters))) == 1

    @contextlib.contextmanager
    def event(self, event: Event) -> Iterator[None]:
        """Lets an event happen. An absence lasts for the block."""
        affected = self.masters[:1]
        if event.affected == "all":
            affected = self.masters + self._replicas

        with contextlib.ExitStack() as absences:
            match event.kind:
                case "restart" | "empty-restart":
                    for server in affected:
                        server.stop(keeps_data=event.kind == "restart")
                    for server in affected:
                        server.start()
                case "flush":
                    for server in set(affected) - set(self._replicas):
                        server.admin.flushall()
                case "disconnect":
                    for server in affected:
                        server.disconnect_clients()
                case "absence":
                    absences.enter_context(self.masters[0].absence())
            yield
        self._wait_for_replicas()

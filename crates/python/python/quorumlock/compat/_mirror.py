"""Builds a `Redlock` for the servers and the database of a redis-py client.

Each has a thread and sockets. So for each database only the latest one of a role is kept, and one
with an earlier password ends with its last lock.
"""

import dataclasses
import functools
import re
import weakref
from collections.abc import Iterable
from datetime import timedelta
from typing import Any
from urllib.parse import quote, urlencode

import redis.asyncio.client
import redis.asyncio.cluster
import redis.client
import redis.cluster

from .._backend._connection import Connection
from .._client._redlock import Redlock
from .._diagnostics._monitor import log
from .._errors import ConfigurationError, InvalidArgument

Options = dict[str, Any]

# The longest timeout in seconds, a third of the watchdog's TTL. After a timeout, the lock asks the
# redis-py client whether the server is down.
_MAX_TIMEOUT = 10
# The longest delay between attempts, as in redis-py. Its locks, and a plain DEL, wake no waiters.
_MAX_PAUSE = timedelta(seconds=0.1)
# The most startup nodes to list. Each connect asks all of them, and one answer is enough.
_MAX_CLUSTER_NODES = 9
# The most clients of a role to keep. Each hash tag needs its own, and tags may be per lock.
_MAX_KEPT = 32
# The roles: for a plain client, and for one with `replicas`. Other libraries release with a bare
# DEL, which would leave an entry in the ledger. So the last role does not keep it.
_SINGLE, _LISTED_GROUP, _UNLISTED_GROUP = "single", "listed group", "unlisted group"

# By the modules that define them, since tests replace `redis.Redis` with a mock.
SYNCHRONOUS = (redis.client.Redis, redis.cluster.RedisCluster)
ASYNCHRONOUS = (redis.asyncio.client.Redis, redis.asyncio.cluster.RedisCluster)
_CLUSTERS = (redis.cluster.RedisCluster, redis.asyncio.cluster.RedisCluster)
_MANAGED = (redis.SentinelManagedConnection, redis.asyncio.SentinelManagedConnection)
_TLS = (
    redis.SSLConnection,
    redis.SentinelManagedSSLConnection,
    redis.asyncio.SSLConnection,
    redis.asyncio.SentinelManagedSSLConnection,
)
_PLAIN = (
    redis.Connection,
    redis.SentinelManagedConnection,
    redis.UnixDomainSocketConnection,
    redis.asyncio.Connection,
    redis.asyncio.SentinelManagedConnection,
    redis.asyncio.UnixDomainSocketConnection,
)
_UNSUPPORTED = {"credential_provider", "ssl_ca_data", "ssl_ca_path", "ssl_password"}
_FILES = {"tls_ca": "ssl_ca_certs", "tls_cert": "ssl_certfile", "tls_key": "ssl_keyfile"}


class _UnsupportedError(Exception):
    """Names a setting that only redis-py can honour."""


def plain_settings(client: Any) -> tuple[str, Options] | None:
    """Returns the server's URL and TLS settings, or `None` if only redis-py can reach it."""
    try:
        if isinstance(client, _CLUSTERS) or _has_sentinels(client):
            raise _UnsupportedError("Sentinel or Cluster, unless the lock is given replicas=R")
        options = _options(client)
        return _server_url(options, {}), _settings(options)
    except _UnsupportedError as cause:
        warn_of_fallback(str(cause))
        return None


def replace(connection: Connection) -> None:
    """The next use gets a new client, which resolves the host and reads the certificates again."""
    for key, redlock in list(_live.items()):
        if redlock._connection is connection:
            _live.pop(key, None)


def discard(connection: Connection) -> None:
    """As `replace`, but the client ends with its last lock, and so stops trying to connect."""
    replace(connection)
    for kept in list(_kept.values()):
        for place, redlock in list(kept.items()):
            if redlock._connection is connection:
                kept.pop(place, None)


def single_for(client: Any, **settings: Any) -> Connection:
    try:
        options = _options(client)
    except _UnsupportedError as cause:  # The client was changed after its first lock.
        raise ConfigurationError(f"only redis-py supports {cause}") from None
    timeout = min(options.get("socket_timeout", _MAX_TIMEOUT), _MAX_TIMEOUT)
    settings |= {"timeout": timeout, **_settings(options)}
    # No prefix, because the key must be the one that redis-py would use.
    via = _shared(_SINGLE, _server_url(options, {}), b"", settings)._connection
    via.health.stop_probing()  # An ACL may deny a probe's keys, and redis-py reports failures.
    return via


def group_for(client: Any, key: bytes, replicas: int, *, has_timeout: bool) -> Redlock:
    """Returns a client with confirmed writes, whose prefix is the start of `key`."""
    query, prefix = {"replicas": replicas}, b""
    try:
        options = _options(client)
        if isinstance(client, _CLUSTERS):
            url, prefix = _cluster_url(client.nodes_manager, options, query), _tagged_prefix(key)
        elif _has_sentinels(client):
            url, options = _sentinel_url(client.connection_pool, options, query)
        else:
            url = _server_url(options, query)
    except _UnsupportedError as cause:
        raise ConfigurationError(
            f"replicas cannot be used with {cause}; give the lock a Redlock instead of the client"
        ) from None
    role = _UNLISTED_GROUP if has_timeout else _LISTED_GROUP
    return _shared(role, url, prefix, _settings(options))


@functools.cache
def warn_of_fallback(cause: str) -> None:
    log.warning("with %s, locks work as redis-py's: no watchdog and no quarantine", cause)


_live = weakref.WeakValueDictionary[tuple[Any, ...], Redlock]()
# For each role, the client of each database and prefix, from the least recently used.
_kept: dict[str, dict[object, Redlock]] = {}


def _shared(role: str, url: str, prefix: bytes, settings: Options) -> Redlock:
    identity = (role, url, prefix, *settings.items())
    if (redlock := _live.get(identity)) is None:
        redlock = Redlock(url, prefix=prefix, **settings)
        resolved = dataclasses.replace(
            redlock._connection.settings,
            max_pause=_MAX_PAUSE,
            keeps_ledger=role != _UNLISTED_GROUP,
            is_external=role == _SINGLE,
        )
        redlock._connection = Connection(resolved)
        redlock = _live.setdefault(identity, redlock)
    kept, place = _kept.setdefault(role, {}), (without_login(url), prefix)
    kept.pop(place, None)
    kept[place] = redlock
    for oldest in list(kept)[:-_MAX_KEPT]:
        kept.pop(oldest, None)
    return redlock


def without_login(url: str) -> str:
    """For the URLs of this module, whose logins are quoted."""
    return re.sub(r"(?<=://)[^/]*@|&(user|pass|sentinel_\w+)=[^&]*", "", url)


def _has_sentinels(client: Any) -> bool:
    kind = getattr(getattr(client, "connection_pool", None), "connection_class", None)
    return isinstance(kind, type) and issubclass(kind, _MANAGED)


def _options(client: Any) -> Options:
    """Returns the client's options that are set, and `ssl`."""
    # A lazy proxy passes `isinstance`, and so can a mock.
    is_client = isinstance(client, SYNCHRONOUS + ASYNCHRONOUS)
    if not isinstance(given := is_client and client.get_connection_kwargs(), dict):
        raise _UnsupportedError(type(client).__name__)
    options = {key: value for key, value in given.items() if value}
    if isinstance(client, _CLUSTERS):
        kind = options.get("connection_class", _TLS[0] if "ssl" in options else _PLAIN[0])
    else:
        kind = client.connection_pool.connection_class
    if (unsupported := options.keys() & _UNSUPPORTED) or kind not in _PLAIN + _TLS:
        raise _UnsupportedError(
            ", ".join(sorted(unsupported)) or getattr(kind, "__name__", "a mock")
        )
    return options | {"ssl": kind in _TLS}


def _settings(options: Options) -> Options:
    timeout = options.get("socket_connect_timeout") or options.get("socket_timeout") or _MAX_TIMEOUT
    files = {ours: options.get(theirs) for ours, theirs in _FILES.items()}
    return {"connect_timeout": min(timeout, _MAX_TIMEOUT), **files}


def _server_url(options: Options, query: Options) -> str:
    db = options.get("db", 0)
    if "path" in options:
        login = _renamed(options, username="user", password="pass")
        return f"unix://{quote(options['path'])}?{urlencode({'db': db, **login, **query})}"
    return _url("", options, [_address(options)], f"/{db}", query)


def _sentinel_url(pool: Any, options: Options, query: Options) -> tuple[str, Options]:
    """Also returns the options, with any certificates that only the Sentinels were given."""
    if not isinstance(pool, redis.SentinelConnectionPool | redis.asyncio.SentinelConnectionPool):
        raise _UnsupportedError(type(pool).__name__)
    manager = pool.sentinel_manager
    if not pool.is_master:
        raise _UnsupportedError("a client from slave_for")
    if getattr(manager, "_force_master_ip", None):
        raise _UnsupportedError("force_master_ip")
    sentinels = [_options(sentinel) for sentinel in manager.sentinels]
    if not sentinels or any("path" in sentinel for sentinel in sentinels):
        raise _UnsupportedError("Sentinels without a host and a port")
    # A URL has one set of TLS settings.
    for name in ("ssl", *_FILES.values()):
        if values := {each[name] for each in (options, *sentinels) if name in each}:
            if len(values) > 1:
                raise _UnsupportedError(f"Sentinels whose {name} differs from the primary's")
            options = options | {name: values.pop()}
    login = _renamed(sentinels[0], username="sentinel_username", password="sentinel_password")
    path = f"/{quote(pool.service_name, safe=':')}/{options.get('db', 0)}"
    return _url("+sentinel", options, map(_address, sentinels), path, query | login), options


def _cluster_url(manager: Any, options: Options, query: Options) -> str:
    if manager.address_remap:
        raise _UnsupportedError("address_remap")
    nodes = list(manager.startup_nodes.values())  # Another thread may refresh them.
    hosts = sorted(_address({"host": node.host, "port": node.port}) for node in nodes)
    return _url("+cluster", options, hosts[:_MAX_CLUSTER_NODES], "", query)


def _tagged_prefix(key: bytes) -> bytes:
    """Returns the key up to the end of its hash tag, with any colon that follows."""
    if found := re.match(rb"[^{]*\{[^}]+\}:?(?=.)", key, re.DOTALL):
        return found[0]
    raise InvalidArgument(
        f"on a Cluster, the name {key!r:.200} needs a hash tag with text after it, as in"
        " '{locks}:name', because the keys that protect a lock must share its slot; clients"
        " exclude each other only under the same name, so stop any that use the old one first"
    )


def _url(topology: str, options: Options, hosts: Iterable[str], path: str, query: Options) -> str:
    scheme = "rediss" if options["ssl"] else "redis"
    user, password = options.get("username", ""), options.get("password", "")
    login = f"{quote(user, safe='')}:{quote(password, safe='')}@" if user or password else ""
    url = f"{scheme}{topology}://{login}{','.join(dict.fromkeys(hosts))}{path}"
    return f"{url}?{urlencode(query)}" if query else url


def _address(options: Options) -> str:
    host = options.get("host", "localhost")
    host = f"[{host}]" if ":" in host else host
    return f"{host}:{options.get('port', 6379)}"


def _renamed(options: Options, **names: str) -> Options:
    return {new: options[old] for old, new in names.items() if old in options}

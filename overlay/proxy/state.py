"""Describes haproxy's state as plain data, from which both its files and the runtime commands are generated.
Pure.
"""

import hashlib

import msgspec

from pyswarm.common.types import Domain, DomainOptions
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.types.proxy import ProxyServer

#: The suffix of the version of a certificate that has an RSA key.
RSA_MARK = "-rsa"


class ProxyBackend(msgspec.Struct, frozen=True):
    """One of haproxy's backends, with the route that it serves: some or all of a service's domains.

    ``servers`` are the tasks that get new requests, by their server names in haproxy. After the last such task has
    gone, new requests wait for another task, if one is expected. The backend stops delaying requests at
    ``holds_until_s``, a time of the monotonic clock, which is None while it delays none.
    """

    service_id: str
    service_name: str
    domains: tuple[Domain, ...]
    servers: dict[str, ProxyServer]
    holds_until_s: float | None = None
    options: DomainOptions = DomainOptions()
    redirect: str = ""


class Withdrawn(msgspec.Struct, frozen=True):
    """A haproxy server that gets no new requests, but may still have requests in flight. ``delete_at_s`` is the
    time of the monotonic clock from which it is due for deletion, and None as long as a route still lists its
    task.
    """

    server: ProxyServer
    delete_at_s: float | None = None


ServerKey = tuple[int, str]
"""The number of a backend, and the name of a server in it."""


class ProxyState(msgspec.Struct, frozen=True):
    """The whole state of haproxy: settings, backends with their servers, and certificates. ``withdrawn`` has the
    servers that get no new requests but are not deleted yet, by backend number and name.

    The backends are numbered from 0 to ``backend_count - 1``. haproxy cannot add a backend without a reload, so
    the numbers that are in neither ``backends`` nor ``withdrawn`` are spares. ``certificates`` maps each domain
    name to a digest of its PEM text, followed by ``-rsa`` if the key is an RSA key.
    """

    settings: ProxySettings
    backend_count: int = 0
    backends: dict[int, ProxyBackend] = {}
    withdrawn: dict[int, dict[str, Withdrawn]] = {}
    certificates: dict[str, str] = {}


def withdrawn_keys(state: ProxyState) -> set[ServerKey]:
    """Returns the backend number and name of every withdrawn server, which gets no new requests."""
    return {(number, name) for number, servers in state.withdrawn.items() for name in servers}


def holding(state: ProxyState) -> set[int]:
    """Returns the numbers of the backends that hold (delay) requests until a task is ready."""
    return {number for number, backend in state.backends.items() if backend.holds_until_s is not None}


def digest(text: str) -> str:
    """Returns the first 32 hexadecimal digits of the SHA-256 hash of ``text``."""
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def server_name(server: ProxyServer) -> str:
    """Returns haproxy's name for a task's server: the task's ID, a dot, and a digest of its address, port, source
    address and protocol.

    haproxy cannot change the source address of a server, so a task that is reached differently gets a new server.
    """
    reached = f"{server.addr} {server.port} {server.source_addr}{' h2c' if server.is_h2c else ''}"
    return f"{server.task_id}.{digest(reached)[:8]}"

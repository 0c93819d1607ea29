"""What haproxy holds, as plain data. Its files and the runtime commands are both made from this. Pure."""

import hashlib

import msgspec

from pyswarm.common.types import Domain, DomainOptions
from pyswarm.common.types.proxy import ProxySettings
from pyswarm.overlay.types.proxy import ProxyServer

#: Ends the version of a certificate with an RSA key.
RSA_MARK = "-rsa"


class ProxyBackend(msgspec.Struct, frozen=True):
    """A service in one of haproxy's backends. ``servers`` are its ready tasks, by `server_name`. After the last
    of them has gone, new requests are held until ``holds_until_s``, a time of the monotonic clock."""

    service_id: str
    service_name: str
    domains: tuple[Domain, ...]
    servers: dict[str, ProxyServer]
    holds_until_s: float | None = None
    options: DomainOptions = DomainOptions()
    redirect: str = ""


class Withdrawn(msgspec.Struct, frozen=True):
    """A server that gets no new requests, but may still have some. ``delete_at_s`` is a time of the monotonic
    clock, and None as long as its task may run."""

    server: ProxyServer
    delete_at_s: float | None = None


ServerKey = tuple[int, str]
"""The number of a backend, and the name of a server in it."""


class ProxyState(msgspec.Struct, frozen=True):
    """The backends are numbered from 0 to ``backend_count - 1``. haproxy cannot add one without a reload, so those
    that are not in ``backends`` are spares. ``certificates`` has a version of each name's PEM."""

    settings: ProxySettings
    backend_count: int = 0
    backends: dict[int, ProxyBackend] = {}
    withdrawn: dict[int, dict[str, Withdrawn]] = {}
    certificates: dict[str, str] = {}


def withdrawn_keys(state: ProxyState) -> set[ServerKey]:
    """All withdrawn servers."""
    return {(number, name) for number, servers in state.withdrawn.items() for name in servers}


def holding(state: ProxyState) -> set[int]:
    """The numbers of the backends that hold requests."""
    return {number for number, backend in state.backends.items() if backend.holds_until_s is not None}


def digest(text: str) -> str:
    """A short text that differs for different texts."""
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def server_name(server: ProxyServer) -> str:
    """The task's id, and after a dot something that changes with its addresses: haproxy cannot change the source
    address of a server, so it gets a new one."""
    reached = f"{server.addr} {server.port} {server.source_addr}{' h2c' if server.is_h2c else ''}"
    return f"{server.task_id}.{digest(reached)[:8]}"

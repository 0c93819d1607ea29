"""Checks the ports that services publish, and chooses a number for each ``ingress`` port that has none. Pure.

1. A port number that a service already publishes with the same protocol and mode is not checked again.
2. No service may newly publish a port that is reserved for pyswarm itself (``own_ports``). In ``host`` mode,
   that includes the ports on which synchronous volumes are replicated.
3. Services may share a port only if all publish it in ``host`` mode, as their tasks then run on different nodes.
4. A new port in ``ingress`` mode is refused if a host that is not away reports a listener on it, or if a Docker
   Engine has chosen it for another service's task. A name server on an IPv4 loopback address does not count.
5. A port in ``ingress`` mode without a number gets one from 30000 to 32767: its former number if possible, or else
   the first free one. In ``host`` mode, the Docker Engine of each task's host chooses a missing number.
6. A port that an update with canaries has removed stays reserved for the stable version until the promotion.

An ``ingress`` port that is in use is refused when the service is created or changed, because nothing would report
it later: every host forwards the port to the service, whatever else listens there.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from pyswarm.common.drbd.replication_network import replication_port
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.network.resolver import RESOLVER_SOCKET_PORT
from pyswarm.common.services.host_ports import listening_against_mesh
from pyswarm.common.services.published_ports import (
    ports_of,
)
from pyswarm.common.services.service_versions import held_ports, versions_of
from pyswarm.common.types import Node, PortConfig, Service, Task
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.allocator.transports import uses_wireguard, wireguard_port

#: The range from which ports are chosen, as in Docker.
FIRST_DYNAMIC: Final = 30_000
LAST_DYNAMIC: Final = 32_767

PortKey = tuple[str, int]
"""(protocol, published port)"""

#: The default ports that are reserved for pyswarm itself. They are kept free on every host, whatever its
#: present role.
_OWN: Final = {
    ("tcp", RESOLVER_SOCKET_PORT): "the resolver",
    ("udp", RESOLVER_SOCKET_PORT): "the resolver",
    ("tcp", 2377): "managers",
    ("tcp", 2378): "joining nodes",
    ("tcp", 2379): "etcd",
    ("tcp", 2380): "etcd",
    ("tcp", 9323): "metrics",
}


def allocate_ports(view: View, service: Service, visible: View) -> tuple[PortConfig, ...]:
    """Checks the ports in a service's spec, and returns them with a number chosen for each ingress port that has
    none.

    Ports that the service has already are kept without a check, because hosts may listen on them for this very
    service. Raises InvalidArgument for a port that is taken or reserved, and FailedPrecondition if none is left to
    choose from. Errors name only services in ``visible``, the part of the store that the calling user may see.
    """
    wanted = ports_of(versions_of(service).newest.spec)
    if not wanted:
        return ()
    before = view.services.get(service.id)
    known = {(_key(port), port.publish_mode) for port in before.endpoint.ports} if before is not None else set()
    others = [other for other in view.services.values() if other.id != service.id]
    # A host that is away does not count as listening on anything.
    nodes = [node for node in view.nodes.values() if not node.status.is_away]
    own = own_ports(view)
    new = [port for port in wanted if port.published_port and (_key(port), port.publish_mode) not in known]
    taken = {_key(port) for other in others for port in held_ports(other)} | own.keys()
    if new:
        # The ports in use are indexed first, as there may be a thousand new ports.
        holders, engine_chosen = _holders(others), _engine_chosen_ports(view, others)
        listeners = {text: node for node in reversed(nodes) for text in listening_against_mesh(node.description)}
        reserved = {"ingress": own, "host": own | _replication_ports(view)}
        for port in new:
            if (owner := reserved[port.publish_mode].get(_key(port))) is not None:
                in_use = {*taken, *engine_chosen, *map(_key, wanted)}
                raise _reserved_refusal(port, owner, _free_numbers(port.protocol, in_use, set(listeners)))
            _check_free(port, holders.get(_key(port), ()), listeners, visible)
            _check_not_engine_chosen(port, engine_chosen, visible)
    return _choose(wanted, held_ports(before) if before is not None else (), taken, nodes)


def _holders(services: Iterable[Service]) -> dict[PortKey, list[tuple[Service, PortConfig]]]:
    found: dict[PortKey, list[tuple[Service, PortConfig]]] = {}
    for service in services:
        for port in held_ports(service):
            found.setdefault(_key(port), []).append((service, port))
    return found


def _engine_chosen_ports(view: View, services: Iterable[Service]) -> dict[PortKey, tuple[Service, Task]]:
    """Returns the ports of the tasks of services that let the engines choose a port in ``host`` mode, each with
    its service and task. Only the tasks know these numbers.
    """
    found: dict[PortKey, tuple[Service, Task]] = {}
    for service in services:
        if not any(p.publish_mode == "host" and not p.published_port for p in service.endpoint.ports):
            continue
        for task in view.tasks.by_service(service.id):
            if task.status.state.ended:
                continue
            for port in task.status.port_status:
                found.setdefault(_key(port), (service, task))
    return found


def _replication_ports(view: View) -> dict[PortKey, str]:
    """Returns the ports on which DRBD may listen, each with its purpose. DRBD has addresses of its own, which the
    routing mesh leaves alone. But in ``host`` mode, the engine binds a port on all addresses.
    """
    states = (volume.replication.synchronous for volume in view.volumes.values())
    return {("tcp", replication_port(state.roles.resource)): "a synchronous standby" for state in states if state}


def _reserved_refusal(port: PortConfig, owner: str, free_numbers: Iterator[int]) -> InvalidArgument:
    example = f", such as {number}" if (number := next(free_numbers, 0)) else ""
    return _refused(
        f"port '{port.published_port}' is used by pyswarm itself ({owner}, {port.protocol}): "
        f"choose another published port{example}"
    )


def _check_free(
    port: PortConfig,
    holders: Iterable[tuple[Service, PortConfig]],
    listeners: Mapping[str, Node],
    visible: View,
) -> None:
    """Raises InvalidArgument if a new port conflicts with another service's or, in ``ingress`` mode, with a
    listener on a host.
    """
    number = port.published_port
    for other, held in holders:
        # Services may share a port in ``host`` mode, as their tasks then run on different nodes.
        if "ingress" in (port.publish_mode, held.publish_mode):
            _refuse_if_hidden(port, other, visible)
            if held not in other.endpoint.ports:
                raise _refused(
                    f"port '{number}' is reserved for a rollback of service '{other.spec.name}': "
                    "choose another port, or take this port once the canaries of that service are promoted"
                )
            kind = "a host-published" if held.publish_mode == "host" else "an ingress"
            raise _refused(
                f"port '{number}' is already in use by service '{other.spec.name}' ({other.id}) as {kind} port"
            ).held_by(other.spec.name)
    if port.publish_mode == "host":
        return  # the scheduler looks for a node where the port is free
    if (node := listeners.get(f"{port.protocol}/{number}")) is not None:
        name = node.display_name
        raise _refused(
            f"port '{number}' is already in use on host '{name}', which listens on it ({port.protocol})"
        )


def _check_not_engine_chosen(
    port: PortConfig, engine_chosen: Mapping[PortKey, tuple[Service, Task]], visible: View
) -> None:
    """Raises InvalidArgument if an ingress port has a number that an engine has chosen for another service's
    task.
    """
    if port.publish_mode == "host" or _key(port) not in engine_chosen:
        return
    other, task = engine_chosen[_key(port)]
    _refuse_if_hidden(port, other, visible)
    raise _refused(
        f"port '{port.published_port}' is already in use by service '{other.spec.name}' ({other.id}) "
        f"as a host-published port of task {task.name}"
    ).held_by(other.spec.name)


def _refuse_if_hidden(port: PortConfig, holder: Service, visible: View) -> None:
    if holder.id not in visible.services:
        raise _refused(f"port '{port.published_port}' is already in use by another stack")


def _refused(reason: str) -> InvalidArgument:
    return InvalidArgument(f"rpc error: code = InvalidArgument desc = {reason}")


def _key(port: PortConfig) -> PortKey:
    return port.protocol, port.published_port


def own_ports(view: View) -> dict[PortKey, str]:
    """Returns the ports that are reserved for pyswarm itself on the hosts, each with its purpose, such as
    ``("tcp", 2377): "managers"``. They include any non-default ports on which managers listen.
    """
    cluster = view.cluster
    found = {**_OWN, ("udp", cluster.data_path_port if cluster is not None else 4789): "overlay networks"}
    if uses_wireguard(view):
        found["udp", wireguard_port(view)] = "encrypted networks"
    for node in view.nodes.managers():
        port = node.manager_status.addr.rpartition(":")[2] if node.manager_status is not None else ""
        if port:
            found |= {("tcp", int(port)): "managers", ("tcp", int(port) + 1): "joining nodes"}
    return found


def require_unpublished(view: View, port: int) -> None:
    """Raises InvalidArgument if a service publishes the TCP port on which a new manager is to listen, or the port
    after it, on which the manager would accept joining nodes.
    """
    for service in view.services.values():
        for held in held_ports(service):
            if held.protocol == "tcp" and held.published_port in (port, port + 1):
                raise InvalidArgument(
                    f"port {held.published_port} is published by service {service.spec.name}: this host needs "
                    f"{port} and {port + 1} for itself, choose others with --listen-addr"
                )


def _choose(
    wanted: Sequence[PortConfig], held: Sequence[PortConfig], taken: set[PortKey], nodes: Iterable[Node]
) -> tuple[PortConfig, ...]:
    """Returns the ``wanted`` ports of a service, with a number for each ``ingress`` port whose published port is
    0. Such a port keeps its number in ``held``, the service's present ports, if that is from 30000 to 32767 and
    not otherwise needed. Or else it gets the first number of that range that is neither ``taken`` nor listened on
    by one of the ``nodes``. Raises FailedPrecondition if no number is left.

    Ports in ``host`` mode stay as they are, as the Docker Engine of each task's host chooses.
    """
    dynamic = {port for port in wanted if port.publish_mode == "ingress" and not port.published_port}
    if not dynamic:
        return tuple(wanted)
    taken = taken | {_key(port) for port in wanted if port.published_port}
    kept = [port for port in held if _in_range(port) and _key(port) not in taken]
    taken |= {_key(port) for port in kept}
    listening = {text for node in nodes for text in node.description.listening}
    free = {port.protocol: _free_numbers(port.protocol, taken, listening) for port in dynamic}
    former: dict[PortConfig, list[int]] = {}
    for port in kept:
        former.setdefault(replace(port, published_port=0), []).append(port.published_port)
    chosen: list[PortConfig] = []
    for port in wanted:
        if port in dynamic:
            number = former[port].pop(0) if former.get(port) else next(free[port.protocol], 0)
            if not number:
                raise FailedPrecondition(
                    f"no free port is left from {FIRST_DYNAMIC} to {LAST_DYNAMIC} ({port.protocol}) to publish"
                )
            port = replace(port, published_port=number)
        chosen.append(port)
    return tuple(chosen)


def _in_range(port: PortConfig) -> bool:
    return port.publish_mode == "ingress" and FIRST_DYNAMIC <= port.published_port <= LAST_DYNAMIC


def _free_numbers(protocol: str, taken: set[PortKey], listening: set[str]) -> Iterator[int]:
    for number in range(FIRST_DYNAMIC, LAST_DYNAMIC + 1):
        if (protocol, number) not in taken and f"{protocol}/{number}" not in listening:
            yield number

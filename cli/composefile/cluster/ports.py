"""Translates a service's published ports. A port that the Compose file publishes on a specific address, such as
127.0.0.1, is opened on that address only. Pure.
"""

from ipaddress import ip_address

from pyswarm.cli.composefile.cluster.networks import BINDING_OPTION
from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.convert.stack import Stack
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.ports import check_port, check_target, port_range
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.cli.specs.ipv6_ports import relayed_smtp_ports, withheld_smtp_ports
from pyswarm.cli.specs.ports import MAX_PORTS
from pyswarm.common.docker.labels import DUAL_STACK_LABEL, IPV4_ONLY_LABEL, IPV6_ONLY_LABEL
from pyswarm.common.services.port_families import port_key

ALL_IPV4, ALL_IPV6 = "0.0.0.0", "::"  # noqa: S104 - compared with what a file says
#: A key of a translated port. Its value is the set of the unspecified addresses on which the file publishes the
#: port, in which an empty text stands for a binding without an address.
_WILDCARDS = "wildcards"


def ports(name: str, model: Config, network_mode: str, notices: Notices) -> list[Config]:
    """Returns the ports that the Compose service ``name`` publishes in a swarm, each in mode ``ingress`` or
    ``host``. The list is empty if Docker would ignore the ports, as with ``network_mode: host``. Raises
    InvalidValue.
    """
    service = model["services"][name]
    if not service.get("ports"):
        return []
    networks = [model["networks"][key] for key in service.get("networks", {})]
    if network_mode in ("host", "none"):
        notices.add(f"ports are ignored with network_mode: {network_mode}, as on one host", name)
        return []
    if networks and all(network.get("internal") and network.get("driver") != "overlay" for network in networks):
        notices.add("ports are ignored, as on one host, because all of the service's networks are internal", name)
        return []
    address = default_address(service, model)
    # The routing mesh leads to virtual IPs on overlay networks only.
    has_mesh = not network_mode and service.get("deploy", {}).get("endpoint_mode", "").lower() != "dnsrr"
    by_number: dict[object, list[Config]] = {}
    for index, given in enumerate(service["ports"]):
        try:
            port = _port(name, {"host_ip": address, **given}, has_mesh, notices)
            # A port without a published number never conflicts with another port.
            identity = (port["published"], port["protocol"]) if port["published"] else index
            by_number[identity] = _with_binding(name, by_number.get(identity, []), port, notices)
        except ValueError as exc:
            raise InvalidValue(str(exc), "services", name, "ports", str(index)) from exc
    found = [port for bindings in by_number.values() for port in bindings]
    if len(found) > MAX_PORTS:
        text = f"{len(found)} ports are given, at most {MAX_PORTS} are allowed: use network_mode: host"
        raise InvalidValue(text, "services", name, "ports")
    return [_with_engine_address(port) for port in found]


def default_address(service: Config, model: Config) -> str:
    """Returns the address that a network of the service sets for ports which name none, or an empty text."""
    for key in service.get("networks", {}):
        address: str = model.get("networks", {}).get(key, {}).get("driver_opts", {}).get(BINDING_OPTION, "")
        if address:
            # To the engine, 0.0.0.0 in this option means both IP versions.
            return "" if address == ALL_IPV4 else address
    return ""


def family_labels(translated_ports: list[Config]) -> dict[str, str]:
    """Returns the service labels that list the routing mesh's ports which are published for only IPv4, or only
    IPv6, and the ports of any mode for which the file asks for IPv6 besides IPv4.
    """
    wildcards: dict[str, set[str]] = {}
    for port in translated_ports:
        if port["mode"] == "ingress":
            key = port_key(port["protocol"], port["published"], port["target"])
            wildcards.setdefault(key, set()).update(port[_WILDCARDS])
    labels = {}
    for label, address in ((IPV4_ONLY_LABEL, ALL_IPV4), (IPV6_ONLY_LABEL, ALL_IPV6)):
        if keys := [key for key, addresses in wildcards.items() if addresses == {address}]:
            labels[label] = ",".join(sorted(keys))
    dual_stack = {
        port_key(port["protocol"], port["published"], port["target"])
        for port in translated_ports
        if port.get(_WILDCARDS, set()) > {ALL_IPV6}
    }
    if dual_stack:
        labels[DUAL_STACK_LABEL] = ",".join(sorted(dual_stack))
    return labels


def smtp_notices(stack: Stack, *, has_ipv6_ports: bool) -> list[str]:
    """Returns the notices for the project's services whose port 25 is relayed over IPv6. ``has_ipv6_ports`` is the
    swarm's setting.
    """
    notices = Notices()
    for spec in stack.services:
        name = spec["Name"].removeprefix(f"{stack.name}_")
        for published, target in relayed_smtp_ports(spec, is_on=has_ipv6_ports):
            notices.declare("smtp-over-ipv6", name, port=published, target=target)
    return notices.lines()


def withheld_smtp_notices(stack: Stack, *, has_ipv6_ports: bool) -> Notices:
    """Returns the notices for the project's services whose port 25 is closed over IPv6, because the file does not
    ask for IPv6. ``has_ipv6_ports`` is the swarm's setting.
    """
    notices = Notices()
    for spec in stack.services:
        name = spec["Name"].removeprefix(f"{stack.name}_")
        for published, target in withheld_smtp_ports(spec, is_on=has_ipv6_ports):
            notices.declare("smtp-without-ipv6", name, port=published, target=target)
    return notices


def asks_mesh_for_ipv6(translated_ports: list[Config]) -> bool:
    """Returns whether the file names the address ``[::]`` for any port of the routing mesh."""
    return any(port["mode"] == "ingress" and ALL_IPV6 in port[_WILDCARDS] for port in translated_ports)


def _with_engine_address(port: Config) -> Config:
    """Returns the port, with ``host_ip`` set to ``0.0.0.0`` or ``::`` if it is in mode ``host`` and published for
    only that IP version.
    """
    if port["mode"] == "host" and port.get(_WILDCARDS) in ({ALL_IPV4}, {ALL_IPV6}):
        return {**port, "host_ip": min(port[_WILDCARDS])}
    return port


def _port(name: str, given: Config, has_mesh: bool, notices: Notices) -> Config:
    """Converts one published port of a Compose service to its form for a swarm. A port on a specific address gets
    the mode ``host``, and so does any port if the service cannot use the routing mesh (``has_mesh`` is false).
    Raises ValueError.
    """
    protocol, mode = given.get("protocol", "tcp").lower(), given.get("mode", "ingress")
    if protocol not in ("tcp", "udp"):
        raise ValueError(f'the protocol "{protocol}" is not supported in a swarm: tcp and udp are')
    if mode not in ("ingress", "host"):
        raise ValueError(f'the mode "{mode}" is none of ingress, host')
    published = port_range(given.get("published") or "0", check_port)
    if len(published) > 1:
        notices.declare("port-range", name, port=published[0], ports=given["published"])
    port = {"target": check_target(given.get("target", 0)), "published": published[0], "protocol": protocol}
    address = ip_address(given["host_ip"] or "::")
    if address.is_unspecified:
        if mode == "ingress" and not has_mesh:
            notices.declare("ports-without-mesh", name)
        wildcard = str(address) if given["host_ip"] else ""
        return {**port, "mode": mode if has_mesh else "host", _WILDCARDS: {wildcard}}
    notices.declare("port-on-loopback" if address.is_loopback else "port-on-address", name, address=address)
    return {**port, "mode": "host", "host_ip": str(address)}


def _with_binding(name: str, bindings: list[Config], port: Config, notices: Notices) -> list[Config]:
    """Adds ``port`` to the ``bindings`` that have its number and protocol, and returns the result.

    Entries on wildcard addresses, such as ``0.0.0.0``, are merged if they have the same target and mode. An entry
    on a single address can have a second entry for the other IP version. Raises ValueError for any other entries.
    """
    if not bindings or port in bindings:
        return bindings or [port]
    first = bindings[0]
    if len(bindings) == 1:
        if _WILDCARDS in first and _WILDCARDS in port:
            if first == {**port, _WILDCARDS: first[_WILDCARDS]}:
                return [{**first, _WILDCARDS: first[_WILDCARDS] | port[_WILDCARDS]}]
        elif first["target"] == port["target"] and {_address(first), _address(port)} == {"127.0.0.1", "::1"}:
            # Projects rely on this to start on hosts without IPv6, whose engines refuse a port on ::1.
            notices.declare("port-on-both-loopbacks", name, port=port["published"])
            return [{**first, "host_ip": "127.0.0.1"}]
        elif _address(first) and _address(port) and (":" in _address(first)) != (":" in _address(port)):
            return [_on_task_host(name, first, notices), _on_task_host(name, port, notices)]
    raise ValueError(
        f"a service in a swarm publishes port {port['published']}/{port['protocol']} only once, "
        "or on one IPv4 address and one IPv6 address"
    )


def _address(port: Config) -> str:
    """Returns the only address of a translated port, or an empty text if the port is for both IP versions."""
    addresses = port.get(_WILDCARDS) or {port["host_ip"]}
    return str(min(addresses)) if len(addresses) == 1 else ""


def _on_task_host(name: str, port: Config, notices: Notices) -> Config:
    """Returns one port of a pair in mode ``host``, as the routing mesh cannot share a number with that mode."""
    if port["mode"] == "ingress":
        notices.declare("port-beside-address", name, port=port["published"], address=_address(port))
    return {**port, "mode": "host"}

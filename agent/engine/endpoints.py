"""Translates a container's networks, published ports and name servers to and from the engine's API. Pure."""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from pyswarm.agent.engine.api import Attachment
from pyswarm.common.network.interfaces import EGRESS_KEY, INTERFACE_OPTION, interface_names
from pyswarm.common.types import ENGINE_NETWORKS, PortConfig, Task
from pyswarm.common.types.container import DNSConfig
from pyswarm.overlay.api import name_servers

#: The first API version in which one call creates a container on several networks, with a MAC address for each.
#: With earlier versions the agent sets no MAC address, and the engine derives one from the IP address.
MAC_API = (1, 44)

#: The name of the egress network, through which containers with overlay networks reach the outside and are
#: published. Only under this name does the engine keep the network's addresses out of /etc/hosts, where software
#: looks for the address to tell its peers (ADR 0004). On hosts that were in Docker's own swarm the network exists
#: already, and is used as it is.
EGRESS = "docker_gwbridge"

#: How the engine writes that a port is published on all addresses.
_ANY = ("0.0.0.0", "::")  # noqa: S104 - compared, not bound
_TCP_PORT = re.compile("([0-9]{1,5})(?:/tcp)?", re.IGNORECASE)


def endpoint(attachment: Attachment, api: tuple[int, int]) -> dict[str, Any]:
    """Returns the engine's endpoint settings for one network of a container: IP address, driver options, and the
    MAC address if the API version ``api`` accepts one.
    """
    settings: dict[str, Any] = {"IPAMConfig": {"IPv4Address": attachment.addr}}
    if attachment.mac and api >= MAC_API:
        settings["MacAddress"] = attachment.mac
    if attachment.options:
        settings["DriverOpts"] = attachment.options
    return settings


def endpoints(attachments: Sequence[Attachment], api: tuple[int, int], *, egress: bool) -> dict[str, Any]:
    """Returns the ``EndpointsConfig`` for creating a container, by network name. It has all of the container's
    networks, or only the first if the API version accepts only one. With all networks, it also names their
    interfaces.
    """
    if api < MAC_API:
        attachments, egress = attachments[:1], False
    found = {attachment.network.name: endpoint(attachment, api) for attachment in attachments}
    if egress and found:
        found[EGRESS] = {}
    if found and api >= MAC_API:
        options = {attachment.network.name: attachment.options for attachment in attachments}
        for network, name in interface_names(options, egress=egress).items():
            settings = found[EGRESS if network == EGRESS_KEY else network]
            settings["DriverOpts"] = {**settings.get("DriverOpts", {}), INTERFACE_OPTION: name}
    return found


def port_bindings(task: Task) -> dict[str, list[dict[str, str]]]:
    """Returns the engine's ``PortBindings`` for a task's ports of mode ``host``. The engine chooses the host port
    where the task has none.
    """
    bindings: dict[str, list[dict[str, str]]] = {}
    for port in task.ports:
        if port.publish_mode == "host":
            number = str(port.published_port) if port.published_port else ""
            binding = {"HostPort": number}
            if port.host_ip:
                binding["HostIp"] = port.host_ip
            bindings.setdefault(f"{port.target_port}/{port.protocol}", []).append(binding)
    return bindings


def exposed_tcp_ports(exposed: Iterable[str]) -> list[int]:
    """Returns the valid TCP port numbers among an image's ``ExposedPorts``, sorted. The image's author may have
    written anything there.
    """
    numbers = {int(found[1]) for key in exposed if (found := _TCP_PORT.fullmatch(key))}
    return sorted(number for number in numbers if 0 < number < 2**16)


def host_ports(shown: Mapping[str, Any]) -> tuple[PortConfig, ...]:
    """Returns the ports that a container publishes on this host, given the engine's ``NetworkSettings.Ports``. A
    port that is published on all IPv4 and all IPv6 addresses is listed once.
    """
    found: dict[PortConfig, None] = {}
    for key, bindings in shown.items():
        target, _, protocol = key.partition("/")
        for binding in bindings or ():
            published = str(binding.get("HostPort") or "")
            if target.isdecimal() and published.isdecimal():
                addr = str(binding.get("HostIp") or "")
                port = PortConfig(
                    protocol=protocol or "tcp",
                    target_port=int(target),
                    published_port=int(published),
                    publish_mode="host",
                    host_ip="" if addr in _ANY else addr,
                )
                found[port] = None
    return tuple(sorted(found, key=lambda p: (p.protocol, p.published_port, p.target_port)))


def network_mode(task: Task, attachments: Sequence[Attachment]) -> str:
    """Returns the ``NetworkMode`` of a task's container.

    The result is empty for the engine's default.
    """
    if task.spec.pyswarm.network_service:
        return f"container:{task.network_container}"
    if attachments:
        return attachments[0].network.name
    return next((a.target for a in task.spec.networks if a.target in ENGINE_NETWORKS), "")


def dns(spec: DNSConfig, attachments: Sequence[Attachment], *, egress: bool) -> dict[str, Any]:
    """Returns the DNS settings of a container's ``HostConfig``: name servers, search domains and options.

    On an overlay network the engine's resolver, which knows only the containers of this host, forwards to the
    cluster's resolver, which in turn asks the user's servers.
    """
    ours = name_servers(attachments[0].network.gateway, egress=egress) if attachments else ()
    servers = list(ours or spec.nameservers)
    found = {"Dns": servers, "DnsSearch": list(spec.search), "DnsOptions": list(spec.options)}
    return {key: values for key, values in found.items() if values}


def extra_hosts(lines: Sequence[str]) -> list[str]:
    """Converts lines of a hosts file (``IP NAME...``) into the engine's ``ExtraHosts``, with one ``NAME:IP`` for
    each name.
    """
    found = []
    for line in lines:
        addr, *names = line.split() or [""]
        found += [f"{name}:{addr}" for name in names]
    return found

"""Parses published ports in short form: ``8080:80``, ``9000``, ``3000-3002:80-82/udp``,
``127.0.0.1:53:53/udp``."""

import ipaddress
import re
from collections.abc import Callable
from typing import Any, NamedTuple

_PROTOCOLS = ("tcp", "udp", "sctp")
MAX_PORT = 65535


class ShortPort(NamedTuple):
    """The parts of a port's short form, ``[IP:][PUBLISHED:]TARGET[/PROTOCOL]``, as text. ``ip`` is an address of
    the host.
    """

    ip: str
    published: str
    target: str
    protocol: str


def taken_apart(text: str) -> ShortPort:
    """Splits a port's short form, such as ``127.0.0.1:8080:80/tcp``, into its parts. Raises ValueError."""
    ports, separator, protocol = text.partition("/")
    if separator and protocol.lower() not in _PROTOCOLS:
        raise ValueError(f"invalid protocol: {protocol!r} is none of {', '.join(_PROTOCOLS)}")
    head, _, target = ports.rpartition(":")
    ip, published = "", head
    if ":" in head:
        ip, _, published = head.rpartition(":")
    if not target:
        raise ValueError(f"no port specified: {text}")
    return ShortPort(ip.strip("[]"), published, target, protocol.lower() or "tcp")


def check_address(ip: str) -> str:
    """Returns the address of a port. Raises ValueError for text that is neither empty nor an IP address."""
    if ip:
        ipaddress.ip_address(ip)
    return ip


def check_port(port: int) -> int:
    """Returns a published port's number, where 0 means any port. Raises ValueError if it is out of range."""
    if not 0 <= port <= MAX_PORT:
        raise ValueError(f"invalid port {port}: ports are numbers from 1 to {MAX_PORT}")
    return port


def check_target(port: int) -> int:
    """Returns the number of a container's port. Raises ValueError unless it is from 1 to 65535."""
    if port == 0:
        raise ValueError(f"invalid port 0: ports are numbers from 1 to {MAX_PORT}")
    return check_port(port)


def port_range(text: str, check: Callable[[int], int]) -> range:
    """Parses ``80`` or ``8000-8009`` into a range of ports, and validates both ends with ``check``. Raises
    ValueError.
    """
    first, separator, last = text.partition("-")
    numbers = (first, last) if separator else (first, first)
    if not all(re.fullmatch(r"[0-9]{1,10}", number) for number in numbers):
        raise ValueError(
            f"invalid port {text!r}: ports are numbers from 1 to {MAX_PORT}, or ranges like 8000-8009"
        )
    found = range(check(int(numbers[0])), check(int(numbers[1])) + 1)
    if not found:
        raise ValueError(f"invalid port range {text}: it ends before it begins")
    return found


def _ranges(short: ShortPort) -> tuple[range, range]:
    """Returns the container's ports and the published ports of a short form. The second range is empty if no
    published port is given. Raises ValueError.
    """
    check_address(short.ip)
    targets = port_range(short.target, check_target)
    published = port_range(short.published, check_port) if short.published else range(0)
    if published and len(targets) not in (1, len(published)):
        raise ValueError(
            f"invalid ranges specified for container and host Ports: {short.target} and {short.published}"
        )
    return targets, published


def from_short(given: str | int | float) -> list[dict[str, Any]]:
    """Converts a port's short form in a stack file to long forms, one for each port of a range. Raises
    ValueError.
    """
    short = taken_apart(given if isinstance(given, str) else f"{given:g}")
    targets, published = _ranges(short)
    if not published:
        return [_long(target, 0, short) for target in targets]
    if len(targets) == 1:
        # Several published ports may lead to the same port of the container.
        return [_long(targets[0], port, short) for port in published]
    return [_long(*pair, short) for pair in zip(targets, published, strict=True)]


def from_compose_short(text: str) -> list[dict[str, Any]]:
    """Converts a port's short form in a Compose file to long forms, one for each port of the container.

    Unlike in a stack file, a published range with a single target means any one port of that range. Raises
    ValueError.
    """
    short = taken_apart(text.removesuffix("/"))
    targets, published = _ranges(short)
    found = []
    for index, target in enumerate(targets):
        port: dict[str, Any] = {"target": target, "protocol": short.protocol}
        if short.ip:
            port["host_ip"] = short.ip
        if published:
            is_choice = len(published) > len(targets)
            port["published"] = f"{published[0]}-{published[-1]}" if is_choice else str(published[index])
        found.append(port)
    return sorted(found, key=lambda port: str(port["target"]))


def _long(target: int, published: int, short: ShortPort) -> dict[str, Any]:
    port: dict[str, Any] = {"mode": "ingress", "target": target}
    if short.ip:
        port["host_ip"] = short.ip
    if published:
        port["published"] = published
    return {**port, "protocol": short.protocol}

"""Parses, changes and shows the published ports of services, mostly as Docker's client does."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

import click

from pyswarm.cli.parsing.base import ParsedType, flag_names
from pyswarm.cli.shared.errors import UsageError
from pyswarm.common.text import is_number

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task
    from pyswarm.cli.api.types.specs import PortConfig


#: The largest number of ports that the managers accept for a service.
MAX_PORTS = 1_000
_LAST_PORT = 65_535
_PROTOCOLS = ("tcp", "udp", "sctp")
_MODES = ("ingress", "host")


def parse_publish(text: str) -> list[PortConfig]:
    """Parses ``8080:80/udp``, ``8000-8002:80-82`` or ``target=80,published=8080,mode=host`` into the API's ports.
    Raises ValueError, mostly with Docker's message.
    """
    return [_long_form(text)] if "=" in text else _short_form(text)


def _ports_up_to(
    max_ports: int,
) -> Callable[[click.Context, click.Parameter, Sequence[str]], list[list[PortConfig]]]:
    """Returns a click callback that parses all values of a port option, and refuses more than ``max_ports`` ports
    in all.

    The callback counts after each value, because each may be a wide range.
    """

    def parse(ctx: click.Context, param: click.Parameter, texts: Sequence[str]) -> list[list[PortConfig]]:
        found: list[list[PortConfig]] = []
        count = 0
        for text in texts:
            found.append(ParsedType("port", parse_publish).convert(text, param, ctx))
            count += len(found[-1])
            if count > max_ports:
                cause = f"at most {max_ports} ports are allowed"
                raise UsageError(f'invalid argument "{text}" for "{flag_names(param)}" flag: {cause}')
        return found

    return parse


ports_to_publish = _ports_up_to(MAX_PORTS)
ports_to_remove = _ports_up_to(_LAST_PORT * len(_PROTOCOLS))


def _long_form(text: str) -> PortConfig:
    port: PortConfig = {"Protocol": "tcp", "TargetPort": 0, "PublishMode": "ingress"}
    for field in text.lower().split(","):
        key, separator, value = field.partition("=")
        if not separator or not key:
            raise ValueError(f"invalid field: {field}")
        match key:
            case "protocol":
                if value not in _PROTOCOLS:
                    raise ValueError(f"invalid protocol value '{value}'")
                port["Protocol"] = value
            case "mode":
                if value not in _MODES:
                    raise ValueError(f"invalid publish mode value ({value}): must be either 'ingress' or 'host'")
                port["PublishMode"] = value
            case "target":
                port["TargetPort"] = _number(value, "target port")
            case "published":
                if number := _number(value, "published port"):
                    port["PublishedPort"] = number
            case "host_ip":
                port["HostIP"] = _address(value)
            case _:
                raise ValueError(f"invalid field key: {key}")
    if not port["TargetPort"]:
        raise ValueError("missing mandatory field 'target'")
    if "HostIP" in port and port["PublishMode"] != "host":
        raise ValueError("host_ip is for mode=host: in mode ingress every host answers on all of its addresses")
    return port


def _address(text: str) -> str:
    import ipaddress  # It is imported here, as the commands that list services use this module without it.

    try:
        return str(ipaddress.ip_address(text.strip("[]")))
    except ValueError as exc:
        raise ValueError(f"invalid host_ip ({text}): value must be an IP address") from exc


def _number(text: str, what: str) -> int:
    if not is_number(text):
        raise ValueError(f"invalid {what} ({text}): value must be an integer: invalid syntax")
    if len(text) > 5 or int(text) > _LAST_PORT:
        raise ValueError(f"invalid {what} ({text}): value must be an integer: value out of range")
    return int(text)


def _short_form(text: str) -> list[PortConfig]:
    spec, _, protocol = text.partition("/")
    protocol = protocol.partition("/")[0].lower() or "tcp"
    rest, _, container = spec.rpartition(":")
    address, _, host = rest.rpartition(":")
    if not container:
        raise ValueError(f"no port specified: {text}<empty>")
    targets = _span(container, "containerPort")
    published = _span(host, "hostPort") if host else range(0)
    if protocol not in _PROTOCOLS:
        raise ValueError(f"invalid proto: {protocol}")
    if address:
        raise ValueError("hostip is not supported")
    if published and len(targets) not in (1, len(published)):
        raise ValueError(f"invalid ranges specified for container and host Ports: {container} and {host}")
    if not published:
        return [_port(protocol, target, 0) for target in targets]
    if len(targets) == 1:
        return [_port(protocol, targets[0], number) for number in published]
    return [_port(protocol, target, number) for target, number in zip(targets, published, strict=True)]


def _port(protocol: str, target: int, published: int) -> PortConfig:
    port: PortConfig = {"Protocol": protocol, "TargetPort": target}
    if published:
        port["PublishedPort"] = published
    port["PublishMode"] = "ingress"
    return port


def _span(text: str, what: str) -> range:
    match = re.fullmatch(r"([0-9]{1,5})(?:-([0-9]{1,5}))?", text)
    if match is None:
        raise ValueError(f"invalid {what}: {text}")
    first, last = int(match[1]), int(match[2] or match[1])
    if not first <= last <= _LAST_PORT:
        raise ValueError(f"invalid {what}: {text}")
    return range(first, last + 1)


def changed_ports(
    present: Sequence[PortConfig], add: Iterable[list[PortConfig]], remove: Iterable[list[PortConfig]]
) -> list[PortConfig]:
    """Returns a service's ports after ``--publish-rm`` and ``--publish-add``.

    Ports are removed by target, protocol and mode, regardless of the published port. The result is sorted as
    Docker sorts it, so that the same ports give the same spec.
    """
    gone = {_target(port) for ports in remove for port in ports}
    kept = {_key(port): port for port in present if _target(port) not in gone}
    for ports in add:
        for port in ports:
            kept.setdefault(_key(port), port)
    return [kept[key] for key in sorted(kept)]


def unpublished(present: Sequence[PortConfig], remove: Iterable[list[PortConfig]]) -> list[str]:
    """Returns a phrase for each port of ``--publish-rm`` that the service does not have.

    An example is ``port of mode ingress with target 8080/tcp``. Ports are removed by their target port, and it is
    a common mistake to give the published port.
    """
    present_targets = {_target(port) for port in present}
    wanted = [_target(port) for ports in remove for port in ports]
    return [
        f"port of mode {mode} with target {target}/{protocol}"
        for target, protocol, mode in wanted
        if (target, protocol, mode) not in present_targets
    ]


def _target(port: PortConfig) -> tuple[int, str, str]:
    return port["TargetPort"], port.get("Protocol") or "tcp", port.get("PublishMode") or "ingress"


def _key(port: PortConfig) -> str:
    target, protocol, mode = _target(port)
    return f"{port.get('PublishedPort', 0)}:{target}/{protocol}/{mode}{port.get('HostIP', '')}"


def published_ports(service: Service) -> str:
    """Returns the text of a service's PORTS column: the ports that are published on every host, with consecutive
    ports as a range.
    """
    ports = [p for p in service.get("Endpoint", {}).get("Ports") or [] if p.get("PublishMode") == "ingress"]
    ports.sort(key=lambda p: (p.get("Protocol", "tcp"), p.get("PublishedPort", 0), p["TargetPort"]))
    shown: list[str] = []
    run: list[PortConfig] = []
    for port in ports:
        if run and not _continues(run, port):
            shown.append(_shown_run(run))
            run = []
        run.append(port)
    if run:
        shown.append(_shown_run(run))
    return ", ".join(shown)


def _continues(run: list[PortConfig], port: PortConfig) -> bool:
    """Returns whether ``port`` extends the range of ports in ``run``.

    It does if it has the same protocol, its published port is at most one higher, and its target is the next or
    always the same.
    """
    first, last = run[0], run[-1]
    published_step = port.get("PublishedPort", 0) - last.get("PublishedPort", 0)
    if port.get("Protocol") != last.get("Protocol") or published_step > 1:
        return False
    target = port["TargetPort"]
    return target == last["TargetPort"] + 1 or first["TargetPort"] == last["TargetPort"] == target


def _shown_run(run: list[PortConfig]) -> str:
    first, last = run[0], run[-1]
    published = _shown_span(first.get("PublishedPort", 0), last.get("PublishedPort", 0))
    target = _shown_span(first["TargetPort"], last["TargetPort"])
    return f"*:{published}->{target}/{first.get('Protocol', 'tcp')}"


def _shown_span(first: int, last: int) -> str:
    return f"{first}-{last}" if last > first else str(first)


def host_ports(task: Task) -> str:
    """Returns the text of a task's PORTS column: the ports that are published on the task's host."""
    ports = (task["Status"].get("PortStatus") or {}).get("Ports") or []
    shown = []
    for port in ports:
        published = f"{port.get('HostIP') or '*'}:{port.get('PublishedPort', 0)}"
        shown.append(f"{published}->{port['TargetPort']}/{port.get('Protocol', 'tcp')}")
    return ",".join(shown)


def pretty_ports(service: Service) -> list[str]:
    """Returns the lines about ports in ``service inspect --pretty``."""
    ports = service.get("Endpoint", {}).get("Ports") or []
    lines = ["Ports:"] if ports else []
    for port in ports:
        lines += [
            f" PublishedPort = {port.get('PublishedPort', 0)}",
            f"  Protocol = {port.get('Protocol', 'tcp')}",
            f"  TargetPort = {port['TargetPort']}",
            f"  PublishMode = {port.get('PublishMode', 'ingress')}",
        ]
        if port.get("HostIP"):
            lines.append(f"  HostIP = {port['HostIP']}")
    return lines

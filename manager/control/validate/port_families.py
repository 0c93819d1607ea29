"""Checks the labels that limit published ports to IPv4 or to IPv6, and warns of a relayed port 25. Pure."""

import re
from collections.abc import Iterator, Mapping

from pyswarm.common.docker.labels import (
    DUAL_STACK_LABEL,
    IPV4_ONLY_LABEL,
    IPV6_ONLY_LABEL,
    PORTS_ALLOW_LABEL,
    PROJECT_LABEL,
)
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.port_families import (
    FAMILY_LABELS,
    families_of,
    mesh_ports,
    names_port,
    parse_ports,
    port_key,
)
from pyswarm.common.text import excerpt
from pyswarm.common.types import PortConfig, Service, ServiceSpec

_LIKE_FAMILY_LABEL = re.compile(
    r"pyswarm.*?(?:v(?P<before>[46])[._-]?only|only[._-]?(?:ip)?v(?P<after>[46]))", re.I
)


def check_port_families(spec: ServiceSpec, present: ServiceSpec | None) -> None:
    """Raises InvalidArgument if a label that is meant to limit ports to one IP version would not do that.

    The labels that ``present``, the stored spec, has already are not checked, so that the service can be scaled.
    """
    stored = present.labels if present is not None else {}
    stored_on_containers = present.task_template.container_spec.labels if present is not None else {}
    for key in _changed(spec.task_template.container_spec.labels, stored_on_containers):
        if (meant := _label_meant_by(key)) and meant not in spec.labels:
            raise InvalidArgument(
                f"the label {excerpt(key)} of a container limits no port: give the service the label {meant} "
                "(deploy.labels, or --label)"
            )
    for key in _changed(spec.labels, stored):
        if key in FAMILY_LABELS:
            _check_value(spec, key, is_new=key not in stored)
        elif key == DUAL_STACK_LABEL:
            parse_ports(key, spec.labels[key])
        elif meant := _label_meant_by(key):
            raise InvalidArgument(f"unknown label {excerpt(key)}, which limits no port: did you mean {meant}?")


def family_warnings(service: Service, before: Service | None) -> Iterator[str]:
    """Yields a warning for each changed label with an entry that names no port of the routing mesh."""
    changed = _changed(service.spec.labels, before.spec.labels if before is not None else {})
    ports = [*mesh_ports(service.spec), *(port for port in service.endpoint.ports if port.publish_mode != "host")]
    for label in FAMILY_LABELS:
        if label not in changed:
            continue
        try:
            entries = parse_ports(label, service.spec.labels[label])
        except InvalidArgument:
            continue  # A rollback has brought back a value of release 0.6, which the status names.
        for entry in entries:
            if not any(names_port([entry], port) for port in ports):
                yield (
                    f"service {service.spec.name} publishes no port {entry.text} through the routing mesh, so the "
                    f"label {label} does not limit it"
                )
                break


def smtp_warnings(service: Service, before: Service | None, *, has_ipv6_ports: bool) -> Iterator[str]:
    """Yields a warning for each port 25 of the service that is relayed over IPv6 for everybody.
    ``has_ipv6_ports`` is the swarm's setting.

    Each ``compose up`` warns by itself, with the remedy for a Compose file. So a project's service gets this
    warning only for a port that an update adds.
    """
    allowed = service.endpoint.ports_allow
    if allowed and "::/0" not in allowed:
        return
    ports = _relayed_smtp_ports(service, has_ipv6_ports)
    if PROJECT_LABEL in service.spec.labels:
        known = _relayed_smtp_ports(before or service, has_ipv6_ports)
        ports = [port for port in ports if port not in known]
    for port in ports:
        remedy = f"add {port.published_port} to the service's label {IPV4_ONLY_LABEL}"
        if port.publish_mode == "host":
            remedy = f"list the allowed clients in the service's label {PORTS_ALLOW_LABEL}"
        yield (
            f"IPv6 clients of port {port.published_port} of service {service.spec.name} are relayed and look like "
            f"local clients, which a mail server may trust: to keep them out, {remedy}"
        )


def _relayed_smtp_ports(service: Service, is_on: bool) -> list[PortConfig]:
    families, found = families_of(service.spec, service.endpoint), []
    for port in service.endpoint.ports:
        host_ip = port.host_ip if port.publish_mode == "host" else None
        if families.relays_smtp(port.protocol, port.published_port, port.target_port, host_ip, is_on=is_on):
            found.append(port)
    return found


def _check_value(spec: ServiceSpec, label: str, *, is_new: bool) -> None:
    entries, ports = parse_ports(label, spec.labels[label]), mesh_ports(spec)
    if is_new and not entries:
        raise InvalidArgument(
            f"the label {label} is empty, and limits no port: give published ports, or remove it"
        )
    unlimited = [port for port in ports if not names_port(entries, port)]
    for entry in entries:
        for port in unlimited:
            is_target = port.target_port in entry.numbers and entry.protocol in ("", port.protocol)
            if is_target and not any(names_port([entry], other) for other in ports):
                raise InvalidArgument(
                    f"the label {label} has {entry.text}, which is a port of the container: give the published "
                    f"port as {port_key(port.protocol, port.published_port, port.target_port)}"
                )


def _changed(labels: Mapping[str, str], stored: Mapping[str, str]) -> list[str]:
    return [key for key, value in labels.items() if stored.get(key) != value]


def _label_meant_by(key: str) -> str:
    """Returns the label that limits ports to one IP version which ``key`` is or resembles, or ""."""
    found = _LIKE_FAMILY_LABEL.match(key)
    if found is None:
        return ""
    return IPV4_ONLY_LABEL if (found["before"] or found["after"]) == "4" else IPV6_ONLY_LABEL

"""Says over which IP versions a published port answers. Pure.

The rules:

- Without the swarm's setting ``--ipv6-ports``, every port of the routing mesh answers over IPv4 alone.
- With the setting, a port answers over both versions, unless a label of its service names the port. A host serves
  at most ``MAX_IPV6_PORTS`` ports over IPv6.
- IPv6 clients are relayed, and so look like local clients. A mail server relays mail for those, and the target of
  a domain believes their ``X-Forwarded-For``. So TCP port 25 and a port whose target serves a domain are withheld
  from IPv6, also in mode ``host``, unless the user asks for IPv6: with an IPv6 address, or with one of the
  labels ``ipv6-only`` and ``dual-stack``.
- ``compose up`` writes these labels for ``0.0.0.0:8080:80`` and ``[::]:8080:80``. Unlike a field of the port, a
  label outlasts an update by Docker's client, and restarts no task.
- A label lists ports such as ``25``, ``53/udp`` or ``8000-8010/tcp``, with commas or spaces between them. A port
  without a protocol stands for all protocols, and ``:80`` for the port with that target whose number the swarm
  chooses.
- A stored label that is not understood limits every port of its service, and asks for IPv6 on none.
- A rollback keeps a port's one IP version, and so does an update by Docker's client that lacks the label.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import TYPE_CHECKING, Final, NamedTuple

from pyswarm.common.docker.labels import DUAL_STACK_LABEL, IPV4_ONLY_LABEL, IPV6_ONLY_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt

if TYPE_CHECKING:
    from pyswarm.common.types import Endpoint, PortConfig, ServiceSpec, Task

FAMILY_LABELS: Final = (IPV4_ONLY_LABEL, IPV6_ONLY_LABEL)
#: The most ports that answer over IPv6, as each takes a process on every host.
MAX_IPV6_PORTS: Final = 256
#: Stands for the port of a domain that no node has read from the image yet. It may be any port.
UNKNOWN_PORT: Final = 0
_MAX_PORT = 65_535
_SMTP_PORT = 25
#: The published number may be followed by the target, as in ``--publish``.
_ENTRY = re.compile(
    r"(?P<is_target>:)?(?P<first>[0-9]{1,5})(?:-(?P<last>[0-9]{1,5}))?(?(is_target)|(?::[0-9]{1,5}(?:-[0-9]{1,5})?)?)"
    r"(?:/(?P<protocol>tcp|udp|sctp))?",
    re.IGNORECASE | re.ASCII,
)


class NamedPorts(NamedTuple):
    """One entry of a label that limits ports to one IP version. An empty ``protocol`` stands for all. If
    ``is_target``, the numbers are the targets of ports whose published number the swarm chooses.
    """

    text: str
    numbers: range
    protocol: str = ""
    is_target: bool = False

    def has(self, protocol: str, published: int, target: int, *, is_chosen: bool) -> bool:
        """Returns whether this entry names the port. ``is_chosen`` says that the swarm chooses its number."""
        if self.protocol not in ("", protocol):
            return False
        if self.is_target:
            return is_chosen and target in self.numbers
        return published in self.numbers


def parse_ports(label: str, text: str) -> list[NamedPorts]:
    """Parses the value of a label that limits ports to one IP version. Raises InvalidArgument."""
    entries = []
    for word in re.findall(r"[^\s,;]+", text):
        found = _ENTRY.fullmatch(word.strip("\"'"))
        numbers = range(int(found["first"]), int(found["last"] or found["first"]) + 1) if found else range(0)
        if found is None or not numbers or numbers[0] < 1 or numbers[-1] > _MAX_PORT:
            raise InvalidArgument(
                f"invalid label {label} {excerpt(word)}: give published ports, such as 25,53/udp,8000-8010/tcp"
            )
        entries.append(NamedPorts(word, numbers, (found["protocol"] or "").lower(), bool(found["is_target"])))
    return entries


def mesh_ports(spec: "ServiceSpec") -> list["PortConfig"]:
    """Returns the ports that a service's spec publishes through the routing mesh."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return [port for port in ports if port.publish_mode != "host"]


def port_key(protocol: str, published: int, target: int) -> str:
    """Returns how a port is written in the service labels that limit ports to IPv4 or IPv6: ``8080/tcp`` with the
    published number, or ``:80/tcp`` with the target if the swarm chooses the published number.
    """
    return f"{published}/{protocol}" if published else f":{target}/{protocol}"


def kept_families(present: "ServiceSpec", following: "ServiceSpec") -> dict[str, str]:
    """Returns the labels that the new spec ``following`` needs so that each port that ``present`` limits to IPv4
    or IPv6 stays limited.
    """
    following_entries = [entry for label in FAMILY_LABELS for entry in _entries(following.labels, label)]
    with_both_versions = [port for port in mesh_ports(following) if not names_port(following_entries, port)]
    kept = {}
    for label in FAMILY_LABELS:
        entries = _entries(present.labels, label)
        opening = [port for port in with_both_versions if names_port(entries, port)]
        if opening:
            words = {port_key(port.protocol, port.published_port, port.target_port) for port in opening}
            words.update(entry.text for entry in _entries(following.labels, label))
            kept[label] = ",".join(sorted(words))
    return kept


def names_port(entries: Iterable[NamedPorts], port: "PortConfig") -> bool:
    """Returns whether one of a label's entries names a port of a service's spec."""
    is_chosen = not port.published_port
    return any(
        entry.has(port.protocol, port.published_port, port.target_port, is_chosen=is_chosen) for entry in entries
    )


def _entries(labels: Mapping[str, str], label: str) -> list[NamedPorts]:
    try:
        return parse_ports(label, labels.get(label, ""))
    except InvalidArgument:
        return parse_ports(label, f"1-{_MAX_PORT},:1-{_MAX_PORT}")


class PortFamilies:
    """Tells whether each published port of one service answers over IPv4, IPv6 or both, from the service's labels.

    ``numbered`` has the protocol and the published number of each port in the service's spec. ``domain_ports`` are
    the tasks' ports that serve the service's domains.
    """

    def __init__(
        self,
        labels: Mapping[str, str],
        numbered: Iterable[tuple[str, int]],
        *,
        domain_ports: Collection[int],
    ) -> None:
        self._ipv4_only = _entries(labels, IPV4_ONLY_LABEL)
        self._ipv6_only = _entries(labels, IPV6_ONLY_LABEL)
        self._with_ipv6: list[NamedPorts] = []
        for label in (IPV6_ONLY_LABEL, DUAL_STACK_LABEL):
            with suppress(InvalidArgument):
                self._with_ipv6 += parse_ports(label, labels.get(label, ""))
        self._numbered = set(numbered)
        self._domain_ports = domain_ports

    def is_withheld(self, protocol: str, published: int, target: int) -> bool:
        """Returns whether a port is closed over IPv6 because it may trust local addresses, and the user has not
        asked for IPv6.
        """
        serves_domain = target in self._domain_ports or UNKNOWN_PORT in self._domain_ports
        if protocol != "tcp" or not (serves_domain or _SMTP_PORT in (published, target)):
            return False
        return not self._is_named(self._with_ipv6, protocol, published, target)

    def has_ipv6(self, protocol: str, published: int, target: int) -> bool:
        """Returns whether a port of the service's endpoint answers over IPv6 while the swarm's setting
        ``--ipv6-ports`` is on.
        """
        is_ipv4_only = self._is_named(self._ipv4_only, protocol, published, target)
        return not (is_ipv4_only or self.is_withheld(protocol, published, target))

    def has_ipv4(self, protocol: str, published: int, target: int) -> bool:
        """Returns whether a port of the service's endpoint answers over IPv4 while the swarm's setting
        ``--ipv6-ports`` is on.
        """
        return not self._is_named(self._ipv6_only, protocol, published, target)

    def relays_smtp(self, protocol: str, published: int, target: int, host_ip: str | None, *, is_on: bool) -> bool:
        """Returns whether a port is a mail server's port 25 whose IPv6 clients on other machines are relayed.
        ``host_ip`` is None for a port of the routing mesh, and ``is_on`` is the swarm's setting ``--ipv6-ports``.
        """
        if protocol != "tcp" or not published or _SMTP_PORT not in (published, target):
            return False
        if host_ip is None:
            return is_on and self.has_ipv6(protocol, published, target)
        if not host_ip:
            return not self.is_withheld(protocol, published, target)
        address = ip_address(host_ip)
        return address.version == 6 and not address.is_loopback

    def _is_named(self, entries: Iterable[NamedPorts], protocol: str, published: int, target: int) -> bool:
        is_chosen = (protocol, published) not in self._numbered
        return any(entry.has(protocol, published, target, is_chosen=is_chosen) for entry in entries)


def families_of(spec: "ServiceSpec", endpoint: "Endpoint", tasks: Iterable["Task"] = ()) -> PortFamilies:
    """Returns the IP versions of a service's ports. Those of its ``tasks`` that have not ended tell on which ports
    they serve its domains, which may come from their image or from an earlier spec.
    """
    given = spec.endpoint_spec
    serving = [task for task in tasks if not task.status.state.ended]
    domain_ports = set()
    for domain in endpoint.domains:
        known = {endpoint.domain_target.ports.get(str(domain), endpoint.domain_port)}
        known.update(task.port_of(domain) for task in serving)
        domain_ports |= known - {UNKNOWN_PORT} or {UNKNOWN_PORT}
    numbered = [(port.protocol, port.published_port) for port in (given.ports if given is not None else ())]
    return PortFamilies(spec.labels, numbered, domain_ports=domain_ports)

"""Says over which IP versions a port of the routing mesh answers. Pure.

The rules:

- Without the swarm's setting ``--ipv6-ports``, every port answers over IPv4 alone.
- With the setting, a port answers over both versions, unless a label of its service names the port. A host serves
  at most ``MAX_IPV6_PORTS`` ports over IPv6.
- ``compose up`` writes these labels for ``0.0.0.0:8080:80`` and ``[::]:8080:80``. Unlike a field of the port, a
  label outlasts an update by Docker's client, is accepted by earlier managers, and restarts no task.
- A rollback keeps a port's one IP version, and so does an update by Docker's client that lacks the label.
"""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from pyswarm.common.docker.labels import IPV4_ONLY_LABEL, IPV6_ONLY_LABEL

if TYPE_CHECKING:
    from pyswarm.common.types import ServiceSpec

FAMILY_LABELS: Final = (IPV4_ONLY_LABEL, IPV6_ONLY_LABEL)
#: The most ports that answer over IPv6, as each takes a process on every host.
MAX_IPV6_PORTS: Final = 256


def port_key(protocol: str, published: int, target: int) -> str:
    """Returns how a port is written in the service labels that limit ports to IPv4 or IPv6: ``8080/tcp`` with the
    published number, or ``:80/tcp`` with the target if the swarm chooses the published number.
    """
    return f"{published}/{protocol}" if published else f":{target}/{protocol}"


def kept_families(present: "ServiceSpec", following: "ServiceSpec") -> dict[str, str]:
    """Returns the labels that the new spec ``following`` needs so that each port that ``present`` limits to IPv4
    or IPv6 stays limited.
    """
    ports = following.endpoint_spec.ports if following.endpoint_spec is not None else ()
    with_both_versions = set()
    for port in ports:
        if port.publish_mode != "host":
            with_both_versions.add(port_key(port.protocol, port.published_port, port.target_port))
    for label in FAMILY_LABELS:
        with_both_versions -= _named_ports(following.labels, label)
    kept = {}
    for label in FAMILY_LABELS:
        if opening := _named_ports(present.labels, label) & with_both_versions:
            kept[label] = ",".join(sorted(opening | _named_ports(following.labels, label)))
    return kept


def _named_ports(labels: Mapping[str, str], label: str) -> set[str]:
    return set(labels.get(label, "").split(",")) - {""}


class PortFamilies:
    """Tells whether each published port of one service answers over IPv4, IPv6 or both, from the service's labels
    that limit ports to one IP version. ``numbered`` has the protocol and the published number of each port in the
    service's spec.
    """

    def __init__(self, labels: Mapping[str, str], numbered: Iterable[tuple[str, int]]) -> None:
        self._ipv4_only = _named_ports(labels, IPV4_ONLY_LABEL)
        self._ipv6_only = _named_ports(labels, IPV6_ONLY_LABEL)
        self._numbered = set(numbered)

    def has_ipv6(self, protocol: str, published: int, target: int) -> bool:
        """Returns whether a port of the service's endpoint answers over IPv6 while the swarm's setting
        ``--ipv6-ports`` is on.
        """
        return self._key(protocol, published, target) not in self._ipv4_only

    def has_ipv4(self, protocol: str, published: int, target: int) -> bool:
        """Returns whether a port of the service's endpoint answers over IPv4 while the swarm's setting
        ``--ipv6-ports`` is on.
        """
        return self._key(protocol, published, target) not in self._ipv6_only

    def _key(self, protocol: str, published: int, target: int) -> str:
        return port_key(protocol, published if (protocol, published) in self._numbered else 0, target)

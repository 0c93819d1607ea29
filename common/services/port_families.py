"""Says over which IP versions a port of the routing mesh answers. Pure.

The rules:

- Without the swarm's setting ``--ipv6-ports``, every port answers over IPv4 alone.
- With the setting, a port answers over both versions, unless a label of its service names the port.
- ``compose up`` writes these labels for ``0.0.0.0:8080:80`` and ``[::]:8080:80``. Unlike a field of the port, a
  label outlasts an update by Docker's client, is accepted by earlier managers, and restarts no task.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pyswarm.common.docker.labels import IPV4_ONLY_LABEL, IPV6_ONLY_LABEL

#: Each port takes a process on every host.
MAX_IPV6_PORTS: Final = 256


def port_key(protocol: str, published: int, target: int) -> str:
    """Returns how the labels name a port: ``8080/tcp``, or ``:80/tcp`` if the swarm chooses the number."""
    return f"{published}/{protocol}" if published else f":{target}/{protocol}"


class PortFamilies:
    """Reads the labels of one service. ``numbered`` has the protocol and number of each port in its spec."""

    def __init__(self, labels: Mapping[str, str], numbered: Iterable[tuple[str, int]]) -> None:
        self._ipv4_only = set(labels.get(IPV4_ONLY_LABEL, "").split(","))
        self._ipv6_only = set(labels.get(IPV6_ONLY_LABEL, "").split(","))
        self._numbered = set(numbered)

    def has_ipv6(self, protocol: str, published: int, target: int) -> bool:
        """Returns whether a port of the service's endpoint answers over IPv6 while the setting is on."""
        return self._key(protocol, published, target) not in self._ipv4_only

    def has_ipv4(self, protocol: str, published: int, target: int) -> bool:
        """Returns whether a port of the service's endpoint answers over IPv4 while the setting is on."""
        return self._key(protocol, published, target) not in self._ipv6_only

    def _key(self, protocol: str, published: int, target: int) -> str:
        return port_key(protocol, published if (protocol, published) in self._numbered else 0, target)

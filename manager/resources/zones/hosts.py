"""Decides which hosts' addresses are published in DNS. Pure.

1. A host is chosen only if it may run the proxy, is neither drained nor rebooting, and lacks the label
   ``pyswarm.dns=false``.
2. A published host is dropped after it has been down, or its proxy has been failing, for 20 s.
3. A host is added after it has been healthy for a minute, or as soon as it is healthy if no published host works.
4. At most 20 addresses are chosen. Published hosts come first, and then older nodes.

If these rules leave no host, ``plan.py`` lets each name keep the addresses that it has.
"""

from collections.abc import Collection, Iterable, Mapping

from pyswarm.common.docker.labels import DNS_LABEL
from pyswarm.common.domains.labels import is_private_name, may_run_proxy
from pyswarm.common.nodes.public_addrs import public_addrs
from pyswarm.common.nodes.reboots import is_rebooting
from pyswarm.common.types import Node, NodeAvailability, NodeState
from pyswarm.common.types.zone import Zone

#: For how long a host must be broken before its address is dropped. So a daemon that restarts quickly keeps its
#: records, while its proxy goes on serving.
DROP_AFTER_S = 20.0
#: For how long a host must be healthy before its address is added, so that a flapping host stays out.
ADD_AFTER_S = 60.0
#: The most addresses of hosts that a name gets. So many fit into a DNS answer of 512 bytes, unless the name is
#: very long.
MAX_ADDRS = 20


def address_of(node: Node, zone: str) -> str:
    """Returns the IPv4 address to publish for the node in this DNS zone, or an empty string if it has none. That
    is its first public IPv4 address, as a further one may be a floating address. In a zone that cannot be in the
    public DNS, such as ``corp.internal``, the fallback is the address at which the other hosts reach the node.
    """
    advertised = [node.underlay_addr] if is_private_name(zone) else []
    return next((addr for addr in (*public_addrs(node), *advertised) if addr and ":" not in addr), "")


def is_wanted(node: Node) -> bool:
    """Returns whether the node's settings allow it in DNS: it may run the proxy, is neither drained nor rebooting,
    and no label keeps it out.
    """
    is_away = node.spec.availability is NodeAvailability.DRAIN or is_rebooting(node)
    return may_run_proxy(node) and not is_away and node.spec.labels.get(DNS_LABEL) != "false"


def is_healthy(node: Node) -> bool:
    """Returns whether the node is known to serve visitors: it is ready, and its proxy reports no error."""
    return node.status.state is NodeState.READY and not node.description.proxy_error


def is_broken(node: Node) -> bool:
    """Returns whether the node is known not to serve visitors: it is down, or its proxy reports an error. After an
    election, or while it is silent, a node may be neither healthy nor broken.
    """
    return node.status.state is NodeState.DOWN or bool(node.description.proxy_error)


def published_addrs(zone: Zone) -> set[str]:
    """Returns all addresses that the swarm has published, or may have published, for any name of the zone."""
    return {addr for addrs in zone.addrs.values() for addr in addrs}


def chosen_addrs(
    zone: Zone, nodes: Iterable[Node], healthy_for_s: Mapping[str, float], broken_for_s: Mapping[str, float]
) -> tuple[str, ...]:
    """Returns the sorted host addresses that the A records of the zone's names should have. ``healthy_for_s`` and
    ``broken_for_s`` say, by the node's ID, for how long each node has been healthy or broken.
    """
    published = published_addrs(zone)
    oldest_first = sorted(filter(is_wanted, nodes), key=lambda node: (node.created_at, node.id))
    hosts = {node.id: addr for node in oldest_first if (addr := address_of(node, zone.name))}
    kept = [host for host in hosts if hosts[host] in published and broken_for_s.get(host, 0) < DROP_AFTER_S]
    wait_s = ADD_AFTER_S if any(host not in broken_for_s for host in kept) else 0
    added = [host for host in hosts if host in healthy_for_s and healthy_for_s[host] >= wait_s]
    distinct_addrs = list(dict.fromkeys(hosts[host] for host in (*kept, *added)))
    return tuple(sorted(distinct_addrs[:MAX_ADDRS]))


def is_last(node: Node, zone: str, nodes: Collection[Node]) -> bool:
    """Returns whether the node is the last that can serve the visitors of a DNS zone's names: no host with a
    different address is both allowed in DNS and not known to be broken.
    """
    others = {address_of(other, zone) for other in nodes if is_wanted(other) and not is_broken(other)}
    return not others - {"", address_of(node, zone)}

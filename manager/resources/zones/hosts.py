"""Which hosts' addresses belong in DNS. Pure."""

from collections.abc import Collection, Iterable, Mapping

from pyswarm.common.docker.labels import DNS_LABEL
from pyswarm.common.domains.labels import is_private_name, may_run_proxy
from pyswarm.common.nodes.public_addrs import public_addrs
from pyswarm.common.nodes.reboots import is_rebooting
from pyswarm.common.types import Node, NodeAvailability, NodeState
from pyswarm.common.types.zone import Zone

#: A daemon that restarts keeps its records, as its proxy goes on serving.
DROP_AFTER_S = 20.0
#: A host that comes and goes stays out.
ADD_AFTER_S = 60.0
#: So many fit into an answer of 512 bytes.
MAX_ADDRS = 20


def address_of(node: Node, zone: str) -> str:
    """The node's IPv4 address for the zone; empty if it has none. A further public one may be a floating one."""
    advertised = [node.underlay_addr] if is_private_name(zone) else []
    return next((addr for addr in (*public_addrs(node), *advertised) if addr and ":" not in addr), "")


def is_wanted(node: Node) -> bool:
    """Whether the node's settings let visitors be sent to it."""
    is_away = node.spec.availability is NodeAvailability.DRAIN or is_rebooting(node)
    return may_run_proxy(node) and not is_away and node.spec.labels.get(DNS_LABEL) != "false"


def is_healthy(node: Node) -> bool:
    """Whether the node is known to serve."""
    return node.status.state is NodeState.READY and not node.description.proxy_error


def is_broken(node: Node) -> bool:
    """Whether the node is known not to serve. After an election, or while it is silent, neither is known."""
    return node.status.state is NodeState.DOWN or bool(node.description.proxy_error)


def published_addrs(zone: Zone) -> set[str]:
    """The swarm's addresses that some name of the zone may have."""
    return {addr for addrs in zone.addrs.values() for addr in addrs}


def chosen_addrs(
    zone: Zone, nodes: Iterable[Node], healthy_for_s: Mapping[str, float], broken_for_s: Mapping[str, float]
) -> tuple[str, ...]:
    """The addresses that the zone's names should have. The mappings say by a node's id how long it has been so."""
    published = published_addrs(zone)
    oldest_first = sorted(filter(is_wanted, nodes), key=lambda node: (node.created_at, node.id))
    hosts = {node.id: addr for node in oldest_first if (addr := address_of(node, zone.name))}
    kept = [host for host in hosts if hosts[host] in published and broken_for_s.get(host, 0) < DROP_AFTER_S]
    wait_s = ADD_AFTER_S if any(host not in broken_for_s for host in kept) else 0
    added = [host for host in hosts if host in healthy_for_s and healthy_for_s[host] >= wait_s]
    return tuple(sorted(list(dict.fromkeys(hosts[host] for host in (*kept, *added)))[:MAX_ADDRS]))


def is_last(node: Node, zone: str, nodes: Collection[Node]) -> bool:
    """Whether no other host could take the node's place."""
    others = {address_of(other, zone) for other in nodes if is_wanted(other) and not is_broken(other)}
    return not others - {"", address_of(node, zone)}

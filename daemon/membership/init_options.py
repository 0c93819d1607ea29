"""Checks some options of ``swarm init`` and ``swarm join``, such as the availability and the address pools. A
refused option raises InvalidArgument with a message of one line. Pure.
"""

from collections.abc import Sequence
from ipaddress import IPv4Network
from urllib.parse import urlsplit

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.ids import is_id
from pyswarm.common.types import HostRoute, NodeAvailability
from pyswarm.common.types.takeover import FormerSwarm
from pyswarm.manager.resources.allocator.subnets import parse_subnet

DEFAULT_POOL = ("10.0.0.0/8",)
DEFAULT_SUBNET_SIZE = 24
MAX_SUBNET_SIZE = 29
MIN_DATA_PATH_PORT, MAX_DATA_PATH_PORT = 1024, 49151


def check_availability(value: str) -> NodeAvailability:
    """Parses a node's availability: ``active``, ``pause`` or ``drain``. Empty means ``active``. Raises
    InvalidArgument.
    """
    try:
        return NodeAvailability(value or "active")
    except ValueError as exc:
        raise InvalidArgument(
            f'invalid availability "{value}": only active, pause and drain are supported'
        ) from exc


def check_etcd_endpoints(endpoints: Sequence[str]) -> tuple[str, ...]:
    """Checks the URLs of an external etcd that the user runs, and returns them. Raises InvalidArgument unless each
    URL has the scheme http or https, a host, and a valid port or none.
    """
    for endpoint in endpoints:
        try:
            parts = urlsplit(endpoint)
            valid = parts.scheme in ("http", "https") and bool(parts.hostname) and (parts.port or 1) > 0
        except ValueError:
            valid = False
        if not valid:
            raise InvalidArgument(
                f'invalid --etcd-endpoints "{endpoint}": it must look like https://192.0.2.1:2379'
            )
    return tuple(endpoints)


def check_former_swarm(former: FormerSwarm | None) -> None:
    """Checks the IDs that a new swarm is to take from a Docker Swarm. Raises InvalidArgument."""
    if former is None:
        return
    ids = [former.cluster_id, former.node_id, *(node.id for node in former.other_nodes)]
    if not all(map(is_id, ids)) or len(set(ids)) < len(ids):
        raise InvalidArgument("invalid FormerSwarm: its IDs must differ, and have 25 lower-case letters or digits")


def check_init_data_path_port(port: int) -> None:
    """Checks the UDP port of VXLAN; 0 means the default. Raises InvalidArgument."""
    if port and not MIN_DATA_PATH_PORT <= port <= MAX_DATA_PATH_PORT:
        raise InvalidArgument(
            f"invalid --data-path-port {port}: it must be between {MIN_DATA_PATH_PORT} and {MAX_DATA_PATH_PORT}"
        )


def check_pools(
    pools: Sequence[str], subnet_size: int, routes: Sequence[HostRoute] = ()
) -> tuple[tuple[str, ...], int]:
    """Checks the address pools for overlay networks, and returns them together with the prefix length of the
    subnets that are cut from them.

    Empty ``pools`` and a ``subnet_size`` of 0 mean the defaults. A pool may partly overlap with this host's
    ``routes``. Raises InvalidArgument if a route covers a whole pool, if pools overlap, if a pool is smaller than
    one subnet, or if a pool or the size is invalid.
    """
    size = subnet_size or DEFAULT_SUBNET_SIZE
    if not 0 < size <= MAX_SUBNET_SIZE:
        raise InvalidArgument(
            f"invalid --default-addr-pool-mask-length {size}: it must be between 1 and {MAX_SUBNET_SIZE}"
        )
    parsed: list[IPv4Network] = []
    for pool in pools or DEFAULT_POOL:
        network = parse_subnet(pool, "--default-addr-pool", 32)
        if network.prefixlen > size:
            raise InvalidArgument(
                f"invalid --default-addr-pool {pool}: it has no room for a subnet of /{size} "
                "(--default-addr-pool-mask-length)"
            )
        other = next((p for p in parsed if p.overlaps(network)), None)
        if other is not None:
            raise InvalidArgument(f"invalid --default-addr-pool {pool}: it overlaps with {other}")
        route = next((route for route in routes if network.subnet_of(IPv4Network(route.subnet))), None)
        if route is not None:
            raise InvalidArgument(
                f"invalid --default-addr-pool {pool}: all of it overlaps with "
                f"{route.described_for('this host')}; give another pool"
            )
        parsed.append(network)
    return tuple(str(p) for p in parsed), size

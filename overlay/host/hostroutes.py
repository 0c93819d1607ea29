"""Finds the destinations of this host's own routes, which a cluster network with the same addresses would make
unreachable."""

import socket
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from pyswarm.common.network.host_addresses import is_catch_all
from pyswarm.common.text import escaped
from pyswarm.common.types import HostRoute
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.routing import PlainRoute, unicast_routes
from pyswarm.overlay.types.names import DEVICES
from pyswarm.overlay.types.network import is_overlay_bridge


def host_routes() -> tuple[HostRoute, ...]:
    """Returns this host's IPv4 routes to specific subnets, from all routing tables, the widest first. The
    cluster's own routes are left out, and so are catch-all routes, such as default routes. Blocking; raises
    OverlayError.
    """
    try:
        with rtnetlink.RouteSocket() as sock:
            routes = list(unicast_routes(sock))
        names = {index: _name_of(index) for index in {route.device for route in routes}}
        return tuple(specific_routes(routes, names))
    except OSError as exc:
        raise OverlayError(f"cannot read this host's routes: {exc.strerror or exc}") from exc


def _name_of(index: int) -> str:
    """Returns the name of the device with this index, or an empty string if the device is gone."""
    with suppress(OSError):  # the device may be gone
        # The name is reported to the managers, who take only valid Unicode.
        return escaped(socket.if_indextoname(index))
    return ""


def specific_routes(routes: Iterable[PlainRoute], names: Mapping[int, str]) -> Iterator[HostRoute]:
    """Yields the routes that lead to a specific subnet outside the cluster, the widest first.

    Routes of cluster networks and of the routing mesh are left out. So are catch-all routes: routes wider than /8,
    such as default routes, and routes to a gateway for a whole private range. ``names`` has the name of each
    device by its index. Pure.
    """
    found = {
        (route.dst, names[route.device]) for route in routes if not is_catch_all(route.dst, route.has_gateway)
    }
    for dst, device in sorted(found, key=lambda pair: (pair[0].prefixlen, pair)):
        if not is_overlay_bridge(device) and device not in DEVICES:
            yield HostRoute(str(dst), device)

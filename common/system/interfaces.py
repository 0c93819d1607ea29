"""Lists this host's network interfaces, and finds the address and the route by which the host reaches another."""

import socket
from typing import Any

from pyswarm.common.network.host_addresses import ip_objects
from pyswarm.common.system.programs import RunFailed, run_blocking

_TIMEOUT_S = 10

_DISCARD_PORT = 9


def links() -> list[dict[str, Any]]:
    """Returns this host's network interfaces that are up, with their addresses, as ``ip -j addr`` shows them.
    Blocks. Raises OSError.
    """
    try:
        output = run_blocking("ip", "-j", "addr", "show", "up", timeout_s=_TIMEOUT_S, check=True).stdout
        return ip_objects(output)
    except (RunFailed, ValueError) as exc:
        raise OSError(f"cannot list this host's addresses: {exc}") from exc


def source_towards(addr: str) -> str:
    """Returns the address from which this host would send to the IPv4 address ``addr``, or an empty text without a
    route.

    The kernel only looks at its routes; nothing is sent.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((addr, _DISCARD_PORT))
        except OSError:
            return ""
        return str(probe.getsockname()[0])


def route_device(addr: str) -> str:
    """Returns the device through which this host sends packets to ``addr``, or an empty text if there is no route.
    Blocking."""
    return str(_route_to(addr).get("dev", ""))


def policy_route_device(addr: str) -> str:
    """Returns the device to which a routing rule sends the packets for ``addr``, as the rules of VPNs do. Returns
    an empty text if the main table decides, or if there is no route. Blocking."""
    route = _route_to(addr)
    return str(route.get("dev", "")) if "table" in route and route.get("type") != "local" else ""


def _route_to(addr: str) -> dict[str, Any]:
    """Returns the kernel's route to ``addr``, as ``ip -j route get`` shows it. Returns an empty dict if there is
    no route, or if ``ip`` fails."""
    try:
        output = run_blocking("ip", "-j", "route", "get", addr, timeout_s=_TIMEOUT_S, check=True).stdout
        (route,) = ip_objects(output)
    except (OSError, ValueError):
        return {}
    return route

"""Finds the largest packet that reaches other hosts. Blocking.

A path with too small an MTU often drops larger packets without a report, so each lost probe costs a timeout.
Bisection would take eleven of them in a row. This search tries many sizes at once instead, for all hosts together.
"""

from collections.abc import Callable, Collection, Mapping

from pyswarm.overlay.linux.ping import SMALL_BYTES, Request, ping_sizes
from pyswarm.overlay.types.echo import Echo

#: The sizes that are tried in one round. Three rounds then find any size up to 1500, and four any up to 9000.
_STEPS = 12
_MIN_TIMEOUT_S, _MAX_TIMEOUT_S = 0.45, 1.2

Send = Callable[[Collection[Request], str, float], Mapping[Request, Echo]]


def path_mtus(addrs: Collection[str], device: str, full_bytes: int, send: Send = ping_sizes) -> dict[str, int]:
    """Measures the path MTU to each address with pings: the largest packet, up to ``full_bytes``, that is
    answered. Addresses that answer no packet at all are left out. Raises OverlayError.
    """
    echoes = send({(addr, size) for addr in addrs for size in (SMALL_BYTES, full_bytes)}, device, _MAX_TIMEOUT_S)
    passes = _largest(echoes, {})
    lost = dict.fromkeys(passes, full_bytes)
    slowest_s = max((echo.rtt_s for echo in echoes.values()), default=0.0)
    timeout_s = min(_MIN_TIMEOUT_S + 4 * slowest_s, _MAX_TIMEOUT_S)
    while unknown := [addr for addr in passes if lost[addr] - passes[addr] > 1]:
        # The full size is in every round, so that chance losses do not look like a limit.
        sizes = {addr: {*_between(passes[addr], lost[addr]), full_bytes} for addr in unknown}
        echoes = send({(addr, size) for addr in unknown for size in sizes[addr]}, device, timeout_s)
        passes = _largest(echoes, passes)
        for addr in unknown:
            lost[addr] = min((size for size in (*sizes[addr], lost[addr]) if size > passes[addr]), default=0)
    return passes


def _between(passes_bytes: int, lost_bytes: int) -> range:
    """Returns evenly spaced packet sizes between a size that passes and a size that is lost."""
    step_bytes = -((passes_bytes - lost_bytes) // _STEPS)  # the gap divided by _STEPS, rounded up
    return range(passes_bytes + step_bytes, lost_bytes, step_bytes)


def _largest(echoes: Mapping[Request, Echo], known: Mapping[str, int]) -> dict[str, int]:
    """Returns the largest answered packet size of each address, from ``echoes`` and the ``known`` sizes
    together.
    """
    largest = dict(known)
    for (addr, size), echo in echoes.items():
        if not echo.error:
            largest[addr] = max(size, largest.get(addr, 0))
    return largest

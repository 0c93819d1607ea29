"""Measures connections per second through virtual IPs with few and with many tasks, compared with direct
connections to a task.
"""

from collections import defaultdict, deque
from contextlib import ExitStack, closing

import names
from storebench.figures import log
from support.overlay_net import NETWORK, mac_of, state

from netbench.generated import addresses
from netbench.report import Comparison, Ratio
from netbench.rig import A, B, TwoHosts, netns
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.namespace import Namespace

BACKENDS = (1, 10, 100, 1_000)
AIM = 0.9
#: A round has this many short turns, so that other work on the machine affects all ways alike.
TURNS, SECONDS = 4, 1.0
_FIRST_PORT = 7000


def _vip(backends: int) -> str:
    return f"10.50.250.{1 + BACKENDS.index(backends)}"


def bench_rates(rig: TwoHosts, repeat: int) -> list[Comparison]:
    """Measures connections per second from a container to a container on another host, directly and through
    virtual IPs with few and many backends.

    All addresses behind the virtual IPs belong to that one container, and each has the entries of an endpoint. The
    client's table is the one that the overlay loads.
    """
    endpoints = addresses(max(BACKENDS))
    what = state({A: "n1", B: "n2"})
    what["endpoints"] += [
        {"endpoint_id": f"t{addr}", "network_id": "net1", "addr": addr, "mac": mac_of(B), "node_id": "n2"}
        for addr in endpoints
    ]
    rig.b.ip("route", "add", "local", "10.50.64.0/18", "dev", "lo")
    client, server = netns(rig.a), netns(rig.b)
    ways = {"direct": B, **{f"{n} backends": _vip(n) for n in BACKENDS}}
    rates: defaultdict[str, list[float]] = defaultdict(list)
    port = _FIRST_PORT
    with ExitStack() as stack:
        for host in (rig.one, rig.two):
            host.start()
            stack.callback(host.stop)
            host.tell("update", what)
            host.tell("attach", NETWORK)
        rates["no table"] = [_rate(client, server, B, port := port + 1) for _ in range(repeat * TURNS)]
        with closing(Namespace.of_process(rig.pid, [A])) as namespace:
            table = {_vip(n): tuple(endpoints[:n]) for n in BACKENDS}
            namespace.bring(table, None, VipMessages())
        for number in range(repeat * TURNS):
            order = deque(ways.items())
            order.rotate(number)
            for way, addr in order:
                # Each turn has a port of its own, as earlier connections leave ports behind that would slow the
                # search for a free one.
                rates[way].append(_rate(client, server, addr, port := port + 1))
                log(f"connections {number}, {way}: {rates[way][-1]:.0f}/s")
    ratios = [Ratio(f"{n} backends", "direct", AIM) for n in BACKENDS]
    return [Comparison("connections", "1/s", dict(rates), (*ratios, Ratio("direct", "no table")))]


def _rate(client: str, server: str, addr: str, port: int) -> float:
    process = names.start_in(server, names.ACCEPTOR, str(port), core=names.SERVER_CORE)
    try:
        return names.connections_per_s(client, addr, port, core=names.CLIENT_CORE, seconds=SECONDS)
    finally:
        process.kill()
        process.wait()

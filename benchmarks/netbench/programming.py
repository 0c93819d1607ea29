"""Measures how fast a host programs its kernel for thousands of containers on other hosts, compared with
iproute2's batch mode, and what one more task behind a published port costs the host.
"""

import json
from collections import defaultdict

from storebench.figures import log, timed
from support.overlay_net import BRIDGE, VNI, VXLAN, OverlayHost, mac_of, run

from netbench.generated import HOSTS, addresses
from netbench.report import Comparison, Ratio
from netbench.rig import A, TwoHosts, run_in

COUNTS = (1_000, 10_000)
AIM_S = 1.0
#: Tasks behind one published port, and passes for each repetition.
BEHIND = (1, 100, 1_000, 10_000)
ROUNDS = 5


def bench_programming(rig: TwoHosts, repeat: int) -> list[Comparison]:
    """Measures the time from a state's arrival at a host until all of it is in effect.

    That includes forwarding entries, virtual IPs, published ports and names. The floor is the forwarding entries
    alone, by ``bridge -batch`` and ``ip -batch``.
    """
    figures = []
    for count in COUNTS:
        samples: defaultdict[str, list[float]] = defaultdict(list)
        host = (rig.one.node_id, rig.one.addr, str(rig.pid), A)
        rounds = json.loads(run_in(rig.one, "hostchild.py", *host, str(count), str(repeat)))
        for number, found in enumerate(rounds):
            samples["put"].append(found["put_s"])
            samples["look again"].append(found["look_s"])
            samples["remove"].append(found["remove_s"])
            samples["iproute2"].append(_by_iproute2(rig.bare, count))
            log(f"{count} endpoints {number}: {found['put_s']:.3f} s, iproute2 {samples['iproute2'][-1]:.3f} s")
        ratios = (Ratio("put", "iproute2"),)
        what = f"programming {count} endpoints"
        figures.append(Comparison(what, "s", dict(samples), ratios, limits={"put": AIM_S}))
    return figures


def bench_published(rig: TwoHosts, repeat: int) -> list[Comparison]:
    """Measures what one task more or less costs a host in processor time, by the number of tasks behind the
    published port, and what the regular comparison with the kernel costs."""
    figures = []
    for count in BEHIND:
        host = (rig.one.node_id, rig.one.addr)
        rounds = json.loads(run_in(rig.one, "portchild.py", *host, str(count), str(ROUNDS * repeat)))
        samples = {what: [found[f"{what}_s"] for found in rounds] for what in ("more", "less", "look")}
        log(f"{count} tasks behind a port: {samples['more'][-1]:.4f} s for one more")
        figures.append(Comparison(f"a port with {count} tasks", "s", samples))
    return figures


def _by_iproute2(host: OverlayHost, count: int) -> float:
    """Returns the seconds that iproute2's batch mode takes to add the forwarding and neighbour entries of
    ``count`` endpoints. ``host`` runs no overlay, and gets a temporary VXLAN device.
    """
    params = f"id {VNI} local {host.addr} dev eth0 dstport 4789 nolearning"
    host.ip(*f"link add {VXLAN} mtu 1450 type vxlan {params}".split())
    host.ip(*f"link set {VXLAN} master {BRIDGE} up".split())
    fdb, neighbours = [], []
    for number, addr in enumerate(addresses(count)):
        mac, there = mac_of(addr), f"192.168.7.{2 + number % (HOSTS - 1)}"
        fdb.append(f"fdb replace {mac} dev {VXLAN} dst {there} self permanent")
        fdb.append(f"fdb replace {mac} dev {VXLAN} master static")
        neighbours.append(f"neigh replace {addr} lladdr {mac} dev {BRIDGE} nud permanent")

    def work() -> None:
        for program, lines in (("bridge", fdb), ("ip", neighbours)):
            run(*host.inside(program, "-batch", "-"), stdin="\n".join(lines) + "\n")

    try:
        return timed(work)
    finally:
        host.ip("link", "del", VXLAN)
        host.ip("neigh", "flush", "dev", BRIDGE, "nud", "permanent")

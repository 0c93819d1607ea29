"""Measures throughput and latency on an isolated network with many members, beside the same network without
isolation.
"""

import subprocess
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from typing import Any

from storebench.figures import log
from support.overlay_net import NETWORK, OverlayHost, mac_of, state
from traffic import Way, latency_us, throughput_gbps

from netbench.generated import addresses
from netbench.report import Comparison, Ratio
from netbench.rig import A, B, TwoHosts, netns
from netbench.ways import Samples

MEMBERS, PROJECTS = 1_000, 100
AIM = 0.9
#: A round has this many short turns, so that other work on the machine affects both modes alike.
TURNS, SECONDS = 2, 1
#: The address of a second container on the first host.
NEIGHBOUR = "10.50.0.13"
_CASES = {"off": "not isolated", "on": "isolated"}


def bench_isolation(rig: TwoHosts, repeat: int) -> list[Comparison]:
    """Measures between two containers of one project, on one host and across two hosts.

    The synthetic members have no containers. Both hosts have members of every project, so each loads the sets and
    chains of all projects.
    """
    hosts, spaces = (rig.one, rig.two), {A: rig.a, B: rig.b, NEIGHBOUR: rig.net.container(rig.one, NEIGHBOUR)}
    node_ids = {addr: f"n{1 + n // PROJECTS % 2}" for n, addr in enumerate(addresses(MEMBERS))}
    listed = state(node_ids | {A: "n1", NEIGHBOUR: "n1", B: "n2"})
    for number, endpoint in enumerate(listed["endpoints"]):
        stack = f"p{number % PROJECTS if number < MEMBERS else 0}"
        endpoint.update(stack=stack, service_id=stack, service_name=f"{stack}_web")
    ways = {
        "one host": Way(netns(spaces[NEIGHBOUR]), netns(rig.a), NEIGHBOUR),
        "VXLAN": Way(netns(rig.b), netns(rig.a), B),
    }
    throughput: dict[str, Samples] = {name: defaultdict(list) for name in ways}
    latency: dict[str, Samples] = {name: defaultdict(list) for name in ways}
    with ExitStack() as cleanup:
        pids = {}
        for addr, space in spaces.items():
            process = cleanup.enter_context(subprocess.Popen(space.inside("sleep", "infinity")))
            cleanup.callback(process.kill)
            pids[addr] = process.pid
        for host in hosts:
            host.start()
            cleanup.callback(host.stop)
            host.tell("update", listed)
            host.tell("attach", NETWORK)
            host.tell("check")
        for number in range(repeat * TURNS):
            for mode in sorted(_CASES, reverse=bool(number % 2)):
                _set_mode(hosts, mode, listed["endpoints"], pids)
                for name, way in ways.items():
                    gbps, round_trip_us = throughput_gbps(way, 1, seconds=SECONDS), latency_us(way)
                    throughput[name][_CASES[mode]].append(gbps)
                    latency[name][_CASES[mode]].append(round_trip_us)
                    log(f"isolation {number}, {name}, {mode}: {gbps:.2f} Gbit/s, {round_trip_us:.1f} us")
    faster, slower = Ratio("isolated", "not isolated", AIM), Ratio("isolated", "not isolated", 1 / AIM, True)
    return [
        *(
            Comparison(f"throughput, {name}", "Gbit/s", dict(found), (faster,))
            for name, found in throughput.items()
        ),
        *(Comparison(f"latency, {name}", "µs", dict(found), (slower,)) for name, found in latency.items()),
    ]


def _set_mode(
    hosts: Sequence[OverlayHost], mode: str, endpoints: Sequence[dict[str, Any]], pids: Mapping[str, int]
) -> None:
    """Tells each host the network's mode and the host's own members, as its agent would."""
    for host in hosts:
        members = [
            {
                "task_id": endpoint["endpoint_id"],
                "addr": endpoint["addr"],
                "mac": mac_of(endpoint["addr"]),
                "name": endpoint["service_name"],
                "pid": pids.get(endpoint["addr"], 0),
            }
            for endpoint in endpoints
            if endpoint["node_id"] == host.node_id
        ]
        host.tell("isolate", {"network": NETWORK, "settings": {"Mode": mode}, "members": members})

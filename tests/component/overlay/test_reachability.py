"""The regular probes of routed networks."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.reachability import service
from pyswarm.overlay.reachability.plan import RouteProbe
from pyswarm.overlay.types.network import LocalNetwork

NEAR, FAR = "192.0.2.2", "198.51.100.2"


async def test_one_thread_probes_all_networks(monkeypatch: pytest.MonkeyPatch) -> None:
    calls = []

    def answering(probes: Sequence[RouteProbe], _timeout_s: float) -> dict[RouteProbe, frozenset[str]]:
        calls.append(len(probes))
        return {probe: probe.hosts - {FAR} for probe in probes}

    monkeypatch.setattr(service, "answering", answering)
    networks, routes = [], dict[int, Any]()
    for n in range(40):
        hosts = frozenset({FAR, NEAR} if n else {FAR})
        probe = RouteProbe("eth0", f"10.0.{n}.254", f"10.0.{n}.1", 49153, 4789, 1450, hosts)
        routes[n] = SimpleNamespace(probe=probe, direct=frozenset(), error="")
        networks.append(
            LocalNetwork(
                f"id{n}", f"net{n}", n, f"10.0.{n}.0/24", f"10.0.{n}.1", 1450, transport=NetworkTransport.ROUTED
            )
        )
    reachability = service.Reachability(
        node_id="n1",
        clock=SystemClock(),
        vxlan_mtu=lambda _addr: 1450,
        state=lambda: None,
        attached=lambda: networks,
        routes=routes.get,
        on_change=lambda _nodes: None,
    )
    assert await reachability.check() == (40, [])
    assert calls == [40]
    assert [each.direct for each in routes.values()] == [frozenset(), *[{NEAR}] * 39]

"""Which containers a host asks during ``network check`` and in its regular probes, and what it reports."""

from collections.abc import Collection

from prometheus_client import CollectorRegistry

from pyswarm.overlay.checks.pathcheck import PathCheck
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, NodeEntry, OverlayState
from pyswarm.overlay.reporting.metrics import OverlayMetrics
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import ArpRequest, LocalNetwork

NETS = [LocalNetwork(f"net{n}", f"app{n}", 4096 + n, f"10.0.{n}.0/24", f"10.0.{n}.1", 1450) for n in (1, 2)]


def endpoint(net: int, host: str, last: int, service: str = "s") -> EndpointEntry:
    mac = f"02:42:0a:00:{net:02x}:{last:02x}"
    return EndpointEntry(
        f"t{net}{last}", f"net{net}", f"10.0.{net}.{last}", mac, host, service, service, last, True
    )


def state() -> OverlayState:
    """Two networks: on each a task here and one on the other host, and there a user's own container as well."""
    placed = [endpoint(net, host, last) for net in (1, 2) for host, last in (("n1", 2), ("n2", 3))]
    placed.append(endpoint(1, "n2", 4, service=""))
    return OverlayState(
        nodes={f"n{n}": NodeEntry(f"n{n}", f"h{n}", f"192.0.2.{n}", n) for n in (1, 2)},
        networks={
            n.network_id: NetworkEntry(n.network_id, n.name, n.vni, n.subnet, n.gateway, n.mtu) for n in NETS
        },
        endpoints={(e.network_id, e.endpoint_id): e for e in placed},
    )


async def test_regular_probes_ask_tasks_and_checks_ask_all_containers() -> None:
    metrics, known = CollectorRegistry(), state()
    reached = {"10.0.1.3"}

    def put(questions: Collection[ArpRequest], _timeout_s: float) -> Collection[ArpRequest]:
        return {question for question in questions if question.addr in reached}

    check = PathCheck(
        node_id="n1",
        underlay_addr="192.0.2.1",
        transports=lambda: Transports(Vxlan()),
        metrics=OverlayMetrics(metrics),
        state=lambda: known,
        attached=lambda: NETS,
        put=put,
    )
    asked, silent = await check.check(["n2"])
    assert (asked, {each.addr for each in silent}) == (3, {"10.0.1.4", "10.0.2.3"})
    assert {each.addr: each.own for each in silent} == {"10.0.1.4": True, "10.0.2.3": False}
    asked, silent = await check.check(["n2"], ["net1"])
    assert (asked, [each.addr for each in silent]) == (2, ["10.0.1.4"])
    assert await check.check([]) == (0, ())

    def told() -> tuple[float | None, float | None]:
        name = "pyswarm_overlay_containers"
        return metrics.get_sample_value(f"{name}_asked"), metrics.get_sample_value(f"{name}_silent")

    assert await check.watch(["n2"]) == {"t23"}
    assert told() == (2, 1), "the user's own may be stopped"
    reached.add("10.0.2.3")
    assert not await check.watch(["n2"])
    assert told() == (2, 0)

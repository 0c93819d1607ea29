"""Who reaches the starting tasks of a service that has no healthy task."""

import pytest

from pyswarm.overlay.dns.answers import A, ClusterNames
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork
from pyswarm.overlay.vips.plan import tables, tables_of_peers

VIP, STARTING, HEALTHY = "10.0.1.250", "10.0.1.2", "10.0.1.3"
CLIENTS = {"own": "10.0.1.10", "other": "10.0.1.11", "plain": "10.0.1.12", "standalone": "10.0.1.13"}
NETWORKS = frozenset({"n1"})


def state(*, is_open: bool = True, has_healthy_task: bool = False) -> OverlayState:
    endpoints = [
        EndpointEntry("db1", "n1", STARTING, "", "h1", "db", "db", 1, started=True, open_to_peers=is_open),
        EndpointEntry("db2", "n1", HEALTHY, "", "h1", "db", "db", 2, ready=has_healthy_task),
        *(
            EndpointEntry(name, "n1", addr, "", "h1", "" if name == "standalone" else name, ready=True)
            for name, addr in CLIENTS.items()
        ),
    ]
    services = [
        ServiceEntry("db", "db", (ServiceNetwork("n1", VIP, ("store",)),), stack="shop"),
        ServiceEntry("own", "own", stack="shop"),
        ServiceEntry("other", "other", stack="blog"),
        ServiceEntry("plain", "plain"),
    ]
    return OverlayState(
        networks={"n1": NetworkEntry("n1", "app", 4097, "10.0.1.0/24", "10.0.1.1", 1450)},
        endpoints={("n1", endpoint.endpoint_id): endpoint for endpoint in endpoints},
        services={service.service_id: service for service in services},
    )


@pytest.mark.parametrize(
    ("given", "reached"),
    [
        (state(), {"own": (STARTING,)}),
        (state(is_open=False), {}),
        (state(has_healthy_task=True), dict.fromkeys(CLIENTS, (HEALTHY,))),
    ],
)
def test_only_the_own_stack_reaches_a_starting_task_and_only_without_a_healthy_task(
    given: OverlayState, reached: dict[str, tuple[str, ...]]
) -> None:
    usual = tables(given, [NETWORKS])
    of_peers = tables_of_peers(given, dict.fromkeys(CLIENTS, NETWORKS), usual)
    names = ClusterNames(given)
    for client, addr in CLIENTS.items():
        assert of_peers.get(client, usual[NETWORKS])[VIP] == reached.get(client, ())
        for name in ("db", "store"):
            answer = names.answer(["tasks", name], A, NETWORKS, [addr])
            assert answer is not None
            assert answer.addrs == reached.get(client, ())

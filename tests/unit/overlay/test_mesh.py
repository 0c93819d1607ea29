"""What the mesh of a host should be, for a cluster's state."""

import re
import socket

import msgspec
import pytest
from msgspec.structs import replace
from support.mesh_plans import WEB, desired, endpoint, state

from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, NodeEntry, PublishedPort, ServiceEntry
from pyswarm.overlay.mesh.operations import only_tasks_differ
from pyswarm.overlay.mesh.stale import is_stale, targets_of
from pyswarm.overlay.types import names
from pyswarm.overlay.types import nftables as tables
from pyswarm.overlay.types.flows import Flow
from pyswarm.overlay.types.mesh import Mesh, MeshBackend, MeshRoute, MeshRule, Publication


def leads_to(mesh: Mesh, chain: str = "tcp_8080") -> list[str]:
    """Returns where the port forwards a client from outside, each with the same probability."""
    return drawn_from(mesh, chain, "meta l4proto")


def drawn_from(mesh: Mesh, chain: str, beginning: str) -> list[str]:
    """Returns where the chain's rules with this beginning lead."""
    assert mesh.table is not None
    rules = [rule for rule in mesh.table.chains[chain].rules if rule.startswith(beginning) and "dnat" in rule]
    drawn = [
        re.fullmatch(r".* dnat to meta l4proto \. numgen random mod (\d+) map @(\S+)", rule) for rule in rules
    ]
    (count, choice), late = (found.groups() for found in drawn if found is not None)
    assert late == ("1", choice), "for packets that meet the rules while they change"
    elements = mesh.table.sets[choice].elements
    assert list(elements) == [f"{socket.getprotobyname(chain.partition('_')[0])} . {n}" for n in range(int(count))]
    return [place.replace(" . ", ":") for place in elements.values()]


def elements(mesh: Mesh, name: str) -> set[str]:
    assert mesh.table is not None
    return set(mesh.table.sets[name].elements)


# --- what is wanted


def only_guarded(mesh: Mesh) -> bool:
    """Nothing is published: there are only the guard and the routes between hosts, which accept only probes."""
    assert mesh.guard is not None
    closed = 'iifname "pswin" drop' in mesh.guard.chains["pass"].rules
    ways = msgspec.structs.replace(mesh, guard=None, link=None, fdb={}, neighbours={}, routes=frozenset())
    return closed and ways == Mesh() and {route.table for route in mesh.routes} <= {254}


def flow_to(protocol: str, published: int, addr: str, port: int) -> Flow:
    """A flow that came to a published port of this host, and was forwarded to a task."""
    number = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP}[protocol]
    return Flow(number, "192.0.2.1", addr, sent_to_port=published, routed_to_port=port)


def test_without_published_ports_there_are_only_routes_between_hosts() -> None:
    closed = desired(state(endpoint(2, 1), web=()))
    assert only_guarded(closed)
    assert closed.fdb == desired(state(endpoint(2, 1))).fdb != {}
    assert only_guarded(desired(state(nodes=1, web=())))
    assert desired(state(nodes=1, web=())).link is None, "nobody to reach"
    unreachable = replace(state(), services={"web": ServiceEntry("web", "web", ports=(WEB,))})
    assert only_guarded(desired(unreachable)), "a service on no network"


def test_every_host_forwards_to_every_ready_task() -> None:
    what = state(endpoint(2, 1), endpoint(3, 2), endpoint(4, 3, ready=False), endpoint(5, 2, service="other"))
    for node, there in (
        ("n1", ["172.18.0.2:80", "10.0.0.3:80"]),
        ("n2", ["10.0.0.2:80", "172.18.0.3:80"]),
        ("n3", ["10.0.0.2:80", "10.0.0.3:80"]),
    ):
        mesh = desired(what, node)
        assert leads_to(mesh) == there
        assert elements(mesh, "published") == {"tcp . 8080"}
        assert elements(mesh, "idle") == set()
    # A task that is not ready any more finishes its connections, so its route stays.
    routes = {(r.dst, r.via) for r in desired(what).routes if r.table == names.TASKS_TABLE}
    assert routes == {("10.0.0.3", "169.254.224.2"), ("10.0.0.4", "169.254.224.3")}
    assert elements(desired(what), "targets") == {"10.0.0.2 . tcp . 80"}
    assert elements(desired(what, "n3"), "targets") == {"10.0.0.4 . tcp . 80"}
    assert desired(what, "n3").table.sets["ways_in"].elements == {"10.0.0.4": "172.18.0.4"}  # type: ignore[union-attr]


def test_nothing_is_forwarded_to_a_local_task_without_egress_address() -> None:
    mesh = desired(state(endpoint(2, 1), endpoint(3, 2)), t2="")
    assert leads_to(mesh) == ["10.0.0.3:80"]
    assert elements(mesh, "ways_in") == set()
    # Packets for it from the mesh are refused, as it has no egress address.
    assert elements(mesh, "targets") == {"10.0.0.2 . tcp . 80"}
    assert elements(desired(state(endpoint(2, 1)), t2=""), "idle") == {"tcp . 8080"}


def test_subnets_to_which_tasks_reply_directly_do_not_overlap() -> None:
    what = state()
    nested = NetworkEntry("x", "x", 5000, "172.18.4.0/24", "", 1450)
    mesh = desired(replace(what, networks={**what.networks, "x": nested}))
    assert elements(mesh, "inside") == {"10.0.0.0/24", "172.18.0.0/16"}


def test_a_port_without_a_ready_task_refuses() -> None:
    mesh = desired(state(endpoint(2, 1, ready=False)))
    assert elements(mesh, "idle") == {"tcp . 8080"}
    assert elements(mesh, "published") == set()
    assert mesh.table is not None
    assert "tcp_8080" not in mesh.table.chains
    assert "arrive" in mesh.table.chains
    served = desired(state(endpoint(2, 1))).table
    assert served is not None
    assert "arrive" not in served.chains, "no packet passes a chain that has nothing to refuse"


@pytest.mark.parametrize("count", [10, 200])
def test_a_task_more_or_less_changes_little_however_many_there_are(count: int) -> None:
    tasks = [endpoint(n, 1 + n % 3) for n in range(2, 2 + count)]
    fewer, more = desired(state(*tasks[:3], *tasks[4:])), desired(state(*tasks))
    assert fewer.table is not None
    assert more.table is not None
    assert only_tasks_differ(fewer, more)
    for have, want in ((fewer.table, more.table), (more.table, fewer.table)):
        numbered = tables.renumbered(want, have)
        commands = tables.changes(have, numbered).splitlines()
        assert (
            len([line for line in commands if line.startswith("add rule")])
            == len(want.chains["tcp_8080"].rules)
            == 7
        )
        elements = [line for line in commands if " element " in line]
        assert sum(line.count(" . 80") for line in elements) <= 4, elements
        assert sorted(numbered.sets["tcp_8080_tasks"].elements.values()) == sorted(
            want.sets["tcp_8080_tasks"].elements.values()
        )


def test_replies_are_routed_by_the_number_of_the_entry_host() -> None:
    mesh = desired(state(endpoint(2, 1)), "n1")
    assert mesh.link is not None
    assert (mesh.link.addr, mesh.link.device.mac, mesh.link.device.mtu) == (
        "169.254.224.1",
        "0e:fe:00:00:00:01",
        1450,
    )
    assert mesh.fdb == {"0e:fe:00:00:00:02": "192.0.2.2", "0e:fe:00:00:00:03": "192.0.2.3"}
    assert mesh.table is not None
    assert mesh.table.sets["origins"].elements == {"0e:fe:00:00:00:02": "0x1002", "0e:fe:00:00:00:03": "0x1003"}
    for index in (2, 3):
        back = names.TASKS_TABLE + index
        assert MeshRule(110 + index, "lookup", back, 0x1000 + index, 0x1FFF) in mesh.rules
        assert MeshRoute(back, "0.0.0.0", via=f"169.254.224.{index}") in mesh.routes
    assert names.mesh_addr(4094) == "169.254.239.254"
    assert names.mesh_mac(4094) == "0e:fe:00:00:0f:fe"
    assert {names.origin_mark(n) & ~names.MARK_MASK for n in (1, 4094)} == {0}


def test_a_host_without_a_number_forwards_to_its_own_tasks_only() -> None:
    what = state(endpoint(2, 1), endpoint(3, 2))
    numberless = replace(what, nodes={**what.nodes, "n1": replace(what.nodes["n1"], mesh_index=0)})
    mesh = desired(numberless)
    assert leads_to(mesh) == ["172.18.0.2:80"]
    assert mesh.link is None
    assert mesh.rules == mesh.routes == frozenset()
    assert leads_to(desired(numberless, "n2")) == ["172.18.0.3:80"]


def test_every_host_resolves_conflicts_alike() -> None:
    rivals = (endpoint(2, 1, ready=False), replace(endpoint(2, 3), endpoint_id="a"))
    for order in (rivals, rivals[::-1]):
        mesh = desired(state(*order), "n2")
        assert {r.via for r in mesh.routes if r.dst == "10.0.0.2"} == {"169.254.224.3"}
    doubled = state(endpoint(2, 1), endpoint(3, 1, service="b"), b=(WEB,), web=(WEB,))
    assert leads_to(desired(doubled)) == ["172.18.0.3:80"]
    what = state()
    twins = replace(what, nodes={**what.nodes, "n0": NodeEntry("n0", "h0", "192.0.2.9", 2)})
    assert desired(twins).fdb["0e:fe:00:00:00:02"] == "192.0.2.9"
    odd = replace(what, nodes={**what.nodes, "n2": NodeEntry("n2", "h2", "not an address", 2)})
    assert set(desired(odd).fdb) == {"0e:fe:00:00:00:03"}
    high = replace(what, nodes={**what.nodes, "n2": NodeEntry("n2", "h2", "192.0.2.2", 4095)})
    assert set(desired(high).fdb) == {"0e:fe:00:00:00:03"}


def test_only_what_is_published_may_come_in_and_only_from_members() -> None:
    mesh = desired(state(endpoint(2, 1), web=(WEB, PublishedPort("udp", 53, 5353), PublishedPort("sctp", 9, 9))))
    assert elements(mesh, "members") == {"192.0.2.1", "192.0.2.2", "192.0.2.3"}
    assert {"10.0.0.2 . tcp . 80", "10.0.0.2 . udp . 5353"} <= elements(mesh, "targets")
    assert elements(mesh, "published") == {"tcp . 8080", "udp . 53"}
    assert mesh.table is not None
    assert mesh.table.chains["pass"].rules[-1] == "drop"
    assert mesh.guard is not None
    assert set(mesh.guard.sets["members"].elements) == set(mesh.table.sets["members"].elements)


def test_publications_list_their_ready_tasks() -> None:
    mesh = desired(state(endpoint(2, 1), endpoint(3, 2, ready=False), web=(WEB, PublishedPort("udp", 53, 5353))))
    tcp, udp = (
        (MeshBackend("10.0.0.2", port, "172.18.0.2"), MeshBackend("10.0.0.3", port, ready=False))
        for port in (80, 5353)
    )
    assert mesh.publications == (Publication("tcp", 8080, tcp), Publication("udp", 53, udp))
    assert mesh.publications[0].ready == tcp[:1]


@pytest.mark.parametrize(
    ("local_ready", "led"),
    [
        (True, [MeshBackend("10.0.0.2", 80, "172.18.0.2")]),
        (False, [MeshBackend("10.0.0.3", 80), MeshBackend("10.0.0.4", 80)]),
    ],
)
def test_a_host_that_prefers_its_own_tasks_uses_others_only_without_a_ready_one(
    local_ready: bool, led: list[MeshBackend]
) -> None:
    what = state(endpoint(2, 1, ready=local_ready), endpoint(3, 2), endpoint(4, 3))
    web = msgspec.structs.replace(what.services["web"], prefer_local=True)
    mesh = desired(msgspec.structs.replace(what, services={"web": web}))
    assert list(mesh.publications[0].ready) == led
    assert len(leads_to(mesh)) == len(led)
    assert len(mesh.publications[0].backends) == 3, "connections that are open go on"


def test_containers_reach_local_tasks_through_the_network() -> None:
    mesh = desired(state(endpoint(2, 1), endpoint(3, 2)))
    assert leads_to(mesh) == ["172.18.0.2:80", "10.0.0.3:80"]
    for bridge in names.EGRESS_BRIDGES:
        assert drawn_from(mesh, "tcp_8080", f'iifname "{bridge}"') == ["10.0.0.2:80", "10.0.0.3:80"]


# --- while an update goes on, and after one that failed


def made(what: EndpointEntry, *ports: PublishedPort, network: str = "ing") -> EndpointEntry:
    """An endpoint of a task that says how the task was published."""
    return replace(what, ports=ports, network_id=network)


def test_each_task_is_reached_as_it_was_published() -> None:
    """Meanwhile its service is published on another network and another target port, and is on both networks."""
    old, old_too = made(endpoint(2, 1), WEB, network="app"), made(endpoint(3, 2), WEB, network="app")
    new, elsewhere = made(endpoint(4, 2), replace(WEB, target=81)), made(replace(endpoint(5, 2), endpoint_id="t4"))
    what = state(old, old_too, new, replace(elsewhere, network_id="app"), web=(replace(WEB, target=81),))
    mesh = desired(what)
    assert leads_to(mesh) == ["172.18.0.2:80", "10.0.0.3:80", "10.0.0.4:81"]
    assert elements(mesh, "targets") == {"10.0.0.2 . tcp . 80"}
    assert elements(desired(what, "n2"), "targets") == {"10.0.0.3 . tcp . 80", "10.0.0.4 . tcp . 81"}
    assert not is_stale(flow_to("tcp", 8080, "10.0.0.3", 80), targets_of(mesh))
    assert is_stale(flow_to("tcp", 8080, "10.0.0.3", 81), targets_of(mesh)), "the other tasks' port"


@pytest.mark.parametrize(
    ("port", "led"),
    [
        (PublishedPort("tcp", 9090, 80), ["172.18.0.2:80"]),  # another number for what it listens on
        (PublishedPort("tcp", 9090, 90), []),  # it is unknown whether the task listens there
        (PublishedPort("udp", 9090, 80), []),
    ],
)
def test_a_new_port_forwards_to_older_tasks_that_are_known_to_listen(port: PublishedPort, led: list[str]) -> None:
    mesh = desired(state(made(endpoint(2, 1), WEB), web=(port,)))
    number = f"{port.protocol} . 9090"
    assert elements(mesh, "published") == ({number} if led else set()), "8080 is the service's no more"
    assert elements(mesh, "idle") == (set() if led else {number})
    if led:
        assert leads_to(mesh, "tcp_9090") == led


# --- connections that were made before


def test_connections_without_a_task_are_stale() -> None:
    mesh = desired(state(endpoint(2, 1), endpoint(3, 2, ready=False), web=(WEB, PublishedPort("udp", 53, 53))))

    def stale(protocol: str, published: int, addr: str, port: int) -> bool:
        return is_stale(flow_to(protocol, published, addr, port), targets_of(mesh))

    assert not stale("tcp", 8080, "172.18.0.2", 80)
    assert not stale("tcp", 8080, "10.0.0.3", 80), "what a task began it may finish"
    assert stale("tcp", 8080, "10.0.0.4", 80), "nobody is there"
    assert not stale("udp", 53, "172.18.0.2", 53)
    assert stale("udp", 53, "10.0.0.3", 53)
    assert stale("udp", 54, "172.18.0.2", 53), "not published any more"
    assert stale("udp", 53, "172.18.0.2", 54), "published otherwise"
    assert is_stale(flow_to("tcp", 8080, "10.0.0.2", 80), targets_of(Mesh()))

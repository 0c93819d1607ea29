"""Names follow the cluster's states at the cost of what changes."""

import time
from itertools import pairwise

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry

from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.answers import Answer, ClusterNames
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork

A, PTR = 1, 12
NETWORK_IDS = ("n1", "n2")
SERVICES = [
    ServiceEntry("id-of-web", "web", networks=(ServiceNetwork("n1", "10.0.1.250", ("www",)),)),
    ServiceEntry("id-of-web", "web", networks=(ServiceNetwork("n1", "10.0.1.250"), ServiceNetwork("n2"))),
    ServiceEntry("id-of-db", "db", networks=(ServiceNetwork("n2", "10.0.2.249", ("www", "web")),)),
]
NAMES = ["web", "tasks.web", "web.1", "web.1.t3", "db", "www", "tasks.www", "own", "example.com"]
REVERSE = [f"{host}.{network}.0.10.in-addr.arpa" for network in (1, 2) for host in (2, 3, 4, 249, 250)]


@st.composite
def endpoints(draw: st.DrawFn) -> EndpointEntry:
    """A task of a service, or a user's own container."""
    number, network, service = draw(st.integers(2, 4)), draw(st.integers(1, 2)), draw(st.sampled_from(["", "web"]))
    return EndpointEntry(
        endpoint_id=f"t{number}",
        network_id=f"n{network}",
        addr=f"10.0.{network}.{number}",
        mac="",
        node_id="h1",
        service_id=f"id-of-{service}" if service else "",
        service_name=service,
        slot=1 if service else 0,
        ready=draw(st.booleans()),
        names=msgspec.UNSET if service else draw(st.sampled_from([("own",), ("web", "own")])),
    )


def state(endpoints: list[EndpointEntry], services: list[ServiceEntry]) -> OverlayState:
    return OverlayState(
        networks={
            f"n{i}": NetworkEntry(f"n{i}", f"net{i}", 4096 + i, f"10.0.{i}.0/24", f"10.0.{i}.1", 1450)
            for i in (1, 2)
        },
        endpoints={(e.network_id, e.endpoint_id): e for e in endpoints},
        services={s.service_id: s for s in services},
    )


def answers(names: ClusterNames) -> dict[tuple[str, int, str], Answer | None]:
    """What every asker is told about every name. The order of the addresses does not count."""
    found = {}
    for name, qtype in [(name, A) for name in NAMES] + [(name, PTR) for name in REVERSE]:
        for networks in ("n1", "n2", "n1 n2"):
            answer = names.answer(tuple(name.split(".")), qtype, frozenset(networks.split()))
            if answer is not None:
                answer = msgspec.structs.replace(answer, addrs=tuple(sorted(answer.addrs)))
            found[name, qtype, networks] = answer
    return found


@settings(max_examples=100, deadline=None)
@given(
    st.lists(
        st.builds(state, st.lists(endpoints(), max_size=5), st.lists(st.sampled_from(SERVICES), max_size=2)),
        min_size=2,
        max_size=4,
    )
)
def test_names_that_followed_other_states_are_those_of_the_newest(states: list[OverlayState]) -> None:
    names = ClusterNames(states[0])
    for before, now in pairwise(states):
        assert answers(names) == answers(ClusterNames(before))
        names.follow(now)
    assert answers(names) == answers(ClusterNames(states[-1]))


def test_a_question_after_a_new_state_costs_little_however_many_tasks_there_are() -> None:
    tasks = [
        EndpointEntry(f"t{n}", "n1", f"10.0.{n // 250}.{n % 250}", "", "h1", f"s{n % 99}", f"web{n % 99}", n, True)
        for n in range(5_000)
    ]
    resolver = Resolver(Upstream(tuple), DnsMetrics(CollectorRegistry()), own_addr="127.0.0.1")
    resolver.set_client("client", ["10.0.0.9"], ["n1"])
    resolver.tables_loaded("client")
    question = messages.read(b"\0\1\1\0\0\1\0\0\0\0\0\0\4web7\0\0\1\0\1", tcp=False)
    assert isinstance(question, messages.DnsQuery)

    def took_s(tasks: list[EndpointEntry]) -> float:
        began_s = time.thread_time()
        resolver.update(state(tasks, []))
        assert resolver.answer_now(question, "10.0.0.9") is not None
        return time.thread_time() - began_s

    first_s = took_s(tasks)
    assert min(took_s(tasks[n:]) for n in range(1, 6)) < first_s / 3


def test_a_name_has_the_fixed_address_unless_an_earlier_task_still_serves() -> None:
    web = ServiceEntry("id-of-web", "web", networks=(ServiceNetwork("n1", fixed="10.0.1.53"),))
    earlier = EndpointEntry("t2", "n1", "10.0.1.2", "", "h1", "id-of-web", "web", 1, ready=True)
    for tasks, addr in (([], "10.0.1.53"), ([earlier], "10.0.1.2")):
        answer = ClusterNames(state(tasks, [web])).answer(("web",), A, frozenset({"n1"}))
        assert answer is not None
        assert answer.addrs == (addr,)

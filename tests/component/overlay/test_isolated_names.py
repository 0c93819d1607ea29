"""What the containers on an isolated network resolve."""

import asyncio

import pytest
from dnslib import QTYPE, RR, DNSRecord
from dnslib import A as AddressRecord
from msgspec import UNSET
from msgspec.structs import replace

from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.types.network import NetworkIsolation, Party
from pyswarm.overlay.dns import messages
from pyswarm.overlay.dns.answers import NXDOMAIN, PTR, A, ClusterNames
from pyswarm.overlay.dns.metrics import DnsMetrics
from pyswarm.overlay.dns.resolver import Resolver
from pyswarm.overlay.dns.upstream import Upstream
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork
from pyswarm.overlay.state.isolation import standing_of

#: The address of each service's task, whose third number tells the network.
ADDRS = {
    "edge_hub": ["10.0.0.2"],
    "shop_web": ["10.0.0.3"],
    "shop_db": ["10.0.0.4"],
    "blog_web": ["10.0.0.5", "10.0.1.5"],
    "blog_db": ["10.0.0.6"],
    "blog_cache": ["10.0.1.7"],
    "edge_cache": ["10.0.0.8"],
    "wiki_web": ["10.0.0.9", "10.0.1.9"],
    "wiki_queue": ["10.0.1.10"],
    "blog_queue": ["10.0.1.11"],
}
NETWORK_IDS = ("proxy", "rest")


def network_of(addr: str) -> str:
    return NETWORK_IDS[int(addr.split(".")[2])]


def state(mode: IsolationMode = IsolationMode.ON) -> OverlayState:
    isolation = NetworkIsolation(mode, (Party("edge_hub", "edge"), Party("edge_cache", "edge")))
    found = OverlayState()
    for number, name in enumerate(NETWORK_IDS):
        entry = NetworkEntry(name, name, 4097 + number, f"10.0.{number}.0/24", f"10.0.{number}.1", 1450)
        found.networks[name] = replace(entry, isolation=UNSET if number else isolation)
    for name, addrs in ADDRS.items():
        stack, _, alias = name.partition("_")
        places = tuple(ServiceNetwork(network_of(addr), aliases=(alias,)) for addr in addrs)
        found.services[name] = ServiceEntry(name, name, places, stack=stack)
        for addr in addrs:
            endpoint = EndpointEntry(name, network_of(addr), addr, "", "h1", name, name, 1, ready=True)
            found.endpoints[endpoint.network_id, name] = endpoint
    return found


def resolve(names: ClusterNames, client: str, name: str) -> set[str]:
    answer = names.answer(name.split("."), A, frozenset(map(network_of, ADDRS[client])), ADDRS[client])
    return {owner for owner, addrs in ADDRS.items() if answer and set(addrs) & set(answer.addrs)}


@pytest.mark.parametrize("name", ["db", "tasks.db", "db.proxy"])
def test_each_project_finds_its_own_service(name: str) -> None:
    names = ClusterNames(state())
    found = [resolve(names, client, name) for client in ("shop_web", "blog_web", "wiki_web", "edge_hub")]
    assert found == [{"shop_db"}, {"blog_db"}, set(), {"shop_db", "blog_db"}]


def test_letter_case_counts_for_a_shared_container_and_not_for_a_shared_service() -> None:
    isolation = NetworkIsolation(IsolationMode.ON, (Party("edge_HUB", "edge"), Party("Tool"), Party("BLOG_db")))
    found = state()
    container = EndpointEntry("c", "proxy", "10.0.0.20", "", "h1", names=("tool",))
    holders = (found.services["edge_hub"], found.endpoints["proxy", "edge_hub"], found.services["blog_db"])
    holders += (container, replace(container, names=("Tool",)))
    shared = [standing_of(found, holder, isolation).is_shared for holder in holders]
    assert shared == [True, True, False, False, True]


@pytest.mark.parametrize("name", ["blog_db", "tasks.blog_db", "blog_db.1", "blog_db.1.blog_db"])
def test_only_the_project_and_shared_services_find_a_full_name(name: str) -> None:
    names = ClusterNames(state())
    assert {client for client in ADDRS if resolve(names, client, name)} == {
        *("blog_web", "blog_db", "edge_hub", "edge_cache")
    }


def test_the_own_project_comes_before_a_shared_service_even_on_another_network() -> None:
    names = ClusterNames(state())
    assert [resolve(names, client, "cache") for client in ("blog_web", "shop_web")] == [
        {"blog_cache"},
        {"edge_cache"},
    ]


def test_other_networks_and_the_mode_report_hide_no_name() -> None:
    names = ClusterNames(state())
    assert resolve(names, "wiki_web", "queue") == {"wiki_queue"}
    assert resolve(names, "wiki_web", "blog_web") == {"blog_web"}
    names.follow(state(IsolationMode.REPORT))
    assert resolve(names, "shop_web", "blog_db") == {"blog_db"}


def test_a_reverse_lookup_names_no_other_project() -> None:
    names = ClusterNames(state())
    own, other = (
        names.answer(f"{last}.0.0.10.in-addr.arpa".split("."), PTR, frozenset({"proxy"}), ADDRS["shop_web"])
        for last in (4, 6)
    )
    assert (own and own.name, other and other.rcode) == ("shop_db.1.shop_db.proxy", NXDOMAIN)


class LocalEngine(Upstream):
    """An engine's resolver, which answers with the address of one of its own containers."""

    async def ask(self, query: messages.DnsQuery, **_options: object) -> bytes:
        reply = DNSRecord.question(".".join(query.labels)).reply()
        reply.add_answer(RR(reply.q.qname, QTYPE.A, rdata=AddressRecord(ADDRS["blog_db"][0])))
        return bytes(reply.pack())


async def ask(resolver: Resolver, name: str, engine: Upstream | None = None) -> list[str]:
    query = messages.read(bytes(DNSRecord.question(name).pack()), tcp=False)
    return list(messages.addresses_in(await resolver.answer(query, "task", tcp=False, engine=engine)))


def resolver_of_shop_web(given: OverlayState) -> Resolver:
    resolver = Resolver(Upstream(tuple), DnsMetrics(None), own_addr="127.0.0.1", hold_s=30.0)
    resolver.set_client("task", ADDRS["shop_web"], ["proxy"])
    resolver.tables_loaded("task")
    resolver.update(given)
    return resolver


async def test_the_engine_does_not_name_another_projects_container() -> None:
    assert await ask(resolver_of_shop_web(state()), "blog_db.1.blog_db", LocalEngine(tuple)) == []


async def test_a_new_task_waits_until_the_state_tells_its_project() -> None:
    early = state()
    del early.endpoints["proxy", "shop_web"]
    resolver = resolver_of_shop_web(early)
    asking = asyncio.ensure_future(ask(resolver, "db"))
    await asyncio.sleep(0)
    assert not asking.done()
    resolver.update(state())
    assert await asking == ADDRS["shop_db"]

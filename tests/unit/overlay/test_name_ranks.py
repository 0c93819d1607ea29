"""Which holder of a name is returned when stacks share a network."""

from typing import NamedTuple

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from pyswarm.overlay.dns.answers import NXDOMAIN, SERVFAIL, A, Answer, ClusterNames
from pyswarm.overlay.etcd.model import EndpointEntry, NetworkEntry, OverlayState, ServiceEntry, ServiceNetwork

#: The shared network comes first in the alphabet.
NETWORKS = {
    name: NetworkEntry(name, name, 4096 + number, f"10.0.{number}.0/24", f"10.0.{number}.1", 1450)
    for number, name in enumerate(("edge", "news_default"))
}


class Holder(NamedTuple):
    """A service with one task. ``stack`` is empty if it has none."""

    name: str
    stack: str = ""
    network: str = "edge"
    alias: str = ""
    hostname: str = ""
    is_removed: bool = False


def resolve(name: str, client_stack: str, *holders: Holder, are_isolated: bool = True) -> set[str]:
    """The services whose addresses a client on both networks gets."""
    state, owners = OverlayState(networks=NETWORKS), {}
    for number, holder in enumerate((Holder("client", client_stack), *holders), 2):
        addr, stack = NETWORKS[holder.network].subnet.replace("0/24", str(number)), holder.stack or UNSET
        owners[addr], isolated = holder.name, stack if are_isolated else UNSET
        endpoint = EndpointEntry(f"t{number}", holder.network, addr, "", "node", holder.name, holder.name, 1)
        state.endpoints[holder.network, endpoint.endpoint_id] = replace(
            endpoint, ready=not holder.is_removed, hostnames=(holder.hostname,), isolated_stack=isolated
        )
        if not holder.is_removed:
            attached = (ServiceNetwork(holder.network, aliases=(holder.alias,)),)
            state.services[holder.name] = ServiceEntry(
                holder.name, holder.name, attached, isolated_stack=isolated, stack=stack
            )
    answer = ClusterNames(state).answer(name.split("."), A, frozenset(NETWORKS), ["10.0.0.2"])
    return {owners[addr] for addr in answer.addrs} if answer is not None else set()


@pytest.mark.parametrize("stack", ["", "news"])
@pytest.mark.parametrize("name", ["news_db", "db", "tasks.news_db", "tasks.db", "news_db.1", "db.news_default"])
def test_no_alias_or_hostname_takes_the_requests_within_another_stack(stack: str, name: str) -> None:
    own = Holder("news_db", stack, "news_default", alias="db")
    for other in (
        Holder("shop_x", "shop", alias=name),
        Holder("shop_x", "shop", hostname=name),
        Holder("shop_x", "shop", hostname=name, is_removed=True),
    ):
        assert resolve(name, stack, own, other) == {"news_db"}


@pytest.mark.parametrize("name", ["blog_db", "tasks.blog_db", "blog_db.1", "blog_db.edge"])
def test_a_services_name_comes_before_an_alias_of_a_third_stack(name: str) -> None:
    holders = Holder("blog_db", "blog"), Holder("shop_x", "shop", alias=name, hostname=name)
    assert resolve(name, "", *holders) == resolve(name, "news", *holders) == {"blog_db"}


def test_each_stack_gets_its_own_short_name_and_others_get_an_admins() -> None:
    holders = Holder("wiki_db", alias="db"), Holder("blog_db", "blog", alias="db"), Holder("db", "shop")
    found = {stack: resolve("db", stack, *holders) for stack in ("", "news", "blog", "shop")}
    assert found == {"": {"wiki_db"}, "news": {"wiki_db"}, "blog": {"blog_db"}, "shop": {"db"}}


def test_holders_of_one_rank_share_a_name() -> None:
    for blue, green in (("", ""), ("blue", "green")):
        holders = Holder("blue_web", blue, alias="www"), Holder("green_web", green, alias="www")
        assert resolve("www", "", *holders) == {"blue_web", "green_web"}


@pytest.mark.parametrize("network", NETWORKS)
@pytest.mark.parametrize("name", ["db", "tasks.db"])
def test_a_short_name_leads_to_the_own_stack_first(network: str, name: str) -> None:
    own = Holder("news_db", "news", network, alias="db")
    for other in (Holder("wiki_db", "wiki", alias="db"), Holder("wiki_x", "wiki", hostname=name), Holder("db")):
        assert resolve(name, "news", own, other, are_isolated=False) == {"news_db"}
        assert resolve(name, "news", other, are_isolated=False) == {other.name}


def test_a_name_with_a_network_leads_to_that_network_even_in_another_stack() -> None:
    holders = Holder("news_db", "news", "news_default", alias="db"), Holder("wiki_db", "wiki", alias="db")
    assert resolve("db.edge", "news", *holders, are_isolated=False) == {"wiki_db"}


@pytest.mark.parametrize("name", ["db", "tasks.db"])
def test_a_service_on_a_network_that_the_client_lacks_keeps_its_short_name(name: str) -> None:
    state = OverlayState(networks=NETWORKS)
    for holder in (Holder("news_app", "news"), Holder("news_db", "news", "news_default", "db")):
        attached = (ServiceNetwork(holder.network, aliases=(holder.alias,)),)
        state.services[holder.name] = ServiceEntry(holder.name, holder.name, attached, stack=holder.stack)
    attached = (ServiceNetwork("edge", "10.0.0.9", ("db",)),)
    state.services["wiki_db"] = ServiceEntry("wiki_db", "wiki_db", attached, stack="wiki")
    edge = frozenset({"edge"})
    assert ClusterNames(state).answer(name.split("."), A, edge, ["10.0.0.2"]) == Answer(
        rcode=SERVFAIL, lacks_client=True
    )
    state.endpoints["edge", "t1"] = EndpointEntry("t1", "edge", "10.0.0.2", "", "node", "news_app", "news_app", 1)
    assert ClusterNames(state).answer(name.split("."), A, edge, ["10.0.0.2"]) == Answer(rcode=NXDOMAIN)

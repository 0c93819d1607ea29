"""What the leader makes of DNS records for the plan for the loss of a host."""

from msgspec.structs import replace
from support.loss_world import node, service
from support.state_objects import add
from support.store import local_store

from pyswarm.common.docker.labels import PUBLIC_ADDR_LABEL
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import NodeSpec
from pyswarm.common.types.domain import Domain
from pyswarm.common.types.service import Endpoint
from pyswarm.manager.monitoring.status.host_loss_facts import FactFinder
from pyswarm.manager.nodes.queries import QueryBroker

RECORDS = {
    "one.example": {"192.0.2.11"},
    "both.example": {"192.0.2.11", "192.0.2.12"},
    "balanced.example": {"198.51.100.1"},
    "rented.example": {"203.0.113.7"},
    "none.example": set(),
}


async def test_only_a_domain_whose_records_all_lead_to_one_node_depends_on_it() -> None:
    async def resolve(name: str) -> frozenset[str]:
        return frozenset(RECORDS[name])

    store, raft = local_store(SystemClock())
    web = service("web", endpoint=Endpoint(domains=tuple(Domain(name=name) for name in RECORDS)))
    await add(store, web, *(replace(node(f"h{n}"), underlay_addr=f"192.0.2.1{n}") for n in (1, 2)))
    await add(store, replace(node("h3"), spec=NodeSpec(labels={PUBLIC_ADDR_LABEL: "203.0.113.7"})))
    finder = FactFinder(store, QueryBroker(store, raft, SystemClock(), is_reachable=bool), bool, resolve)
    await finder.refresh()
    assert finder.facts().domain_hosts == {"one.example": "h1", "rented.example": "h3"}

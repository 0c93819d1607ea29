"""A store with the leader's loop for zones, in virtual time, and a provider in memory."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from msgspec.structs import replace

from pyswarm.common.errors import Unavailable
from pyswarm.common.types import (
    Domain,
    Endpoint,
    Node,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Secret,
    SecretSpec,
    timestamp,
)
from pyswarm.common.types.zone import Zone, ZoneHost, ZoneSpec
from pyswarm.manager.resources.zones.loop import ZoneLoop
from pyswarm.manager.resources.zones.protocol import Failure, RecordSet, ZoneReply, ZoneRequest
from pyswarm.manager.resources.zones.status import zone_status
from support.bind import KEY, ZONE
from support.state_objects import add, service
from support.store import local_store
from support.virtual_clock import VirtualClock


def zone_objects(server: str) -> tuple[Secret, Zone]:
    """Returns the TSIG key's secret and the tests' zone, which is at this RFC 2136 server."""
    secret = Secret(id="key1", spec=SecretSpec(name="key", data=KEY.encode()))
    return secret, Zone(id=ZONE, name=ZONE, spec=ZoneSpec("rfc2136", secret.id, server))


def host(number: int) -> Node:
    """Returns a ready node with the public address 192.0.2.NUMBER."""
    return Node(
        id=f"h{number}",
        spec=NodeSpec(labels={"pyswarm.public-addr": f"192.0.2.{number}"}),
        description=NodeDescription(hostname=f"h{number}"),
        status=NodeStatus(state=NodeState.READY),
    )


class ZoneSwarm:
    """A store with the leader's loop for DNS zones, in virtual time, and a DNS provider in memory. With
    ``loses_answers``, the provider makes changes and then reports a failure.
    """

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)
        self.records: dict[tuple[str, str], RecordSet] = {}
        self.requests: list[ZoneRequest] = []
        self.is_down = self.loses_answers = False
        #: The names whose changes the provider refuses.
        self.refused: set[str] = set()
        self._leader: asyncio.Task[None] | None = None

    async def _provider(self, request: ZoneRequest) -> ZoneReply:
        self.requests.append(request)
        if self.is_down:
            raise Unavailable("connection refused")
        before, failures = tuple(self.records.values()), []
        for change in request.changes:
            if change.name in self.refused:
                failures.append(Failure(change.name, change.type, "quota exceeded"))
            else:
                self.put(change.name, change.type, *change.after, ttl_s=60, is_proxied=change.is_proxied)
        if request.changes and self.loses_answers:
            raise Unavailable("no answer")
        return ZoneReply(before, failures=tuple(failures))

    def put(self, name: str, kind: str, *values: str, ttl_s: int = 3600, is_proxied: bool = False) -> None:
        self.records[name, kind] = RecordSet(name, kind, tuple(sorted(values)), ttl_s, is_proxied)
        if not values:
            del self.records[name, kind]

    def hosts(self, name: str) -> list[int]:
        """Returns the numbers of the hosts in the name's A records, sorted: the last part of each address."""
        found = self.records.get((name, "A"))
        return sorted(int(addr.rpartition(".")[2]) for addr in found.values) if found else []

    @property
    def zone(self) -> Zone:
        return self.store.view.zones.find(ZONE)

    def shown(self, node_id: str) -> ZoneHost:
        status = zone_status(self.store.view, self.zone, timestamp(self.clock.now()))
        return next(each for each in status.hosts if each.node_id == node_id)

    async def change_leader(self) -> None:
        await self.stop()
        self._leader = asyncio.create_task(ZoneLoop(self.store, self.clock, self._provider).run())
        await self.wait(0)

    async def stop(self) -> None:
        if self._leader is not None:
            self._leader.cancel()
            with suppress(asyncio.CancelledError):
                await self._leader

    async def wait(self, seconds: float) -> None:
        await self.clock.advance(seconds)
        for _ in range(5):
            await self.clock.settle()

    async def deploy(self, *names: str) -> None:
        endpoint = Endpoint(domains=tuple(map(Domain, names)))
        await add(self.store, replace(service(names[0], names[0]), endpoint=endpoint))
        await self.wait(0)

    async def remove(self, table: str, object_id: str) -> None:
        await self.store.update(lambda tx: tx.delete(tx.view.tables[table].find(object_id)))
        await self.wait(0)

    async def change(self, node_id: str, **fields: Any) -> None:
        await self.store.update(lambda tx: tx.update(replace(tx.view.nodes.find(node_id), **fields)))
        await self.wait(0)

    async def turn(self, state: NodeState, *node_ids: str) -> None:
        for node_id in node_ids:
            await self.change(node_id, status=NodeStatus(state=state))


@asynccontextmanager
async def zone_swarm() -> AsyncIterator[ZoneSwarm]:
    swarm = ZoneSwarm()
    await add(swarm.store, *zone_objects("127.0.0.1"), *map(host, (1, 2, 3)))
    await swarm.change_leader()
    try:
        yield swarm
    finally:
        await swarm.stop()

"""A swarm in virtual time whose hosts have volumes, and can be lost and join again."""

from collections.abc import Mapping
from typing import Any

from msgspec.structs import replace

from pyswarm.common.causes import Caused, NodeCause
from pyswarm.common.errors import PyswarmError, error_from_code
from pyswarm.common.security.node_proof import NodeProof, sign_proof
from pyswarm.common.types import Cluster, NodeState, Service, VolumeInfo, timestamp
from pyswarm.common.types.container import Mount
from pyswarm.manager.consensus.state import StoreLoop, Transaction
from pyswarm.manager.control.nodes import NodeHandlers
from pyswarm.manager.control.volumes.copies import VolumeCopies
from pyswarm.manager.control.volumes.listing import VolumeControl
from pyswarm.manager.control.volumes.removal import VolumeRemoval
from pyswarm.manager.nodes.queries import Answers
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.resources.volume_records.rejoin import RejoinWatcher
from pyswarm.manager.tasks.dispatcher.liveness import LEFT_MESSAGE
from pyswarm.proto import queries
from pyswarm.proto.queries import Query, decode_body, encode_body
from pyswarm.proto.v1 import control_pb2 as pb
from pyswarm.proto.v1.nodequery_pb2 import NodeQuery
from support.causes import node_message
from support.control_calls import CONTEXT
from support.control_context import control_context
from support.fake_engine import FakeEngine
from support.feed_hosts import query_feed
from support.pki import Pki
from support.sized_volumes import plain_volumes
from support.swarm import Swarm, service_spec

SETTLE_S = 5.0
#: The node on which the database starts.
OLD = "node-h1"


class Hosts(Swarm):
    """A swarm whose nodes have engines with volumes. It is also the broker of the leader's queries."""

    def __init__(self) -> None:
        super().__init__()
        self.pki = Pki("cluster")
        self.identity = self.pki.identity("worker", OLD)
        self.engines: dict[str, FakeEngine] = {}
        self.proofs: dict[str, list[NodeProof]] = {}
        self.silent: set[str] = set()
        broker: Any = self
        shared = control_context(self.store, self.clock, queries=broker)
        self.nodes = NodeHandlers(shared)
        self.volumes = VolumeControl(shared)
        self.removal = VolumeRemoval(shared, self.volumes)
        self.copies = VolumeCopies(shared)
        self._watcher = RejoinWatcher(self.store, self.clock, broker)

    def loops(self) -> list[StoreLoop]:
        return [*super().loops(), self._watcher]

    async def ask(self, node_id: str, query: Query[Any, Any], request: Any, *_limits: float) -> Any:
        node = self.store.view.nodes.get(node_id)
        if node is None or node.status.is_away or node_id in self.silent:
            raise NodeUnreachable("the node is down")
        engine = self.engines.setdefault(node_id, FakeEngine())
        if query is queries.NODE_PROOFS:
            return list(self.proofs.get(node_id, ()))
        feed = query_feed(plain_volumes(engine).register_queries)
        answer = await feed.answer(NodeQuery(kind=query.name, body=encode_body(request, query.request)))
        if answer.error:
            raise error_from_code(answer.error_code, answer.error)
        return decode_body(answer.body, query.reply)

    async def ask_all(
        self, query: Query[Any, Any], requests: Mapping[str, Any], *_limits: float, **_named: float
    ) -> Answers[Any]:
        answers = Answers[Any]()
        for node_id, request in requests.items():
            try:
                answers.replies[node_id] = await self.ask(node_id, query, request)
            except PyswarmError as exc:
                answers.failed[node_id] = exc
        return answers

    async def adopt(self, name: str, node: str, slot: str) -> list[str]:
        reply = await self.copies.adopt(pb.AdoptVolumeRequest(name=name, node=node, slot=slot), CONTEXT)
        return list(reply.warnings)

    def listening(self) -> list[str]:
        return []

    def has(self, node_id: str, *names: str) -> None:
        for name in names:
            self.engines.setdefault(node_id, FakeEngine()).stored[name] = VolumeInfo(name=name, driver="local")

    async def database(self, *names: str) -> Service:
        """Starts ``db`` on the only node, and then adds the empty node h2."""
        spec = service_spec("db")
        mounts = tuple(Mount(type="volume", source=name, target=f"/{name}") for name in names)
        container = replace(spec.task_template.container_spec, mounts=mounts)
        template = replace(spec.task_template, container_spec=container)
        service = Service(id="db", spec=replace(spec, task_template=template))
        await self.store.update(lambda tx: tx.create(service))
        await self.clock.advance(SETTLE_S)
        self.has(OLD, *names)
        await self.agents.add_node("h2")
        await self.clock.advance(3600)
        return service

    async def scale(self, replicas: int) -> None:
        service = self.store.view.services.find("db")
        spec = replace(service.spec, mode=service_spec("db", replicas).mode)
        await self.store.update(lambda tx: tx.update(replace(service, spec=spec)))
        await self.clock.advance(SETTLE_S)

    def proof(self) -> NodeProof:
        """Returns the signed proof of its identity that the old node's host would store if it left now."""
        return sign_proof(self.identity, timestamp(self.clock.now()))

    async def lose(self, message: Caused[NodeCause] = LEFT_MESSAGE) -> None:
        """Destroys the old node's host, so that the node is down for good and never reports the end of its
        task.
        """

        def explain(tx: Transaction) -> None:
            node = tx.view.nodes.find(OLD)
            tx.update(replace(node, status=replace(node.status, **node_message(message))))

        await self.agents.lose(OLD)
        self.agents.destroy(OLD)
        await self.store.update(explain)
        await self.clock.advance(SETTLE_S)

    async def join(self, name: str, *proofs: NodeProof, volumes: tuple[str, ...] = ("data",)) -> None:
        self.proofs[f"node-{name}"] = list(proofs)
        self.has(f"node-{name}", *volumes)
        await self.agents.add_node(name)
        await self.clock.advance(SETTLE_S)

    async def places(self) -> dict[int, str]:
        """Lets the swarm settle, and returns the host on which each slot of ``db`` runs."""
        await self.clock.advance(SETTLE_S)
        view = self.store.view
        running = (task for task in self.running(view.services.find("db")) if not self._is_lost(task.node_id))
        return {task.slot: task.node_id.removeprefix("node-") for task in running}

    def _is_lost(self, node_id: str) -> bool:
        node = self.store.view.nodes.get(node_id)
        return node is None or node.status.state is NodeState.DOWN

    async def shown(self) -> list[tuple[str, str, str]]:
        """Returns the copies of the volumes of ``db`` that ``service why`` lists, each as (host, text, suggested
        command).
        """
        found = await self.copies.of(self.store.view.services.find("db"), None)
        return [(copy.hostname, copy.text, copy.hint.partition(": ")[2]) for copy in found]

    async def trust(self, root_pem: bytes) -> None:
        def build(tx: Transaction) -> None:
            tx.update(replace(tx.view.cluster or Cluster(id=""), root_ca_cert=root_pem))

        await self.store.update(build)

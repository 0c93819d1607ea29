"""A manager in memory, without Raft and hosts, that answers the gateway."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Any

import msgspec
from msgspec.structs import replace

from pyswarm.common.compatibility.formats import NEWEST_FORMAT, decode_spec
from pyswarm.common.errors import FailedPrecondition, UpdateOutOfSequence
from pyswarm.common.ids import new_id
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.security.unlock_key import new_unlock_key
from pyswarm.common.types import (
    Cluster,
    ClusterEvent,
    ClusterSpec,
    ConfigSpec,
    EngineDescription,
    JoinTokens,
    ManagerStatus,
    NetworkSpec,
    Node,
    NodeAvailability,
    NodeDescription,
    NodeRole,
    NodeSpec,
    NodeState,
    NodeStatus,
    Platform,
    Resources,
    SecretSpec,
    ServiceSpec,
    User,
)
from pyswarm.common.types.project_data import ProjectData
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import BaseClient, Filters, Warn, ignore_warning
from pyswarm.proto.v1 import control_pb2 as pb
from pyswarm.proto.v1 import logs_pb2
from support.fake_files import NOW, find, matches
from support.fake_services import FakeServices
from support.fake_volumes import FakeVolumes

WORKER_TOKEN = "SWMTKN-1-" + "w" * 50 + "-" + "1" * 25
MANAGER_TOKEN = "SWMTKN-1-" + "w" * 50 + "-" + "2" * 25


def _decoded(spec: bytes, kind: Any) -> Any:
    return decode_spec(spec, kind, NEWEST_FORMAT)


class FakeControl(FakeServices, FakeVolumes):
    """A fake client of the managers' Control service, which keeps the cluster's objects in memory."""

    def __init__(self, node_id: str) -> None:
        FakeServices.__init__(self)
        FakeVolumes.__init__(self)
        #: The chunks of a backup. An exception among them is raised.
        self.backup: list[bytes | Exception] = []
        self.log_script: list[list[logs_pb2.ReadLogsMessage | Exception | None]] = []
        self.log_requests: list[logs_pb2.ReadLogsRequest] = []
        #: The roots, with their keys, that clients asked to change to.
        self.given_roots: list[tuple[bytes, bytes]] = []
        self.readmitted: list[str] = []
        self.stale_reads = 0
        #: The signals sent to processes in containers.
        self.signals: list[tuple[str, str, int]] = []
        #: The URLs of other nodes' engines, or why they cannot be reached.
        self.engines: dict[str, str | Exception] = {}
        self.events: list[ClusterEvent] = []
        self.event_watchers: list[asyncio.Queue[ClusterEvent]] = []
        self.audit: list[ClusterEvent] = []
        self.users: list[User] = []
        self.events_error: Exception | None = None
        self.events_refused = 0
        tokens = JoinTokens(worker=WORKER_TOKEN, manager=MANAGER_TOKEN)
        self.cluster = Cluster(id=new_id(), join_tokens=tokens, created_at=NOW, updated_at=NOW)
        #: Changes the cluster further after each update.
        self.on_updated: Callable[[Cluster], Cluster] = lambda cluster: cluster
        self.add_node("h1", NodeRole.MANAGER, node_id)

    def add_node(self, hostname: str, role: NodeRole = NodeRole.WORKER, node_id: str = "") -> Node:
        number = len(self.nodes) + 1
        manager = role is NodeRole.MANAGER
        node = Node(
            id=node_id or new_id(),
            version=self._version(),
            created_at=NOW,
            updated_at=NOW,
            spec=NodeSpec(role=role, availability=NodeAvailability.ACTIVE),
            description=NodeDescription(
                hostname=hostname,
                platform=Platform(architecture="x86_64", os="linux"),
                resources=Resources(nano_cpus=2_000_000_000, memory_bytes=4 << 30),
                engine=EngineDescription(engine_version="20.10.24+dfsg1"),
            ),
            status=NodeStatus(state=NodeState.READY, addr=f"10.99.0.{number}"),
            manager_status=ManagerStatus(leader=number == 1, addr=f"10.99.0.{number}:2377") if manager else None,
            underlay_addr=f"10.99.0.{number}",
        )
        self.nodes[node.id] = node
        return node

    def reading(self, *, stale: bool = False, timeout_s: float = 10.0) -> "FakeControl":
        self.stale_reads += stale
        return self

    async def call(self, call: Any, asked: Any, *, timeout_s: float | None = None) -> Any:
        """Answers a call with the methods of this fake, which tests also use to prepare the cluster."""
        reply = call.reply()
        result = await self._carry_out(call, asked, reply)
        if isinstance(reply, pb.ObjectReply):
            reply.object = msgspec.msgpack.encode(result)
        return reply

    async def fetch(self, call: Any, asked: Any, warn: Warn = ignore_warning) -> Any:
        """Decodes the reply of ``call`` as the real client does."""
        client: Any = self
        return await BaseClient.fetch(client, call, asked, warn)

    async def _carry_out(self, call: Any, asked: Any, reply: Any) -> Any:
        """Carries out a call, and returns the object for its reply. Sets the reply's other fields."""
        result: Any = None
        match call:
            case calls.CREATE_SERVICE:
                spec = _decoded(asked.spec, ServiceSpec)
                result = await self.create_service(spec, asked.registry_auth, reply.warnings.append)
            case calls.UPDATE_SERVICE:
                spec = _decoded(asked.spec, ServiceSpec)
                result = await self.update_service(
                    asked.ref, asked.version, spec, asked.rollback, asked.registry_auth, reply.warnings.append
                )
            case calls.REMOVE_SERVICE:
                await self.remove_service(asked.ref)
            case calls.WHY:
                result = await self.why(asked.ref, asked.slot)
            case calls.CHECK_STACK:
                services = [_decoded(spec, ServiceSpec) for spec in asked.services]
                reply.kind, reply.name, reply.error = await self.check_stack(services)
            case calls.LOCK_PROJECT | calls.UNLOCK_PROJECT | calls.CREATE_DEPLOYMENT | calls.UPDATE_DEPLOYMENT:
                pass  # This manager keeps no history.
            case calls.DECLARE_NAMES:
                pass  # It resolves no names.
            case calls.COMPARE_STACK:
                # It finds no new builds.
                secrets = [_decoded(spec, SecretSpec) for spec in asked.secrets]
                configs = [_decoded(spec, ConfigSpec) for spec in asked.configs]
                reply.secrets.extend(self._with_new_content(self.secrets, secrets))
                reply.configs.extend(self._with_new_content(self.configs, configs))
            case calls.BACKUP_PROJECT:
                result = ProjectData()
            case calls.CREATE_NETWORK:
                result = await self.create_network(_decoded(asked.spec, NetworkSpec))
            case calls.CHECK_NETWORKS:
                result = await self.check_networks(asked.networks)
            case calls.CREATE_SECRET:
                result = await self.create_secret(_decoded(asked.spec, SecretSpec))
            case calls.UPDATE_SECRET:
                spec = _decoded(asked.spec, SecretSpec)
                result = await self.update_secret(asked.ref, asked.version, spec, asked.stack)
            case calls.REMOVE_SECRET:
                await self.remove_secret(asked.ref)
            case calls.CREATE_CONFIG:
                result = await self.create_config(_decoded(asked.spec, ConfigSpec))
            case calls.UPDATE_CONFIG:
                spec = _decoded(asked.spec, ConfigSpec)
                result = await self.update_config(asked.ref, asked.version, spec, asked.stack)
            case calls.REMOVE_CONFIG:
                await self.remove_config(asked.ref)
            case calls.UPDATE_NODE:
                result = await self.update_node(asked.ref, asked.version, _decoded(asked.spec, NodeSpec))
            case calls.READMIT_NODE:
                result = await self.get_node(asked.ref)
                self.readmitted.append(result.id)
            case calls.REMOVE_NODE:
                await self.remove_node(asked.ref, asked.force)
            case calls.SIGNAL_EXEC:
                self.signals.append((asked.node_id, asked.exec_id, asked.signal))
            case calls.UPDATE_CLUSTER:
                fields = {field.name: value for field, value in asked.ListFields()}
                result = await self.update_cluster(**fields | {"spec": _decoded(asked.spec, ClusterSpec)})
            case calls.READ_KNOWN_RECOVERY_KEY:
                pass  # Nobody has been shown the key.
            case _:
                raise NotImplementedError(call.name)
        return result

    async def get_node(self, ref: str) -> Node:
        return find(self.nodes, ref, "node", lambda n: n.description.hostname)

    async def list_nodes(self, filters: Any = None) -> list[Node]:
        return [n for n in self.nodes.values() if matches(filters, "name", n.description.hostname.startswith)]

    async def update_node(self, ref: str, version: int, spec: Any) -> Node:
        node = await self.get_node(ref)
        if version != node.version.index:
            raise UpdateOutOfSequence
        self.nodes[node.id] = replace(node, version=self._version(), spec=spec)
        return self.nodes[node.id]

    async def remove_node(self, ref: str, force: bool = False) -> list[str]:
        node = await self.get_node(ref)
        if not force and node.status.state is not NodeState.DOWN:
            raise FailedPrecondition(
                f"rpc error: code = FailedPrecondition desc = node {node.id} is not down and can't be removed"
            )
        del self.nodes[node.id]
        return []

    async def reach_engine(self, node_id: str) -> str:
        found = self.engines[node_id]
        if isinstance(found, Exception):
            raise found
        return found

    async def get_cluster(self) -> Cluster:
        return self.cluster

    async def update_cluster(
        self,
        version: int = 0,
        spec: Any = None,
        rotate_worker_token: bool = False,
        rotate_manager_token: bool = False,
        rotate_unlock_key: bool = False,
        ca_cert: bytes = b"",
        ca_key: bytes = b"",
    ) -> Cluster:
        self.given_roots.append((ca_cert, ca_key))
        tokens = self.cluster.join_tokens
        if rotate_worker_token:
            tokens = replace(tokens, worker=tokens.worker[:-1] + "9")
        if rotate_manager_token:
            tokens = replace(tokens, manager=tokens.manager[:-1] + "9")
        spec, unlock_key = spec or self.cluster.spec, self.cluster.unlock_key
        if rotate_unlock_key or not unlock_key:
            unlock_key = new_unlock_key()
        updated = replace(
            self.cluster,
            version=self._version(),
            spec=spec,
            join_tokens=tokens,
            unlock_key=unlock_key if spec.auto_lock_managers else b"",
        )
        self.cluster = self.on_updated(updated)
        return self.cluster

    async def read_logs(self, request: logs_pb2.ReadLogsRequest) -> AsyncGenerator[logs_pb2.ReadLogsMessage, None]:
        """Records the request, and plays the next script of ``log_script``: yields its messages, raises an
        exception among them, and waits forever at a None.
        """
        self.log_requests.append(request)
        for step in self.log_script.pop(0):
            if isinstance(step, Exception):
                raise step
            if step is None:
                await asyncio.Event().wait()
            else:
                yield step

    async def read_backup(self) -> AsyncGenerator[bytes, None]:
        """Yields and removes the remaining chunks of ``backup``, and raises an exception among them."""
        while self.backup:
            step = self.backup.pop(0)
            if isinstance(step, Exception):
                raise step
            yield step

    async def read_audit(self, filters: Filters) -> list[ClusterEvent]:
        """Returns the events in ``audit``, and one more event that holds this request's filters and origin."""
        origin = ORIGIN.get()
        asked = {**{name: ",".join(values) for name, values in filters.items()}}
        if origin is not None:
            asked |= {"who": origin.who, "from": origin.source}
        return [*self.audit, ClusterEvent(type="audit", action="read", id="", time_ns=1, attributes=asked)]

    async def list_users(self) -> list[User]:
        return self.users

    async def watch_events(
        self, since_ns: int, *, with_tasks: bool = False
    ) -> AsyncGenerator[list[ClusterEvent], None]:
        """Yields the recorded events since ``since_ns``, and then each new event that is passed to ``happen``."""
        if self.events_error is not None:
            self.events_refused += 1
            raise self.events_error
        watcher: asyncio.Queue[ClusterEvent] = asyncio.Queue()
        self.event_watchers.append(watcher)
        try:
            yield [event for event in self.events if since_ns and event.time_ns >= since_ns]
            while True:
                event = await watcher.get()
                if with_tasks or event.type != "task":
                    yield [event]
        finally:
            self.event_watchers.remove(watcher)

    def happen(self, event: ClusterEvent) -> None:
        """Sends an event to all watchers."""
        self.events.append(event)
        for watcher in self.event_watchers:
            watcher.put_nowait(event)

    async def close(self) -> None:
        return None

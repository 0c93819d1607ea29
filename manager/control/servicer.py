"""The Control service: what each call does, from its request to its reply."""

from collections.abc import AsyncIterator, Sequence
from typing import Any, TypeVar

from prometheus_client import CollectorRegistry

from pyswarm.common.clock import Clock
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.files import FileKind
from pyswarm.common.formats import decode_spec
from pyswarm.common.tls import TLSIdentity
from pyswarm.common.types import (
    ClusterEvent,
    ClusterSpec,
    ConfigSpec,
    ImageInfo,
    ImagePush,
    ImagesPruned,
    NetworkSpec,
    NodeSpec,
    Object,
    SecretSpec,
    ServiceSpec,
    User,
    VolumeInfo,
)
from pyswarm.manager.access import UserActions, callers_view
from pyswarm.manager.audit import Auditor, AuditTrail
from pyswarm.manager.ca.changes import CAChanges
from pyswarm.manager.control.actions import COMMIT_RESERVE_S, Actions
from pyswarm.manager.control.audited_calls import AuditedCalls
from pyswarm.manager.control.engine_reach import EngineReach
from pyswarm.manager.control.file_actions import FileActions
from pyswarm.manager.control.filters import decode_filters
from pyswarm.manager.control.forward import NO_LEADER, UNREADABLE, LeaderCalls, Repeat, forwarded_by
from pyswarm.manager.control.image_actions import ImageActions
from pyswarm.manager.control.mounted_volumes import MountedVolumes
from pyswarm.manager.control.network_check import NetworkCheckActions
from pyswarm.manager.control.node_actions import Managers, NodeActions
from pyswarm.manager.control.reads import Reads
from pyswarm.manager.control.replies import encoded
from pyswarm.manager.control.service_actions import ServiceActions, StoredService
from pyswarm.manager.control.stack_check import StackCheck
from pyswarm.manager.control.streams import ALONE
from pyswarm.manager.control.volume_actions import VolumeActions
from pyswarm.manager.control.volume_copies import VolumeCopies
from pyswarm.manager.control.volume_warnings import VolumeWarnings
from pyswarm.manager.control.why_actions import WhyActions
from pyswarm.manager.enginelinks import EngineSockets
from pyswarm.manager.images import ImageCopies
from pyswarm.manager.leading.leadership import RaftLeadership
from pyswarm.manager.nodequery import QueryBroker
from pyswarm.manager.registries import RegistryActions
from pyswarm.manager.state import Store
from pyswarm.manager.state.entry import SCHEMA
from pyswarm.proto.multiplex.server import Admit, CallServer, methods_of
from pyswarm.proto.v1 import calls_pb2, control_pb2, control_pb2_grpc

S = TypeVar("S", bound=Object)


class ControlServicer(control_pb2_grpc.ControlServicer):
    """Every manager serves it, and forwards calls if it does not lead. Only managers may call (``proto.roles``);
    ``admit`` checks that for calls that come on a stream."""

    def __init__(
        self,
        store: Store,
        raft: RaftLeadership,
        identity: TLSIdentity,
        *,
        admit: Admit,
        clock: Clock,
        collectors: CollectorRegistry,
        queries: QueryBroker,
        engines: EngineSockets,
        managers: Managers | None = None,
    ) -> None:
        self._nodes = NodeActions(store, raft, clock, managers)
        self._actions = Actions(store, raft, clock, CAChanges(identity, clock))
        self._clock = clock
        self._files = FileActions(store)
        self._volumes = VolumeActions(store, raft, queries)
        self._checks = NetworkCheckActions(store, raft, queries)
        self._reach = EngineReach(store, queries, engines)
        self._copies = ImageCopies(store, queries)
        self._images = ImageActions(store, raft, queries, self._copies)
        self._node_id = identity.node_id
        self._volume_copies = VolumeCopies(store, raft, queries)
        self._why = WhyActions(store, raft, clock, self._volume_copies)
        self._services = ServiceActions(store, clock)
        self._mounted = MountedVolumes(store, queries)
        self._volume_warnings = VolumeWarnings(store, queries)
        self._stacks = StackCheck(store, raft, clock, self._mounted)
        self._users = UserActions(store, clock)
        self._registries = RegistryActions(store)
        self._store = store
        self._trail = AuditTrail(store, clock)
        self._reads = Reads(store, raft, self._nodes, self._trail, self._users, self._registries)
        self.auditor = Auditor(self._trail, store, identity.node_id, clock)
        no_leader = managers.no_leader if managers is not None else lambda: NO_LEADER
        self._calls = LeaderCalls(raft, identity, clock, no_leader)
        service = control_pb2.DESCRIPTOR.services_by_name["Control"]
        self._streams = CallServer(service.full_name, methods_of(service, self, ALONE), admit)
        self._serve = AuditedCalls(self._calls, self.auditor, clock, collectors).serve

    def close_streams(self) -> None:
        """Prepares to stop: tells callers to send their next calls to another manager."""
        self._streams.close()

    async def close(self) -> None:
        """Closes the connections to other managers."""
        await self._trail.close()
        await self._calls.close()

    async def Session(
        self, request_iterator: AsyncIterator[calls_pb2.Calls], context: Any
    ) -> AsyncIterator[calls_pb2.Answers]:
        """Many of the calls below, on one stream (``proto.multiplex``)."""
        async for answers in self._streams.serve(request_iterator, context):
            yield answers

    async def Get(self, request: control_pb2.GetRequest, context: Any) -> Any:
        """Returns one object."""

        async def act(_timeout_s: float) -> Any:
            return _object(await self._reads.get(request.kind, request.ref, stale=request.stale))

        return await self._serve("Get", request, context, act, repeat=Repeat.READ, stale=request.stale)

    async def List(self, request: control_pb2.ListRequest, context: Any) -> Any:
        """Lists the objects of a kind that pass filters, page by page."""

        async def act(_timeout_s: float) -> Any:
            wanted = decode_filters(request.filters)
            objects, rest = await self._reads.list(request.kind, wanted, request.after, stale=request.stale)
            return control_pb2.ListReply(objects=objects, next=rest)

        return await self._serve("List", request, context, act, repeat=Repeat.READ, stale=request.stale)

    async def CreateService(self, request: control_pb2.CreateRequest, context: Any) -> Any:
        """Creates a service."""

        async def act(_timeout_s: float) -> Any:
            spec = _decode(request.spec, ServiceSpec)
            await self._mounted.require(spec, None)
            spec, warnings = await self._copies.settle(spec, None, forwarded_by(context) or self._node_id)
            stored = await self._services.create(spec, request.registry_auth)
            return _service(stored, [*warnings, *await self._volume_warnings.of(stored.service, None)])

        return await self._serve("CreateService", request, context, act)

    async def UpdateService(self, request: control_pb2.UpdateRequest, context: Any) -> Any:
        """Gives a service a new spec, or its previous one."""

        async def act(_timeout_s: float) -> Any:
            place, auth = (request.ref, request.version), (request.registry_auth, request.registry_auth_from)
            if request.rollback:
                return _service(await self._services.rollback(*place, *auth))
            spec = _decode(request.spec, ServiceSpec)
            present = callers_view(self._store.view).services.find(request.ref)
            await self._mounted.require(spec, present)
            typed_at = forwarded_by(context) or self._node_id
            spec, warnings = await self._copies.settle(
                spec,
                present,
                typed_at,
                resolve=request.resolve_image,
                may_resolve=bool(request.registry_auth_from),
            )
            stored = await self._services.update(*place, spec, *auth)
            return _service(stored, [*warnings, *await self._volume_warnings.of(stored.service, present)])

        return await self._serve("UpdateService", request, context, act)

    async def RemoveService(self, request: control_pb2.RemoveRequest, context: Any) -> Any:
        """Removes a service."""

        async def act(_timeout_s: float) -> Any:
            await self._services.remove(request.ref)
            return control_pb2.Empty()

        return await self._serve("RemoveService", request, context, act)

    async def CreateNetwork(self, request: control_pb2.CreateRequest, context: Any) -> Any:
        """Creates a network, with its subnet and VNI."""

        async def act(_timeout_s: float) -> Any:
            return _object(await self._actions.create_network(_decode(request.spec, NetworkSpec)))

        return await self._serve("CreateNetwork", request, context, act)

    async def RemoveNetwork(self, request: control_pb2.RemoveRequest, context: Any) -> Any:
        """Removes a network. Waits for tasks that are already stopping."""

        async def act(timeout_s: float) -> Any:
            await self._actions.remove_network(request.ref, timeout_s)
            return control_pb2.Empty()

        return await self._serve("RemoveNetwork", request, context, act)

    async def CheckStack(self, request: control_pb2.CheckStackRequest, context: Any) -> Any:
        """Finds the first part of a stack that would be refused."""

        async def act(_timeout_s: float) -> Any:
            refusal = await self._stacks.check(
                request.removed,
                [_decode(spec, NetworkSpec) for spec in request.networks],
                [_decode(spec, ServiceSpec) for spec in request.services],
            )
            return control_pb2.CheckStackReply(**refusal._asdict() if refusal is not None else {})

        return await self._serve("CheckStack", request, context, act, repeat=Repeat.READ)

    async def UpdateNode(self, request: control_pb2.UpdateRequest, context: Any) -> Any:
        """Changes a node's availability, labels or role."""

        async def act(_timeout_s: float) -> Any:
            spec = _decode(request.spec, NodeSpec)
            return _object(await self._nodes.update(request.ref, request.version, spec))

        return await self._serve("UpdateNode", request, context, act, repeat=Repeat.CHANGE)

    async def RemoveNode(self, request: control_pb2.RemoveRequest, context: Any) -> Any:
        """Removes a node."""

        async def act(_timeout_s: float) -> Any:
            return control_pb2.WarningsReply(warnings=await self._nodes.remove(request.ref, force=request.force))

        return await self._serve("RemoveNode", request, context, act)

    async def ReadmitNode(self, request: control_pb2.ReadmitRequest, context: Any) -> Any:
        """Lets a node back in whose certificate is no longer accepted."""

        async def act(_timeout_s: float) -> Any:
            return _object(await self._nodes.readmit(request.ref))

        return await self._serve("ReadmitNode", request, context, act, repeat=Repeat.CHANGE)

    async def UpdateCluster(self, request: control_pb2.UpdateClusterRequest, context: Any) -> Any:
        """Changes the cluster's settings, join tokens and unlock key, or its root certificate."""

        async def act(_timeout_s: float) -> Any:
            cluster = await self._actions.update_cluster(
                request.version,
                _decode(request.spec, ClusterSpec) if request.spec else None,
                rotate_worker_token=request.rotate_worker_token,
                rotate_manager_token=request.rotate_manager_token,
                rotate_unlock_key=request.rotate_unlock_key,
                ca_cert=request.ca_cert,
                ca_key=request.ca_key,
            )
            return _object(cluster)

        return await self._serve("UpdateCluster", request, context, act)

    async def Why(self, request: control_pb2.WhyRequest, context: Any) -> Any:
        """Explains why tasks of a service do not run."""

        async def act(_timeout_s: float) -> Any:
            return _object(await self._why.why(request.ref, request.slot))

        return await self._serve("Why", request, context, act, repeat=Repeat.READ)

    async def CreateSecret(self, request: control_pb2.CreateRequest, context: Any) -> Any:
        """Creates a secret."""
        return await self._create_file("CreateSecret", SecretSpec, request, context)

    async def CreateConfig(self, request: control_pb2.CreateRequest, context: Any) -> Any:
        """Creates a config."""
        return await self._create_file("CreateConfig", ConfigSpec, request, context)

    async def UpdateSecret(self, request: control_pb2.UpdateRequest, context: Any) -> Any:
        """Changes a secret's labels or content."""
        return await self._update_file("UpdateSecret", "secret", SecretSpec, request, context)

    async def UpdateConfig(self, request: control_pb2.UpdateRequest, context: Any) -> Any:
        """Changes a config's labels or content."""
        return await self._update_file("UpdateConfig", "config", ConfigSpec, request, context)

    async def RemoveSecret(self, request: control_pb2.RemoveRequest, context: Any) -> Any:
        """Removes a secret."""
        return await self._remove_file("RemoveSecret", "secret", request, context)

    async def RemoveConfig(self, request: control_pb2.RemoveRequest, context: Any) -> Any:
        """Removes a config."""
        return await self._remove_file("RemoveConfig", "config", request, context)

    async def ListVolumes(self, request: control_pb2.VolumesRequest, context: Any) -> Any:
        """Lists the volumes of all nodes, or of one."""

        async def act(_timeout_s: float) -> Any:
            wanted = decode_filters(request.filters)
            return _volumes(*await self._volumes.find(wanted, request.node, request.name))

        return await self._serve("ListVolumes", request, context, act, repeat=Repeat.READ)

    async def RemoveVolume(self, request: control_pb2.VolumesRequest, context: Any) -> Any:
        """Removes a volume and its data."""

        async def act(_timeout_s: float) -> Any:
            await self._volumes.remove(
                request.name, request.node, force=request.force, all_nodes=request.all_nodes
            )
            return control_pb2.Empty()

        return await self._serve("RemoveVolume", request, context, act)

    async def AdoptVolume(self, request: control_pb2.AdoptVolumeRequest, context: Any) -> Any:
        """Makes a slot use another copy of its volume."""

        async def act(_timeout_s: float) -> Any:
            warnings = await self._volume_copies.adopt(request.name, request.node, request.slot)
            return control_pb2.WarningsReply(warnings=warnings)

        return await self._serve("AdoptVolume", request, context, act, repeat=Repeat.CHANGE)

    async def PruneVolumes(self, request: control_pb2.VolumesRequest, context: Any) -> Any:
        """Removes all volumes that no container or service needs."""

        async def act(_timeout_s: float) -> Any:
            return _volumes(*await self._volumes.prune(decode_filters(request.filters), request.node))

        return await self._serve("PruneVolumes", request, context, act)

    async def CheckNetworks(self, request: control_pb2.CheckNetworksRequest, context: Any) -> Any:
        """Has all hosts check their parts of the data plane."""

        async def act(_timeout_s: float) -> Any:
            return _object(await self._checks.check(request.networks))

        return await self._serve("CheckNetworks", request, context, act, repeat=Repeat.READ)

    async def CreateUser(self, request: control_pb2.UserRequest, context: Any) -> Any:
        """Creates a user of the API over TCP."""

        async def act(_timeout_s: float) -> Any:
            return _object(await self._users.create(_decode(request.spec, User), request.csr_pem))

        return await self._serve("CreateUser", request, context, act)

    async def UpdateUser(self, request: control_pb2.UserRequest, context: Any) -> Any:
        """Changes a user's rights, and renews the certificate if a request for it is given."""

        async def act(_timeout_s: float) -> Any:
            return _object(await self._users.update(_decode(request.spec, User), request.csr_pem))

        return await self._serve("UpdateUser", request, context, act)

    async def RemoveUser(self, request: control_pb2.RemoveRequest, context: Any) -> Any:
        """Removes a user."""

        async def act(_timeout_s: float) -> Any:
            await self._users.remove(request.ref)
            return control_pb2.Empty()

        return await self._serve("RemoveUser", request, context, act)

    async def RotateUserCA(self, request: control_pb2.Empty, context: Any) -> Any:
        """Replaces the users' CA."""

        async def act(_timeout_s: float) -> Any:
            await self._users.rotate_ca()
            return control_pb2.Empty()

        return await self._serve("RotateUserCA", request, context, act)

    async def AuditRefusal(self, request: control_pb2.AuditRefusalRequest, context: Any) -> Any:
        """Notes a request that a gateway has refused."""

        async def act(_timeout_s: float) -> Any:
            self.auditor.refused(_decode(request.event, ClusterEvent), context, entered=forwarded_by(context))
            return control_pb2.Empty()

        return await self._serve("AuditRefusal", request, context, act)

    async def CertifyServer(self, request: control_pb2.CertifyServerRequest, context: Any) -> Any:
        """Certifies the key with which a manager's host serves users."""

        async def act(_timeout_s: float) -> Any:
            return _object(self._users.certify_server(request.csr_pem, request.served_at))

        return await self._serve("CertifyServer", request, context, act, repeat=Repeat.READ, stale=True)

    async def LoginRegistry(self, request: control_pb2.LoginRegistryRequest, context: Any) -> Any:
        """Logs the swarm in to a registry."""

        async def act(_timeout_s: float) -> Any:
            await self._registries.login(request.ref, request.username, request.auth)
            return control_pb2.Empty()

        return await self._serve("LoginRegistry", request, context, act, repeat=Repeat.CHANGE)

    async def LogoutRegistry(self, request: control_pb2.RemoveRequest, context: Any) -> Any:
        """Logs the swarm out of a registry."""

        async def act(_timeout_s: float) -> Any:
            await self._registries.logout(request.ref)
            return control_pb2.Empty()

        return await self._serve("LogoutRegistry", request, context, act)

    async def ReachEngine(self, request: control_pb2.ReachEngineRequest, context: Any) -> Any:
        """Connects a manager, at first this one, with a node's engine. The leader has the node listen to it."""
        node_id, manager_id = request.node_id, request.manager_id or self._node_id

        async def link(_timeout_s: float = 0.0) -> Any:
            await self._reach.link(node_id, manager_id)
            return control_pb2.ReachEngineReply()

        async def reach(timeout_s: float) -> Any:
            asked = control_pb2.ReachEngineRequest(node_id=node_id, manager_id=manager_id)
            socket = await self._reach.reach(
                node_id,
                lambda: self._calls.call(
                    "ReachEngine", asked, link, forwarded=False, timeout_s=timeout_s, repeat=Repeat.READ
                ),
            )
            return control_pb2.ReachEngineReply(socket=socket)

        if request.manager_id:
            return await self._serve("ReachEngine", request, context, link, repeat=Repeat.READ)
        return await self._serve("ReachEngine", request, context, reach, stale=True)

    async def CreateExec(self, request: control_pb2.CreateExecRequest, context: Any) -> Any:
        """Authorises an operator to start a process in a container."""

        async def act(_timeout_s: float) -> Any:
            self._reach.authorise_exec(request.ref)
            return control_pb2.Empty()

        return await self._serve("CreateExec", request, context, act, repeat=Repeat.READ)

    async def SignalExec(self, request: control_pb2.SignalExecRequest, context: Any) -> Any:
        """Sends a signal to a process that a user started in a container."""

        async def act(_timeout_s: float) -> Any:
            await self._reach.signal(request.node_id, request.exec_id, request.signal)
            return control_pb2.Empty()

        return await self._serve("SignalExec", request, context, act)

    async def ListImages(self, request: control_pb2.ImagesRequest, context: Any) -> Any:
        """Lists the images of all nodes, or of one."""

        async def act(_timeout_s: float) -> Any:
            found, warnings = await self._images.listed(decode_filters(request.filters), request.node)
            return _images(found, warnings)

        return await self._serve("ListImages", request, context, act, repeat=Repeat.READ)

    async def PruneImages(self, request: control_pb2.ImagesRequest, context: Any) -> Any:
        """Removes images that no container needs."""

        async def act(_timeout_s: float) -> Any:
            return _images(*await self._images.prune(decode_filters(request.filters), request.node))

        return await self._serve("PruneImages", request, context, act)

    async def PushImage(self, request: control_pb2.PushImageRequest, context: Any) -> Any:
        """Has nodes get an image."""

        async def act(_timeout_s: float) -> Any:
            typed_at = forwarded_by(context) or self._node_id
            return _pushed(await self._images.push(request.name, request.node, typed_at))

        return await self._serve("PushImage", request, context, act)

    async def FollowImage(self, request: control_pb2.PushImageRequest, context: Any) -> Any:
        """Says how far nodes are that were told to get an image."""

        async def act(_timeout_s: float) -> Any:
            push = ImagePush(key=request.key, push_id=request.push_id)
            return _pushed(await self._images.follow(push, request.name, request.node))

        return await self._serve("FollowImage", request, context, act, repeat=Repeat.READ)

    async def FindImage(self, request: control_pb2.FindImageRequest, context: Any) -> Any:
        """Says which nodes have an image."""

        async def act(_timeout_s: float) -> Any:
            copies = await self._copies.find(request.name, request.key)
            return control_pb2.ListReply(objects=[encoded(copy) for copy in copies])

        return await self._serve("FindImage", request, context, act, repeat=Repeat.READ)

    async def GiveImage(self, request: control_pb2.GiveImageRequest, context: Any) -> Any:
        """Has a node send an image to a manager."""

        async def act(_timeout_s: float) -> Any:
            asked = (request.node_id, request.manager_id, request.order_id)
            await self._copies.give(*asked, request.name, request.key)
            return control_pb2.Empty()

        return await self._serve("GiveImage", request, context, act)

    async def _create_file(
        self, method: str, of: type[SecretSpec] | type[ConfigSpec], request: Any, context: Any
    ) -> Any:
        async def act(_timeout_s: float) -> Any:
            return _object(await self._files.create(_decode(request.spec, of)))

        return await self._serve(method, request, context, act)

    async def _update_file(
        self, method: str, kind: FileKind, of: type[SecretSpec] | type[ConfigSpec], request: Any, context: Any
    ) -> Any:
        async def act(_timeout_s: float) -> Any:
            spec = _decode(request.spec, of)
            return _object(await self._files.update(kind, request.ref, request.version, spec, request.stack))

        return await self._serve(method, request, context, act)

    async def _remove_file(self, method: str, kind: FileKind, request: Any, context: Any) -> Any:
        async def act(timeout_s: float) -> Any:
            await self._files.wait_for_updates(kind, request.ref, self._clock, timeout_s - COMMIT_RESERVE_S)
            await self._files.remove(kind, request.ref)
            return control_pb2.Empty()

        return await self._serve(method, request, context, act)


def _object(obj: Object) -> control_pb2.ObjectReply:
    return control_pb2.ObjectReply(object=encoded(obj))


def _volumes(found: Sequence[VolumeInfo], warnings: Sequence[str]) -> control_pb2.ListReply:
    return control_pb2.ListReply(objects=[encoded(volume) for volume in found], warnings=warnings)


def _images(found: Sequence[ImageInfo | ImagesPruned], warnings: Sequence[str]) -> control_pb2.ListReply:
    return control_pb2.ListReply(objects=[encoded(image) for image in found], warnings=warnings)


def _pushed(push: ImagePush) -> control_pb2.PushImageReply:
    return control_pb2.PushImageReply(
        key=push.key,
        push_id=push.push_id,
        arrivals=[encoded(arrival) for arrival in push.arrivals],
        warnings=push.warnings,
    )


def _service(stored: StoredService, warnings: Sequence[str] = ()) -> control_pb2.ObjectReply:
    return control_pb2.ObjectReply(object=encoded(stored.service), warnings=[*stored.warnings, *warnings])


def _decode(data: bytes, kind: type[S]) -> S:
    try:
        return decode_spec(data, kind, SCHEMA)
    except UNREADABLE_DATA as exc:
        raise InvalidArgument(f"{UNREADABLE}: {exc}") from exc

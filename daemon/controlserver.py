"""Serves the gRPC service NodeControl, with requests such as ``swarm init`` and ``swarm join``, on the daemon's
Unix socket. Its client is the gateway, and only root can connect.
"""

from collections.abc import AsyncIterator, Callable, Coroutine
from pathlib import Path
from typing import Any

import grpc.aio
import msgspec

from pyswarm.agent.engine import EngineUnavailable
from pyswarm.common.errors import Unavailable
from pyswarm.common.nodes.control import AttachOptions, HostRemovals, InitOptions, JoinOptions, NodeMembership
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner
from pyswarm.common.types import ClusterSpec, ImageFilter, VolumePrune
from pyswarm.common.types.takeover import FormerSwarm
from pyswarm.proto.errors import errors_to_caller
from pyswarm.proto.v1 import node_pb2, node_pb2_grpc


class NodeControlServicer(node_pb2_grpc.NodeControlServicer):
    """Serves the gRPC calls that the gateway makes to the daemon, by passing them to ``node`` or ``removals``.
    It translates between the messages of ``node.proto`` and the types of ``common.nodes.control``.

    Changes of the swarm membership, such as joining, run as asyncio tasks that ``changes`` owns. gRPC cancels a
    call when its caller is gone, and a gateway that ends must not leave a node half joined.
    """

    def __init__(self, node: NodeMembership, removals: HostRemovals, changes: TaskGroupOwner) -> None:
        self._node = node
        self._removals = removals
        self._changes = changes

    async def _guarded(self, context: Any, call: Callable[[], Coroutine[Any, Any, Any]]) -> Any:
        async with errors_to_caller(context):
            try:
                return await call()
            except EngineUnavailable as exc:
                # The gateway cannot rebuild the engine's errors from their code, and would answer with status 500.
                raise Unavailable(str(exc)) from exc

    async def _change(self, context: Any, change: Coroutine[Any, Any, Any], name: str) -> Any:
        """Runs a change of this node's swarm membership, such as joining or leaving, to its end, even if the gRPC
        call is cancelled, and returns its result.
        """
        return await self._guarded(context, lambda: self._changes.to_the_end(change, name))

    async def Info(self, request: node_pb2.NodeInfoRequest, context: Any) -> Any:
        """Returns this node's state, role and addresses in its swarm."""

        async def call() -> node_pb2.NodeInfo:
            return node_pb2.NodeInfo(**msgspec.structs.asdict(await self._node.info()))

        return await self._guarded(context, call)

    async def Init(self, request: node_pb2.InitRequest, context: Any) -> Any:
        """Starts a cluster with this node as its manager, for ``swarm init``."""

        async def call() -> node_pb2.InitReply:
            spec = msgspec.msgpack.decode(request.spec, type=ClusterSpec) if request.spec else ClusterSpec()
            former = request.former_swarm
            options = InitOptions(
                advertise_addr=request.advertise_addr,
                listen_addr=request.listen_addr,
                data_path_addr=request.data_path_addr,
                default_addr_pool=tuple(request.default_addr_pool),
                subnet_size=request.subnet_size,
                data_path_port=request.data_path_port,
                availability=request.availability,
                force_new_cluster=request.force_new_cluster,
                spec=spec,
                given_settings=tuple(request.given_settings),
                encrypt_if_public=request.encrypt_if_public,
                clear_without_wireguard=request.clear_without_wireguard,
                etcd_endpoints=tuple(request.etcd_endpoints),
                former_swarm=msgspec.msgpack.decode(former, type=FormerSwarm) if former else None,
            )
            return node_pb2.InitReply(node_id=await self._node.init(options))

        return await self._change(context, call(), "init")

    async def Restore(self, request_iterator: AsyncIterator[node_pb2.RestoreRequest], context: Any) -> Any:
        """Restores a swarm from a backup that arrives in pieces, with this node as its only manager."""
        messages = [message async for message in request_iterator]
        first = messages[0] if messages else node_pb2.RestoreRequest()

        async def call() -> node_pb2.InitReply:
            options = InitOptions(
                advertise_addr=first.advertise_addr,
                listen_addr=first.listen_addr,
                data_path_addr=first.data_path_addr,
                force_new_cluster=first.force,
                hosts_lost=first.hosts_lost,
            )
            backup = b"".join(message.piece for message in messages)
            return node_pb2.InitReply(node_id=await self._node.restore(backup, options))

        return await self._change(context, call(), "restore")

    async def Join(self, request: node_pb2.JoinRequest, context: Any) -> Any:
        """Joins a cluster."""

        async def call() -> node_pb2.JoinReply:
            info = await self._node.join(
                JoinOptions(
                    remote_addrs=tuple(request.remote_addrs),
                    token=request.token,
                    advertise_addr=request.advertise_addr,
                    listen_addr=request.listen_addr,
                    data_path_addr=request.data_path_addr,
                    availability=request.availability,
                    is_takeover=request.moves_in,
                )
            )
            return node_pb2.JoinReply(node_id=info.node_id, role=info.role)

        return await self._change(context, call(), "join")

    async def Advertise(self, request: node_pb2.AdvertiseRequest, context: Any) -> Any:
        """Changes the address at which other nodes reach this manager."""

        async def call() -> node_pb2.AdvertiseReply:
            return node_pb2.AdvertiseReply(addr=await self._node.advertise(request.addr))

        return await self._change(context, call(), "advertise")

    async def Leave(self, request: node_pb2.LeaveRequest, context: Any) -> Any:
        """Leaves the cluster."""

        async def call() -> node_pb2.LeaveReply:
            return node_pb2.LeaveReply(warnings=await self._node.leave(request.force))

        return await self._change(context, call(), "leave")

    async def NoteDailyBackup(self, request: node_pb2.NoteDailyBackupRequest, context: Any) -> Any:
        """Remembers where on this host a daily backup of the swarm was written."""

        async def call() -> node_pb2.NoteDailyBackupReply:
            await self._node.note_daily_backup(request.directory)
            return node_pb2.NoteDailyBackupReply()

        return await self._guarded(context, call)

    async def Unlock(self, request: node_pb2.UnlockRequest, context: Any) -> Any:
        """Unlocks this host's manager with the swarm's unlock key."""

        async def call() -> node_pb2.UnlockReply:
            await self._node.unlock(request.key)
            return node_pb2.UnlockReply()

        return await self._change(context, call(), "unlock")

    async def NetworkMap(self, request: node_pb2.NetworkMapRequest, context: Any) -> Any:
        """Returns this host's view of an overlay network, for decoding a packet capture: its device and port, the
        addresses in use, and the name and host behind each address.
        """

        async def call() -> node_pb2.NetworkMapReply:
            found = await self._node.network_map(request.ref)
            return node_pb2.NetworkMapReply(map=msgspec.msgpack.encode(found))

        return await self._guarded(context, call)

    async def PruneImages(self, request: node_pb2.PruneHostImagesRequest, context: Any) -> Any:
        """Prunes this host's images, but spares the images that services need. If services need none, prunes
        nothing and returns an encoded None, so that the caller leaves the pruning to the engine.
        """

        async def call() -> node_pb2.PruneHostImagesReply:
            pruned = await self._removals.prune_images(msgspec.msgpack.decode(request.filter, type=ImageFilter))
            return node_pb2.PruneHostImagesReply(pruned=msgspec.msgpack.encode(pruned))

        return await self._guarded(context, call)

    async def CheckImageRemoval(self, request: node_pb2.ImageRemovalRequest, context: Any) -> Any:
        """Checks whether an image may be removed from this host. The reply names a service that needs this copy of
        the image, if any, and says whether a service needs one of the image's untagged parents.
        """

        async def call() -> node_pb2.ImageRemovalReply:
            check = await self._removals.check_image_removal(request.ref)
            return node_pb2.ImageRemovalReply(needed_by=check.needed_by, keeps_parents=check.keeps_parents)

        return await self._guarded(context, call)

    async def TaskVolumes(self, _request: node_pb2.TaskVolumesRequest, context: Any) -> Any:
        """Lists the volumes of this host that the swarm may need, whichever labels they have."""

        async def call() -> node_pb2.TaskVolumesReply:
            return node_pb2.TaskVolumesReply(names=await self._removals.task_volumes())

        return await self._guarded(context, call)

    async def RemoveVolume(self, request: node_pb2.RemoveHostVolumeRequest, context: Any) -> Any:
        """Removes a volume of this host, unless the host is in no swarm."""

        async def call() -> node_pb2.RemoveHostVolumeReply:
            is_in_swarm = await self._removals.remove_volume(request.name, force=request.force)
            return node_pb2.RemoveHostVolumeReply(is_in_swarm=is_in_swarm)

        return await self._guarded(context, call)

    async def PruneVolumes(self, request: node_pb2.PruneHostVolumesRequest, context: Any) -> Any:
        """Prunes this host's volumes, unless the host is in no swarm."""

        async def call() -> node_pb2.PruneHostVolumesReply:
            pruned = await self._removals.prune_volumes(msgspec.msgpack.decode(request.order, type=VolumePrune))
            return node_pb2.PruneHostVolumesReply(pruned=msgspec.msgpack.encode(pruned))

        return await self._guarded(context, call)

    async def SaveFormerLogs(self, request: node_pb2.SaveFormerLogsRequest, context: Any) -> Any:
        """Saves the logs of containers of Docker Swarm's tasks."""

        async def call() -> node_pb2.SaveFormerLogsReply:
            return node_pb2.SaveFormerLogsReply(failures=await self._removals.save_former_logs(request.stacks))

        return await self._guarded(context, call)

    async def Attach(self, request: node_pb2.AttachNetworkRequest, context: Any) -> Any:
        """Gives a standalone container an address on an overlay network."""

        async def call() -> node_pb2.AttachNetworkReply:
            attachment = await self._node.attach(
                AttachOptions(
                    network=request.network,
                    addr=request.addr,
                    names=tuple(request.names),
                    nameservers=tuple(request.nameservers),
                    egress=request.egress,
                    container_id=request.container_id,
                    hostname=request.hostname,
                )
            )
            return node_pb2.AttachNetworkReply(**msgspec.structs.asdict(attachment))

        return await self._guarded(context, call)

    async def Detach(self, request: node_pb2.DetachNetworkRequest, context: Any) -> Any:
        """Releases a standalone container's address on an overlay network."""

        async def call() -> node_pb2.DetachNetworkReply:
            await self._node.detach(request.place_id)
            return node_pb2.DetachNetworkReply()

        return await self._guarded(context, call)


async def serve_node_control(
    node: NodeMembership, removals: HostRemovals, socket_path: Path, changes: TaskGroupOwner
) -> grpc.aio.Server:
    """Starts and returns the gRPC server for requests to ``node``, such as ``swarm join``, on the Unix socket
    ``socket_path``, which only root can open.
    """
    socket_path.unlink(missing_ok=True)
    server = grpc.aio.server()
    node_pb2_grpc.add_NodeControlServicer_to_server(NodeControlServicer(node, removals, changes), server)
    server.add_insecure_port(f"unix://{socket_path}")
    await server.start()
    socket_path.chmod(0o600)
    return server

"""The gateway's gRPC client of the daemon's service ``NodeControl``, over the daemon's Unix socket."""

from collections.abc import AsyncIterator, Mapping

import grpc
import grpc.aio
import msgspec

from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.nodes.control import AttachOptions, ContainerAttachment, InitOptions, JoinOptions, NodeInfo
from pyswarm.common.types import NetworkMap, VolumeInfo, VolumePrune
from pyswarm.common.types.image import ImageFilter, ImagesPruned, RemovalCheck
from pyswarm.proto.errors import answered, error_from_rpc
from pyswarm.proto.v1 import node_pb2, node_pb2_grpc

INFO_TIMEOUT_S = 5.0
#: The timeout for a change of the membership. It only ends a hang: joining has its own timeouts, whose errors name
#: the host that does not answer.
CHANGE_TIMEOUT_S = 180.0
#: The timeout for attaching a container to a network. The daemon has its own timeouts for this too.
ATTACH_TIMEOUT_S = 45.0
#: The timeout for removing images or volumes, which takes long if they are many and large. The daemon limits each
#: of its steps.
REMOVAL_TIMEOUT_S = 3600.0
#: The timeout for listing volumes, for which the daemon asks the engine.
VOLUMES_TIMEOUT_S = 60.0
#: The size of the pieces of a backup, which can be longer than a message may be.
PIECE_BYTES = 1024 * 1024


class NodeClient:
    """Sends requests to ``pyswarmd`` on this host."""

    def __init__(self, socket_path: str) -> None:
        self._channel = grpc.aio.insecure_channel(
            f"unix://{socket_path}",
            options=(
                ("grpc.initial_reconnect_backoff_ms", 100),
                ("grpc.max_reconnect_backoff_ms", 500),
                # The default authority of a unix channel is its path, which HTTP/2 servers refuse.
                ("grpc.default_authority", "localhost"),
            ),
        )
        self._stub = node_pb2_grpc.NodeControlStub(self._channel)

    async def info(self) -> NodeInfo:
        """Returns this node's current state, role and addresses."""
        try:
            reply = await self._stub.Info(node_pb2.NodeInfoRequest(), timeout=INFO_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return NodeInfo(
            local_state=reply.local_state,
            node_id=reply.node_id,
            cluster_id=reply.cluster_id,
            role=reply.role,
            addr=reply.addr,
            manager_addr=reply.manager_addr,
            error=reply.error,
            manager_addrs=tuple(reply.manager_addrs),
            engine=reply.engine,
            certs_dir=reply.certs_dir,
            has_session=reply.has_session,
            version=reply.version,
        )

    async def init(self, options: InitOptions) -> str:
        """Starts a new cluster, and returns the node's ID. With ``options.force_new_cluster``, it instead makes
        this node the only manager of the existing swarm whose data this host has.
        """
        request = node_pb2.InitRequest(
            advertise_addr=options.advertise_addr,
            listen_addr=options.listen_addr,
            data_path_addr=options.data_path_addr,
            default_addr_pool=options.default_addr_pool,
            subnet_size=options.subnet_size,
            data_path_port=options.data_path_port,
            availability=options.availability,
            force_new_cluster=options.force_new_cluster,
            spec=msgspec.msgpack.encode(options.spec),
            given_settings=options.given_settings,
            encrypt_if_public=options.encrypt_if_public,
            clear_without_wireguard=options.clear_without_wireguard,
            etcd_endpoints=options.etcd_endpoints,
            former_swarm=msgspec.msgpack.encode(options.former_swarm) if options.former_swarm else b"",
        )
        try:
            reply = await self._stub.Init(request, timeout=CHANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return str(reply.node_id)

    async def restore(self, backup: bytes, options: InitOptions) -> str:
        """Restores a swarm from a backup, with this node as its only manager. Returns the node's ID."""

        async def pieces() -> AsyncIterator[node_pb2.RestoreRequest]:
            yield node_pb2.RestoreRequest(
                advertise_addr=options.advertise_addr,
                listen_addr=options.listen_addr,
                data_path_addr=options.data_path_addr,
                force=options.force_new_cluster,
                hosts_lost=options.hosts_lost,
            )
            for start in range(0, len(backup), PIECE_BYTES):
                yield node_pb2.RestoreRequest(piece=backup[start : start + PIECE_BYTES])

        try:
            reply = await self._stub.Restore(pieces(), timeout=CHANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return str(reply.node_id)

    async def join(self, options: JoinOptions) -> NodeInfo:
        """Joins the cluster that the token belongs to, and returns the node's new state."""
        request = node_pb2.JoinRequest(
            remote_addrs=options.remote_addrs,
            token=options.token,
            advertise_addr=options.advertise_addr,
            listen_addr=options.listen_addr,
            data_path_addr=options.data_path_addr,
            availability=options.availability,
            moves_in=options.is_takeover,
        )
        try:
            await self._stub.Join(request, timeout=CHANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return await self.info()

    async def advertise(self, addr: str) -> str:
        """Changes the address at which other nodes reach this node's manager to ``addr``, or to the host's current
        address if ``addr`` is empty. Returns the new address.
        """
        try:
            reply = await self._stub.Advertise(node_pb2.AdvertiseRequest(addr=addr), timeout=CHANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return str(reply.addr)

    async def leave(self, force: bool) -> tuple[str, ...]:
        """Makes this node leave the swarm and delete its swarm data; returns warnings for the user."""
        try:
            reply = await self._stub.Leave(node_pb2.LeaveRequest(force=force), timeout=CHANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return tuple(reply.warnings)

    async def note_daily_backup(self, directory: str) -> None:
        """Remembers that a daily backup of the swarm was written to ``directory`` on this host."""
        try:
            request = node_pb2.NoteDailyBackupRequest(directory=directory)
            await self._stub.NoteDailyBackup(request, timeout=CHANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc

    async def unlock(self, key: str) -> None:
        """Unlocks this host's manager with the swarm's unlock key."""
        try:
            await self._stub.Unlock(node_pb2.UnlockRequest(key=key), timeout=CHANGE_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc

    async def network_map(self, ref: str) -> NetworkMap:
        """Returns the addresses in use on the overlay network ``ref``, with the name and host behind each, as far
        as this host knows them.
        """
        try:
            reply = await self._stub.NetworkMap(node_pb2.NetworkMapRequest(ref=ref), timeout=INFO_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return msgspec.msgpack.decode(reply.map, type=NetworkMap)

    async def prune_images(self, wanted: ImageFilter) -> ImagesPruned | None:
        """Prunes this host's images, but spares the images that services need. Returns None and prunes nothing if
        services need none, or if this node is not working in a swarm, so that the caller leaves the pruning to the
        engine.
        """
        request = node_pb2.PruneHostImagesRequest(filter=msgspec.msgpack.encode(wanted))
        try:
            reply = await self._stub.PruneImages(request, timeout=REMOVAL_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        pruned: ImagesPruned | None = msgspec.msgpack.decode(reply.pruned, type=ImagesPruned | None)
        return pruned

    async def check_image_removal(self, ref: str) -> RemovalCheck:
        """Checks whether the image ``ref`` may be removed from this host. The result names a service that needs
        this copy of the image, if any, and says whether a service needs one of the image's untagged parents.
        """
        try:
            reply = await self._stub.CheckImageRemoval(
                node_pb2.ImageRemovalRequest(ref=ref), timeout=REMOVAL_TIMEOUT_S
            )
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return RemovalCheck(needed_by=reply.needed_by, keeps_parents=reply.keeps_parents)

    async def save_former_logs(self, stacks: Mapping[str, str]) -> list[str]:
        """Has the daemon save the logs of containers of Docker Swarm's tasks, and returns the failures."""
        request = node_pb2.SaveFormerLogsRequest(stacks=stacks)
        try:
            reply = await self._stub.SaveFormerLogs(request, timeout=REMOVAL_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return list(reply.failures)

    async def task_volumes(self) -> frozenset[str]:
        """Returns the names of this host's volumes that the swarm may need, whichever labels they have."""
        try:
            reply = await self._stub.TaskVolumes(node_pb2.TaskVolumesRequest(), timeout=VOLUMES_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return frozenset(reply.names)

    async def remove_volume(self, name: str, *, force: bool) -> bool:
        """Has the agent remove a volume of this host. Does nothing and returns False if the host is in no
        swarm.
        """
        request = node_pb2.RemoveHostVolumeRequest(name=name, force=force)
        try:
            reply = await self._stub.RemoveVolume(request, timeout=REMOVAL_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return bool(reply.is_in_swarm)

    async def prune_volumes(self, order: VolumePrune) -> list[VolumeInfo] | None:
        """Has the agent prune this host's volumes, except those that ``task_volumes`` names, and returns the
        removed volumes. Does nothing and returns None if the host is in no swarm.
        """
        request = node_pb2.PruneHostVolumesRequest(order=msgspec.msgpack.encode(order))
        try:
            reply = await self._stub.PruneVolumes(request, timeout=REMOVAL_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        pruned: list[VolumeInfo] | None = msgspec.msgpack.decode(reply.pruned, type=list[VolumeInfo] | None)
        return pruned

    async def attach(self, options: AttachOptions) -> ContainerAttachment:
        """Reserves an address on an overlay network for a standalone container on this host. Returns the address,
        the engine's name for the network, and the ID with which to release the reservation.
        """
        request = node_pb2.AttachNetworkRequest(
            network=options.network,
            addr=options.addr,
            names=options.names,
            nameservers=options.nameservers,
            egress=options.egress,
            container_id=options.container_id,
            hostname=options.hostname,
        )
        try:
            reply = await self._stub.Attach(request, timeout=ATTACH_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc
        return ContainerAttachment(
            place_id=reply.place_id,
            network=reply.network,
            addr=reply.addr,
            mac=reply.mac,
            nameservers=tuple(reply.nameservers),
            egress=reply.egress,
        )

    async def detach(self, place_id: str) -> None:
        """Releases the address that was reserved for a standalone container on an overlay network, unless a
        container has it by now. ``place_id`` is the ID of the reservation.
        """
        try:
            await self._stub.Detach(node_pb2.DetachNetworkRequest(place_id=place_id), timeout=INFO_TIMEOUT_S)
        except grpc.aio.AioRpcError as exc:
            raise _translated(exc) from exc

    async def close(self) -> None:
        """Closes the connection."""
        await self._channel.close(None)


def _translated(exc: grpc.aio.AioRpcError) -> PyswarmError:
    """Returns the daemon's own error for a failed call, or Unavailable if the daemon did not answer."""
    if answered(exc):
        return error_from_rpc(exc)
    return Unavailable(f"pyswarmd on this host does not answer: {exc.details() or exc.code().name}")

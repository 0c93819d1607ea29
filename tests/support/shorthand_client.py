"""A client for tests that call a manager without a gateway."""

from collections.abc import Sequence

import msgspec

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.types import (
    Cluster,
    ClusterSpec,
    Config,
    ConfigSpec,
    ImageArrival,
    ImageCopy,
    ImagePush,
    ImagesPruned,
    Network,
    NetworkCheck,
    NetworkSpec,
    Node,
    NodeSpec,
    Object,
    Secret,
    SecretSpec,
    Service,
    ServiceDiagnosis,
    ServiceSpec,
    User,
    UserCertificate,
)
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import (
    Filters,
    Warn,
    filter_values,
    ignore_warning,
)
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.v1 import control_pb2 as pb


class ShorthandClient(ControlClient):
    """A real client of the managers, with methods for the calls that tests make with the objects of
    ``common.types``. Each method makes the call of the same name in ``proto/control/calls.py``.
    """

    async def create_service(
        self, spec: ServiceSpec, registry_auth: str = "", warn: Warn = ignore_warning
    ) -> Service:
        request = pb.CreateRequest(spec=encode_spec(spec), registry_auth=registry_auth)
        return await self.fetch(calls.CREATE_SERVICE, request, warn)

    async def update_service(
        self,
        ref: str,
        version: int,
        spec: ServiceSpec | None = None,
        rollback: bool = False,
        registry_auth: str = "",
        registry_auth_from: str = "",
        warn: Warn = ignore_warning,
        resolve_image: bool = False,
        restart: bool = False,
    ) -> Service:
        request = pb.UpdateRequest(
            ref=ref,
            version=version,
            spec=encode_spec(spec) if spec else b"",
            rollback=rollback,
            registry_auth=registry_auth,
            registry_auth_from=registry_auth_from,
            resolve_image=resolve_image,
            restart=restart,
        )
        return await self.fetch(calls.UPDATE_SERVICE, request, warn)

    async def remove_service(self, ref: str) -> list[str]:
        return list((await self.call(calls.REMOVE_SERVICE, pb.RemoveRequest(ref=ref))).warnings)

    async def why(self, ref: str, slot: str = "") -> ServiceDiagnosis:
        request = pb.WhyRequest(ref=ref, slot=slot)
        return await self.fetch(calls.WHY, request)

    async def check_stack(
        self, removed: Sequence[str], networks: Sequence[NetworkSpec], services: Sequence[ServiceSpec]
    ) -> tuple[str, str, str]:
        request = pb.CheckStackRequest(
            removed=removed,
            networks=[encode_spec(spec) for spec in networks],
            services=[encode_spec(spec) for spec in services],
        )
        reply = await self.call(calls.CHECK_STACK, request)
        return reply.kind, reply.name, reply.error

    async def check_networks(self, refs: Sequence[str] = ()) -> NetworkCheck:
        request = pb.CheckNetworksRequest(networks=refs)
        return await self.fetch(calls.CHECK_NETWORKS, request)

    async def signal_exec(self, node_id: str, exec_id: str, number: int) -> None:
        request = pb.SignalExecRequest(node_id=node_id, exec_id=exec_id, signal=number)
        await self.call(calls.SIGNAL_EXEC, request)

    async def prune_images(
        self, filters: Filters | None = None, node: str = "", warn: Warn = ignore_warning
    ) -> list[ImagesPruned]:
        request = pb.ImagesRequest(node=node, filters=filter_values(filters))
        return await self.fetch(calls.PRUNE_IMAGES, request, warn)

    async def push_image(self, name: str, node: str = "", key: str = "", push_id: str = "") -> ImagePush:
        request = pb.PushImageRequest(name=name, node=node, key=key, push_id=push_id)
        reply = await self.call(calls.FOLLOW_IMAGE if push_id else calls.PUSH_IMAGE, request)
        arrivals = tuple(msgspec.msgpack.decode(data, type=ImageArrival) for data in reply.arrivals)
        return ImagePush(key=reply.key, push_id=reply.push_id, arrivals=arrivals, warnings=tuple(reply.warnings))

    async def find_image(self, name: str, key: str) -> list[ImageCopy]:
        request = pb.FindImageRequest(name=name, key=key)
        return await self.fetch(calls.FIND_IMAGE, request)

    async def adopt_volume(self, name: str, node: str, slot: str) -> list[str]:
        request = pb.AdoptVolumeRequest(name=name, node=node, slot=slot)
        return list((await self.call(calls.ADOPT_VOLUME, request)).warnings)

    async def create_network(self, spec: NetworkSpec) -> Network:
        return await self.fetch(calls.CREATE_NETWORK, _create(spec))

    async def update_node(self, ref: str, version: int, spec: NodeSpec) -> Node:
        return await self.fetch(calls.UPDATE_NODE, _update(ref, version, spec))

    async def remove_node(self, ref: str, force: bool = False) -> list[str]:
        return list((await self.call(calls.REMOVE_NODE, pb.RemoveRequest(ref=ref, force=force))).warnings)

    async def create_secret(self, spec: SecretSpec) -> Secret:
        return await self.fetch(calls.CREATE_SECRET, _create(spec))

    async def update_secret(
        self, ref: str, version: int, spec: SecretSpec, stack: str = "", warn: Warn = ignore_warning
    ) -> Secret:
        return await self.fetch(calls.UPDATE_SECRET, _update(ref, version, spec, stack), warn)

    async def remove_secret(self, ref: str) -> None:
        await self.call(calls.REMOVE_SECRET, pb.RemoveRequest(ref=ref))

    async def create_config(self, spec: ConfigSpec) -> Config:
        return await self.fetch(calls.CREATE_CONFIG, _create(spec))

    async def update_config(self, ref: str, version: int, spec: ConfigSpec, stack: str = "") -> Config:
        return await self.fetch(calls.UPDATE_CONFIG, _update(ref, version, spec, stack))

    async def remove_config(self, ref: str) -> None:
        await self.call(calls.REMOVE_CONFIG, pb.RemoveRequest(ref=ref))

    async def update_cluster(
        self,
        version: int = 0,
        spec: ClusterSpec | None = None,
        rotate_worker_token: bool = False,
        rotate_manager_token: bool = False,
        rotate_unlock_key: bool = False,
        ca_cert: bytes = b"",
        ca_key: bytes = b"",
    ) -> Cluster:
        request = pb.UpdateClusterRequest(
            version=version,
            spec=encode_spec(spec) if spec else b"",
            rotate_worker_token=rotate_worker_token,
            rotate_manager_token=rotate_manager_token,
            rotate_unlock_key=rotate_unlock_key,
            ca_cert=ca_cert,
            ca_key=ca_key,
        )
        return await self.fetch(calls.UPDATE_CLUSTER, request)

    async def create_user(self, user: User, csr_pem: bytes) -> UserCertificate:
        request = pb.UserRequest(spec=encode_spec(user), csr_pem=csr_pem)
        return await self.fetch(calls.CREATE_USER, request)

    async def remove_user(self, name: str) -> None:
        await self.call(calls.REMOVE_USER, pb.RemoveRequest(ref=name))


def _create(spec: Object) -> pb.CreateRequest:
    return pb.CreateRequest(spec=encode_spec(spec))


def _update(ref: str, version: int, spec: Object, stack: str = "") -> pb.UpdateRequest:
    return pb.UpdateRequest(ref=ref, version=version, spec=encode_spec(spec), stack=stack)

"""The client of the Control service. Its methods convert between messages and the objects of ``common.types``."""

from collections.abc import AsyncGenerator, Sequence

import msgspec

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.types import (
    Cluster,
    ClusterEvent,
    ClusterSpec,
    Config,
    ConfigSpec,
    FileHistory,
    ImageArrival,
    ImageCopy,
    ImageInfo,
    ImagePush,
    ImagesPruned,
    Network,
    NetworkCheck,
    NetworkSpec,
    Node,
    NodeSpec,
    Object,
    RegistryAuth,
    RegistryLogin,
    Secret,
    SecretSpec,
    Service,
    ServiceDiagnosis,
    ServiceSpec,
    ServiceStatus,
    Task,
    User,
    UserCertificate,
    Volume,
    VolumeInfo,
)
from pyswarm.common.types.backup import Backup
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import (
    BaseClient,
    Filters,
    Warn,
    decode,
    decode_list,
    filter_values,
    ignore_warning,
)
from pyswarm.proto.v1 import control_pb2 as pb


class ControlClient(BaseClient):
    """A method for each call that several callers need."""

    async def get_service(self, ref: str) -> Service:
        """One service, by id, name or id prefix, as in all the other ``get`` methods."""
        return await self._get("service", ref, Service)

    async def list_services(self, filters: Filters | None = None) -> list[Service]:
        """Filters are Docker's, with the values of each as a list."""
        return await self._list("service", filters, Service)

    async def service_statuses(self, filters: Filters | None = None) -> list[ServiceStatus]:
        """How many tasks of each service run. Takes the same filters as for services."""
        return await self._list("service_status", filters, ServiceStatus)

    async def create_service(
        self, spec: ServiceSpec, registry_auth: str = "", warn: Warn = ignore_warning
    ) -> Service:
        """Creates a service, whose networks may be given by name. ``warn`` is called for what is allowed but
        probably a mistake."""
        request = pb.CreateRequest(spec=encode_spec(spec), registry_auth=registry_auth)
        return _service(await self.call(calls.CREATE_SERVICE, request), warn)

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
        """``version`` is the one that the spec was read with. With ``rollback`` the service gets its previous
        spec. Without new credentials, ``registry_auth_from`` says whose to keep: ``spec`` or ``previous-spec``.
        With ``resolve_image`` a new build of the same image is rolled out. ``restart`` only replaces the tasks."""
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
        return _service(await self.call(calls.UPDATE_SERVICE, request), warn)

    async def remove_service(self, ref: str) -> list[str]:
        """Removes a service. Returns warnings once that is stored; the tasks stop later."""
        return list((await self.call(calls.REMOVE_SERVICE, pb.RemoveRequest(ref=ref))).warnings)

    async def why(self, ref: str, slot: str = "") -> ServiceDiagnosis:
        """Why tasks of a service do not run. ``slot`` limits this to one of them or, for a global service, to a
        node."""
        request = pb.WhyRequest(ref=ref, slot=slot)
        return decode(await self.call(calls.WHY, request), ServiceDiagnosis)

    async def check_stack(
        self, removed: Sequence[str], networks: Sequence[NetworkSpec], services: Sequence[ServiceSpec]
    ) -> tuple[str, str, str]:
        """The kind and name of the first part that would be refused, and the error; empty texts if there is none.
        The services ``removed`` count as gone."""
        request = pb.CheckStackRequest(
            removed=removed,
            networks=[encode_spec(spec) for spec in networks],
            services=[encode_spec(spec) for spec in services],
        )
        reply = await self.call(calls.CHECK_STACK, request)
        return reply.kind, reply.name, reply.error

    async def check_networks(self, refs: Sequence[str] = ()) -> NetworkCheck:
        """What all hosts find of their parts of these networks, or of all, and have repaired."""
        request = pb.CheckNetworksRequest(networks=refs)
        reply = await self.call(calls.CHECK_NETWORKS, request)
        return decode(reply, NetworkCheck)

    async def reach_engine(self, node_id: str) -> str:
        """The URL of a unix socket on the first manager's host that leads to a node's engine."""
        request = pb.ReachEngineRequest(node_id=node_id)
        reply = await self.call(calls.REACH_ENGINE, request)
        return f"unix://{reply.socket}"

    async def create_exec(self, container: str) -> None:
        """Raises PermissionDenied unless the current caller may start a process in a task's container. The answer
        is audited."""
        await self.call(calls.CREATE_EXEC, pb.CreateExecRequest(ref=container))

    async def signal_exec(self, node_id: str, exec_id: str, number: int) -> None:
        """Sends a signal to a process that a user started in a container on a node."""
        request = pb.SignalExecRequest(node_id=node_id, exec_id=exec_id, signal=number)
        await self.call(calls.SIGNAL_EXEC, request)

    async def list_images(
        self, filters: Filters | None = None, node: str = "", warn: Warn = ignore_warning
    ) -> list[ImageInfo]:
        """Images of all nodes or of one. ``warn`` is called for nodes that do not answer."""
        request = pb.ImagesRequest(node=node, filters=filter_values(filters))
        reply = await self.call(calls.LIST_IMAGES, request)
        return decode_list(reply, ImageInfo, warn)

    async def prune_images(
        self, filters: Filters | None = None, node: str = "", warn: Warn = ignore_warning
    ) -> list[ImagesPruned]:
        """Removes images that no container needs; returns what each node removed."""
        request = pb.ImagesRequest(node=node, filters=filter_values(filters))
        reply = await self.call(calls.PRUNE_IMAGES, request)
        return decode_list(reply, ImagesPruned, warn)

    async def push_image(self, name: str, node: str = "", key: str = "", push_id: str = "") -> ImagePush:
        """Has all nodes or one get an image. With the key and id of an earlier answer, says how far they are."""
        request = pb.PushImageRequest(name=name, node=node, key=key, push_id=push_id)
        reply = await self.call(calls.FOLLOW_IMAGE if push_id else calls.PUSH_IMAGE, request)
        arrivals = tuple(msgspec.msgpack.decode(data, type=ImageArrival) for data in reply.arrivals)
        return ImagePush(key=reply.key, push_id=reply.push_id, arrivals=arrivals, warnings=tuple(reply.warnings))

    async def find_image(self, name: str, key: str) -> list[ImageCopy]:
        """The nodes with an image of that name; ``key`` is that of the content that is looked for."""
        request = pb.FindImageRequest(name=name, key=key)
        reply = await self.call(calls.FIND_IMAGE, request)
        return decode_list(reply, ImageCopy)

    async def give_image(self, node_id: str, name: str, key: str, manager_id: str, order_id: str) -> None:
        """Has a node send an image to a manager."""
        request = pb.GiveImageRequest(
            node_id=node_id, name=name, key=key, manager_id=manager_id, order_id=order_id
        )
        await self.call(calls.GIVE_IMAGE, request)

    async def list_volumes(
        self, filters: Filters | None = None, node: str = "", name: str = "", warn: Warn = ignore_warning
    ) -> list[VolumeInfo]:
        """Volumes of all nodes or of one. ``warn`` is called for nodes that do not answer."""
        request = pb.VolumesRequest(name=name, node=node, filters=filter_values(filters))
        reply = await self.call(calls.LIST_VOLUMES, request)
        return decode_list(reply, VolumeInfo, warn)

    async def remove_volume(
        self, name: str, node: str = "", force: bool = False, all_nodes: bool = False
    ) -> list[str]:
        """Removes a volume with its data. Without ``node`` it must be on one node only, unless ``all_nodes`` is
        set."""
        request = pb.VolumesRequest(name=name, node=node, force=force, all_nodes=all_nodes)
        return list((await self.call(calls.REMOVE_VOLUME, request)).warnings)

    async def adopt_volume(self, name: str, node: str, slot: str) -> list[str]:
        """Makes a slot, such as ``db.1``, keep its data in a node's volume. Returns warnings."""
        request = pb.AdoptVolumeRequest(name=name, node=node, slot=slot)
        return list((await self.call(calls.ADOPT_VOLUME, request)).warnings)

    async def prune_volumes(
        self, filters: Filters | None = None, node: str = "", warn: Warn = ignore_warning
    ) -> list[VolumeInfo]:
        """Removes volumes that neither a container nor a service needs; returns those that were removed."""
        request = pb.VolumesRequest(node=node, filters=filter_values(filters))
        return decode_list(await self.call(calls.PRUNE_VOLUMES, request), VolumeInfo, warn)

    async def list_backups(self) -> list[Backup]:
        """The backups of volumes."""
        return await self._list("backup", None, Backup)

    async def kept_volumes(self, filters: Filters | None = None) -> list[Volume]:
        """Volumes in which services keep data, filtered by ``node`` and ``name``. No node is asked."""
        return await self._list("volume", filters, Volume)

    async def get_task(self, ref: str) -> Task:
        """One task."""
        return await self._get("task", ref, Task)

    async def list_tasks(self, filters: Filters | None = None) -> list[Task]:
        """Tasks, including those that ended and are still on record."""
        return await self._list("task", filters, Task)

    def tasks_in_parts(self, filters: Filters | None = None) -> AsyncGenerator[list[Task], None]:
        """The same, a part at a time, as all tasks of a large swarm take up gigabytes."""
        return self._parts("task", filters, Task)

    async def get_network(self, ref: str) -> Network:
        """One cluster network."""
        return await self._get("network", ref, Network)

    async def list_networks(self, filters: Filters | None = None) -> list[Network]:
        """The cluster's networks, without the engines' own."""
        return await self._list("network", filters, Network)

    async def create_network(self, spec: NetworkSpec) -> Network:
        """Creates a network; returns it with its subnet, gateway and VNI."""
        return decode(await self.call(calls.CREATE_NETWORK, _create(spec)), Network)

    async def remove_network(self, ref: str) -> None:
        """Removes a network; waits for tasks that are stopping. Raises InUse while a service uses it."""
        request = pb.RemoveRequest(ref=ref)
        await self.call(calls.REMOVE_NETWORK, request)

    async def get_node(self, ref: str) -> Node:
        """One node, with its current reachability and whether it leads."""
        return await self._get("node", ref, Node)

    async def list_nodes(self, filters: Filters | None = None) -> list[Node]:
        """The members of the cluster."""
        return await self._list("node", filters, Node)

    async def update_node(self, ref: str, version: int, spec: NodeSpec) -> Node:
        """Changes a node's availability, labels or role."""
        return decode(await self.call(calls.UPDATE_NODE, _update(ref, version, spec)), Node)

    async def readmit_node(self, ref: str) -> Node:
        """Lets a node back in whose certificate is no longer accepted."""
        return decode(await self.call(calls.READMIT_NODE, pb.ReadmitRequest(ref=ref)), Node)

    async def remove_node(self, ref: str, force: bool = False) -> list[str]:
        """Removes a node, which must be down unless ``force`` is set. Returns warnings."""
        return list((await self.call(calls.REMOVE_NODE, pb.RemoveRequest(ref=ref, force=force))).warnings)

    async def get_secret(self, ref: str) -> Secret:
        """One secret, without its payload."""
        return await self._get("secret", ref, Secret)

    async def list_secrets(self, filters: Filters | None = None) -> list[Secret]:
        """All secrets, without their payloads."""
        return await self._list("secret", filters, Secret)

    async def create_secret(self, spec: SecretSpec) -> Secret:
        """Creates a secret; returns it without its payload."""
        return decode(await self.call(calls.CREATE_SECRET, _create(spec)), Secret)

    async def update_secret(
        self, ref: str, version: int, spec: SecretSpec, stack: str = "", warn: Warn = ignore_warning
    ) -> Secret:
        """Changes labels and content. A spec without content keeps it; another content makes a new version.

        Services that follow it are updated at once, or later if the caller updates those of ``stack`` next.
        """
        reply = await self.call(calls.UPDATE_SECRET, _update(ref, version, spec, stack))
        for warning in reply.warnings:
            warn(warning)
        return decode(reply, Secret)

    async def remove_secret(self, ref: str) -> None:
        """Removes a secret. Raises InUse while a service refers to it."""
        await self.call(calls.REMOVE_SECRET, pb.RemoveRequest(ref=ref))

    async def get_config(self, ref: str) -> Config:
        """One config."""
        return await self._get("config", ref, Config)

    async def list_configs(self, filters: Filters | None = None) -> list[Config]:
        """All configs, with their payloads."""
        return await self._list("config", filters, Config)

    async def create_config(self, spec: ConfigSpec) -> Config:
        """Creates a config."""
        return decode(await self.call(calls.CREATE_CONFIG, _create(spec)), Config)

    async def update_config(self, ref: str, version: int, spec: ConfigSpec, stack: str = "") -> Config:
        """Changes labels and content, as for a secret."""
        return decode(await self.call(calls.UPDATE_CONFIG, _update(ref, version, spec, stack)), Config)

    async def remove_config(self, ref: str) -> None:
        """Removes a config. Raises InUse while a service refers to it."""
        await self.call(calls.REMOVE_CONFIG, pb.RemoveRequest(ref=ref))

    async def file_history(self, kind: FileKind, ref: str) -> FileHistory:
        """The versions of a secret or config that are kept."""
        return await self._get(f"{kind}_versions", ref, FileHistory)

    async def get_cluster(self) -> Cluster:
        """The cluster, without its CA's key."""
        return await self._get("cluster", "", Cluster)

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
        """``version`` 0 stands for the current one. Without ``spec`` the settings stay."""
        request = pb.UpdateClusterRequest(
            version=version,
            spec=encode_spec(spec) if spec else b"",
            rotate_worker_token=rotate_worker_token,
            rotate_manager_token=rotate_manager_token,
            rotate_unlock_key=rotate_unlock_key,
            ca_cert=ca_cert,
            ca_key=ca_key,
        )
        return decode(await self.call(calls.UPDATE_CLUSTER, request), Cluster)

    async def caller(self) -> User:
        """The user on whose behalf this request is made, as this manager knows them now. Raises PermissionDenied
        for a certificate that is not valid any more."""
        request = pb.GetRequest(kind="caller", stale=True)
        return decode(await self.call(calls.GET, request), User)

    async def list_users(self) -> list[User]:
        """The users of the API over TCP."""
        return await self._list("user", None, User)

    async def create_user(self, user: User, csr_pem: bytes) -> UserCertificate:
        """Creates a user with a certificate for the key of the request."""
        return decode(await self.call(calls.CREATE_USER, _user_request(user, csr_pem)), UserCertificate)

    async def update_user(self, user: User, csr_pem: bytes = b"") -> UserCertificate:
        """Changes a user's role, stacks and permissions. With a request also the certificate."""
        return decode(await self.call(calls.UPDATE_USER, _user_request(user, csr_pem)), UserCertificate)

    async def remove_user(self, name: str) -> None:
        """Removes a user, whose certificate is refused from then on."""
        await self.call(calls.REMOVE_USER, pb.RemoveRequest(ref=name))

    async def user_ca(self) -> bytes:
        """The certificate of the users' CA, PEM, as this manager knows it."""
        return (await self.certify_server(b"", ())).ca

    async def rotate_user_ca(self) -> None:
        """Replaces the users' CA. All users stay, and need new certificates."""
        await self.call(calls.ROTATE_USER_CA, pb.Empty())

    async def list_registries(self) -> list[RegistryLogin]:
        """The registries that the swarm is logged in to, without credentials."""
        return await self._list("registry", None, RegistryLogin)

    async def login_registry(self, registry: str, username: str, auth: str) -> None:
        """Logs the swarm in to a registry that has accepted the credentials."""
        request = pb.LoginRegistryRequest(ref=registry, username=username, auth=auth)
        await self.call(calls.LOGIN_REGISTRY, request)

    async def logout_registry(self, registry: str) -> None:
        """Logs the swarm out of a registry."""
        await self.call(calls.LOGOUT_REGISTRY, pb.RemoveRequest(ref=registry))

    async def registry_auth(self, image: str) -> str:
        """The swarm's credentials for the registry of an image, empty if there are none, or if they are not
        for the current caller."""
        return (await self._get("registry_auth", image, RegistryAuth)).value

    async def certify_server(self, csr_pem: bytes, served_at: Sequence[str]) -> UserCertificate:
        """A certificate with which this host can serve the API to users at these names and addresses, and that of
        the authority which signs the users' certificates."""
        request = pb.CertifyServerRequest(csr_pem=csr_pem, served_at=served_at)
        return decode(await self.call(calls.CERTIFY_SERVER, request), UserCertificate)

    async def audit_refusal(self, event: ClusterEvent, timeout_s: float) -> None:
        """Puts a request of the current caller, which was refused on this host, into the audit trail."""
        request = pb.AuditRefusalRequest(event=encode_spec(event))
        await self.call(calls.AUDIT_REFUSAL, request, timeout_s=timeout_s)

    async def read_audit(self, filters: Filters) -> list[ClusterEvent]:
        """Who changed what, the oldest first; ``manager.access.audit`` says what can be filtered."""
        return await self._list("audit", filters, ClusterEvent)


def _service(reply: pb.ObjectReply, warn: Warn) -> Service:
    for warning in reply.warnings:
        warn(warning)
    return decode(reply, Service)


def _create(spec: Object) -> pb.CreateRequest:
    return pb.CreateRequest(spec=encode_spec(spec))


def _update(ref: str, version: int, spec: Object, stack: str = "") -> pb.UpdateRequest:
    return pb.UpdateRequest(ref=ref, version=version, spec=encode_spec(spec), stack=stack)


def _user_request(user: User, csr_pem: bytes) -> pb.UserRequest:
    return pb.UserRequest(spec=encode_spec(user), csr_pem=csr_pem)

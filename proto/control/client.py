"""The client of Control, the managers' gRPC service for users' requests. Its methods convert between protobuf
messages and the objects of ``common.types``.
"""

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
    """A typed client of Control, the managers' gRPC service for users' requests, with methods for many of its
    calls. Other calls are made with ``call``.
    """

    async def get_service(self, ref: str) -> Service:
        """Returns the service whose ID, name or ID prefix is ``ref``."""
        return await self._get("service", ref, Service)

    async def list_services(self, filters: Filters | None = None) -> list[Service]:
        """Returns the services that match ``filters``, which are Docker's filters with a list of values each."""
        return await self._list("service", filters, Service)

    async def service_statuses(self, filters: Filters | None = None) -> list[ServiceStatus]:
        """Returns the numbers of running, desired and completed tasks of each service that matches ``filters``."""
        return await self._list("service_status", filters, ServiceStatus)

    async def create_service(
        self, spec: ServiceSpec, registry_auth: str = "", warn: Warn = ignore_warning
    ) -> Service:
        """Creates a service and returns it. Its networks may be given by name. ``warn`` is called with each
        warning, for example about a setting that is allowed but probably a mistake.
        """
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
        """Replaces a service's spec, and returns the updated service. ``version`` is the service's version when
        the spec was read.

        With ``rollback``, the service gets its previous spec instead. Without new registry credentials,
        ``registry_auth_from`` says which to keep: ``"spec"`` for the present spec's, or ``"previous-spec"``. They
        may be dropped if the image changes. With ``resolve_image``, the leader looks on the nodes for a new build
        of the same image, in order to roll that out. ``restart`` ignores ``spec``, and only replaces the tasks.
        """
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
        """Removes a service, and returns warnings as soon as the removal is stored. The tasks stop later."""
        return list((await self.call(calls.REMOVE_SERVICE, pb.RemoveRequest(ref=ref))).warnings)

    async def why(self, ref: str, slot: str = "") -> ServiceDiagnosis:
        """Returns a diagnosis of why tasks of a service do not run. ``slot`` limits it to the replica with that
        number or, for a global service, to that node.
        """
        request = pb.WhyRequest(ref=ref, slot=slot)
        return decode(await self.call(calls.WHY, request), ServiceDiagnosis)

    async def check_stack(
        self, removed: Sequence[str], networks: Sequence[NetworkSpec], services: Sequence[ServiceSpec]
    ) -> tuple[str, str, str]:
        """Checks whether a stack's networks and services would be accepted, once the services in ``removed`` are
        gone. For the first refusal that the check finds, returns the object's kind (``network`` or ``service``),
        its name and the error's text. Returns three empty texts if the check finds no refusal.
        """
        request = pb.CheckStackRequest(
            removed=removed,
            networks=[encode_spec(spec) for spec in networks],
            services=[encode_spec(spec) for spec in services],
        )
        reply = await self.call(calls.CHECK_STACK, request)
        return reply.kind, reply.name, reply.error

    async def check_networks(self, refs: Sequence[str] = ()) -> NetworkCheck:
        """Asks all hosts to check and repair their overlay networks, and returns each host's findings, or the
        reason why the host did not answer. ``refs`` names the networks of interest; empty means all.
        """
        request = pb.CheckNetworksRequest(networks=refs)
        reply = await self.call(calls.CHECK_NETWORKS, request)
        return decode(reply, NetworkCheck)

    async def reach_engine(self, node_id: str) -> str:
        """Returns the URL of a Unix socket on the manager's host that is relayed to the Docker Engine of the node
        ``node_id``.
        """
        request = pb.ReachEngineRequest(node_id=node_id)
        reply = await self.call(calls.REACH_ENGINE, request)
        return f"unix://{reply.socket}"

    async def create_exec(self, container: str) -> None:
        """Asks the leader whether the user who sent the present API request may start a process in a task's
        container. If not, raises PermissionDenied, or NotFound for a task that the user cannot see. The decision
        is audited; no process is created.
        """
        await self.call(calls.CREATE_EXEC, pb.CreateExecRequest(ref=container))

    async def signal_exec(self, node_id: str, exec_id: str, number: int) -> None:
        """Sends a signal to a process that a user started in a container on a node."""
        request = pb.SignalExecRequest(node_id=node_id, exec_id=exec_id, signal=number)
        await self.call(calls.SIGNAL_EXEC, request)

    async def list_images(
        self, filters: Filters | None = None, node: str = "", warn: Warn = ignore_warning
    ) -> list[ImageInfo]:
        """Returns the images of all nodes, or only of ``node``. ``warn`` is called for each node that does not
        answer.
        """
        request = pb.ImagesRequest(node=node, filters=filter_values(filters))
        reply = await self.call(calls.LIST_IMAGES, request)
        return decode_list(reply, ImageInfo, warn)

    async def prune_images(
        self, filters: Filters | None = None, node: str = "", warn: Warn = ignore_warning
    ) -> list[ImagesPruned]:
        """Prunes unused images on all nodes, or only on ``node``. Returns what each node has removed."""
        request = pb.ImagesRequest(node=node, filters=filter_values(filters))
        reply = await self.call(calls.PRUNE_IMAGES, request)
        return decode_list(reply, ImagesPruned, warn)

    async def push_image(self, name: str, node: str = "", key: str = "", push_id: str = "") -> ImagePush:
        """Starts to copy a container image to all nodes, or only to ``node``, and returns each node's progress.

        With the ``key`` (the hash of the image's content) and ``push_id`` of a previous result, it follows that
        push instead of starting another, and returns its progress.
        """
        request = pb.PushImageRequest(name=name, node=node, key=key, push_id=push_id)
        reply = await self.call(calls.FOLLOW_IMAGE if push_id else calls.PUSH_IMAGE, request)
        arrivals = tuple(msgspec.msgpack.decode(data, type=ImageArrival) for data in reply.arrivals)
        return ImagePush(key=reply.key, push_id=reply.push_id, arrivals=arrivals, warnings=tuple(reply.warnings))

    async def find_image(self, name: str, key: str) -> list[ImageCopy]:
        """Returns descriptions of the container images that nodes have under the name ``name``, with the best
        source for a transfer first. ``key`` is the hash of the content that the caller is looking for; empty means
        any.

        Workers are asked only if ``key`` is given and no manager has that content. If the content has lost its
        name everywhere, the nodes are searched by ``key`` too.
        """
        request = pb.FindImageRequest(name=name, key=key)
        reply = await self.call(calls.FIND_IMAGE, request)
        return decode_list(reply, ImageCopy)

    async def give_image(self, node_id: str, name: str, key: str, manager_id: str, order_id: str) -> None:
        """Tells the node ``node_id`` to send the container image ``name``, whose content has the hash ``key``, to
        the manager ``manager_id``. That manager recognizes the transfer by ``order_id``.
        """
        request = pb.GiveImageRequest(
            node_id=node_id, name=name, key=key, manager_id=manager_id, order_id=order_id
        )
        await self.call(calls.GIVE_IMAGE, request)

    async def list_volumes(
        self, filters: Filters | None = None, node: str = "", name: str = "", warn: Warn = ignore_warning
    ) -> list[VolumeInfo]:
        """Returns the volumes of all nodes, or only of ``node``. ``warn`` is called for each node that does not
        answer.
        """
        request = pb.VolumesRequest(name=name, node=node, filters=filter_values(filters))
        reply = await self.call(calls.LIST_VOLUMES, request)
        return decode_list(reply, VolumeInfo, warn)

    async def remove_volume(
        self,
        name: str,
        node: str = "",
        force: bool = False,
        all_nodes: bool = False,
        must_keep: Sequence[str] = (),
        deletion_id: str = "",
    ) -> list[str]:
        """Removes a volume, by way of its host's trash, and returns warnings. Of a host path, only the record is
        removed. With ``force``, a volume on a node that does not answer is given up, and its data stays there.

        Without ``node``, the call is refused if several nodes of the swarm have a volume of that name, unless
        ``all_nodes`` is set. The volumes in ``must_keep`` (``NODE_ID/NAME``) stay unless the trash keeps them.
        """
        request = pb.VolumesRequest(
            name=name, node=node, force=force, all_nodes=all_nodes, must_keep=must_keep, deletion_id=deletion_id
        )
        return list((await self.call(calls.REMOVE_VOLUME, request)).warnings)

    async def adopt_volume(self, name: str, node: str, slot: str) -> list[str]:
        """Makes the swarm use the data in the volume or host path ``name`` on ``node``, and returns warnings.
        ``slot``, unless it is empty, names the replica of a service that is to keep its data there, such as
        ``db.1``.
        """
        request = pb.AdoptVolumeRequest(name=name, node=node, slot=slot)
        return list((await self.call(calls.ADOPT_VOLUME, request)).warnings)

    async def prune_volumes(
        self,
        filters: Filters | None = None,
        node: str = "",
        warn: Warn = ignore_warning,
        must_keep: Sequence[str] = (),
    ) -> list[VolumeInfo]:
        """Removes unused volumes that match ``filters``, on all nodes or only on ``node``, and returns the removed
        volumes. A volume stays if, for example, a container, a service or an unfinished operation needs it.
        ``must_keep`` is as for ``remove_volume``.
        """
        request = pb.VolumesRequest(node=node, filters=filter_values(filters), must_keep=must_keep)
        return decode_list(await self.call(calls.PRUNE_VOLUMES, request), VolumeInfo, warn)

    async def list_backups(self) -> list[Backup]:
        """Returns the backups of volumes."""
        return await self._list("backup", None, Backup)

    async def kept_volumes(self, filters: Filters | None = None) -> list[Volume]:
        """Returns the managers' stored objects for the volumes in which existing services keep data. ``filters``
        may select by ``node`` and ``name``. No node is queried.
        """
        return await self._list("volume", filters, Volume)

    async def get_task(self, ref: str) -> Task:
        return await self._get("task", ref, Task)

    async def list_tasks(self, filters: Filters | None = None) -> list[Task]:
        """Returns the tasks that match ``filters``, including ended tasks that the managers have not deleted yet.
        The tasks that stand for standalone containers on networks are listed only with the filter ``_network``.
        """
        return await self._list("task", filters, Task)

    def tasks_in_parts(self, filters: Filters | None = None) -> AsyncGenerator[list[Task], None]:
        """Yields the tasks that match ``filters`` one page at a time, as all tasks of a large swarm take up
        gigabytes.
        """
        return self._parts("task", filters, Task)

    async def get_network(self, ref: str) -> Network:
        return await self._get("network", ref, Network)

    async def list_networks(self, filters: Filters | None = None) -> list[Network]:
        """Returns the cluster's networks that match ``filters``. The engines' own networks are not included."""
        return await self._list("network", filters, Network)

    async def create_network(self, spec: NetworkSpec) -> Network:
        """Creates a network; returns it with its subnet, gateway and VNI."""
        return decode(await self.call(calls.CREATE_NETWORK, _create(spec)), Network)

    async def remove_network(self, ref: str) -> None:
        """Removes a network; waits for tasks that are stopping. Raises InUse while a service uses it."""
        request = pb.RemoveRequest(ref=ref)
        await self.call(calls.REMOVE_NETWORK, request)

    async def get_node(self, ref: str) -> Node:
        """Returns the node ``ref``. For a manager, it includes the current reachability and whether the node is
        the leader.
        """
        return await self._get("node", ref, Node)

    async def list_nodes(self, filters: Filters | None = None) -> list[Node]:
        """Returns the cluster's nodes that match ``filters``."""
        return await self._list("node", filters, Node)

    async def update_node(self, ref: str, version: int, spec: NodeSpec) -> Node:
        """Changes a node's availability, labels or role."""
        return decode(await self.call(calls.UPDATE_NODE, _update(ref, version, spec)), Node)

    async def readmit_node(self, ref: str) -> Node:
        """Readmits a node whose certificate the managers no longer accept, so that it can get a new certificate.
        Returns the node.
        """
        return decode(await self.call(calls.READMIT_NODE, pb.ReadmitRequest(ref=ref)), Node)

    async def remove_node(self, ref: str, force: bool = False) -> list[str]:
        """Removes a node from the swarm, and returns warnings. Without ``force``, the managers refuse, for
        example, a node that is not down or that has services' data.
        """
        return list((await self.call(calls.REMOVE_NODE, pb.RemoveRequest(ref=ref, force=force))).warnings)

    async def get_secret(self, ref: str) -> Secret:
        """Returns the secret ``ref``, without its payload."""
        return await self._get("secret", ref, Secret)

    async def list_secrets(self, filters: Filters | None = None) -> list[Secret]:
        """Returns the secrets that match ``filters``, without their payloads."""
        return await self._list("secret", filters, Secret)

    async def create_secret(self, spec: SecretSpec) -> Secret:
        """Creates a secret; returns it without its payload."""
        return decode(await self.call(calls.CREATE_SECRET, _create(spec)), Secret)

    async def update_secret(
        self, ref: str, version: int, spec: SecretSpec, stack: str = "", warn: Warn = ignore_warning
    ) -> Secret:
        """Changes a secret's labels and content, and returns the secret. A spec without content keeps the present
        content, and a different content creates a new version of the secret.

        The leader then updates the services that are set to get each new version. If ``stack`` is given, the
        leader waits with that, as the caller is deploying that stack and updates its services next. Such a
        deployment usually keeps the present content if it sends the same content as the stack's last deployment.
        """
        reply = await self.call(calls.UPDATE_SECRET, _update(ref, version, spec, stack))
        for warning in reply.warnings:
            warn(warning)
        return decode(reply, Secret)

    async def remove_secret(self, ref: str) -> None:
        """Removes a secret. Raises InUse while a service refers to it."""
        await self.call(calls.REMOVE_SECRET, pb.RemoveRequest(ref=ref))

    async def get_config(self, ref: str) -> Config:
        return await self._get("config", ref, Config)

    async def list_configs(self, filters: Filters | None = None) -> list[Config]:
        """Returns the configs that match ``filters``, with their payloads."""
        return await self._list("config", filters, Config)

    async def create_config(self, spec: ConfigSpec) -> Config:
        return decode(await self.call(calls.CREATE_CONFIG, _create(spec)), Config)

    async def update_config(self, ref: str, version: int, spec: ConfigSpec, stack: str = "") -> Config:
        """Changes a config's labels and content, and returns the config. A spec without content keeps the present
        content, and a different content creates a new version of the config.

        The leader then updates the services that are set to get each new version. If ``stack`` is given, the
        leader waits with that, as the caller is deploying that stack and updates its services next. Such a
        deployment usually keeps the present content if it sends the same content as the stack's last deployment.
        """
        return decode(await self.call(calls.UPDATE_CONFIG, _update(ref, version, spec, stack)), Config)

    async def remove_config(self, ref: str) -> None:
        """Removes a config. Raises InUse while a service refers to it."""
        await self.call(calls.REMOVE_CONFIG, pb.RemoveRequest(ref=ref))

    async def file_history(self, kind: FileKind, ref: str) -> FileHistory:
        """Returns the history of a secret or config: the versions of its content that the managers still keep."""
        return await self._get(f"{kind}_versions", ref, FileHistory)

    async def get_cluster(self) -> Cluster:
        """Returns the cluster object, without its CA's private key."""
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
        """Changes the cluster's settings, rotates its join tokens or unlock key, or starts to change to the root
        certificate ``ca_cert``. Returns the updated cluster.

        A ``version`` of 0 stands for the current version. Without ``spec``, the settings stay as they are.
        """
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
        """Returns the user on whose behalf the present API request is made, from the manager's own copy of the
        swarm's state. Raises PermissionDenied if the user was removed or the certificate was replaced, and
        InvalidArgument if the request did not come with a user's certificate.
        """
        request = pb.GetRequest(kind="caller", stale=True)
        return decode(await self.call(calls.GET, request), User)

    async def list_users(self) -> list[User]:
        """Returns the users who may use the API over TCP."""
        return await self._list("user", None, User)

    async def create_user(self, user: User, csr_pem: bytes) -> UserCertificate:
        """Creates a user, and returns the certificate that was issued for the signing request ``csr_pem``."""
        return decode(await self.call(calls.CREATE_USER, _user_request(user, csr_pem)), UserCertificate)

    async def update_user(self, user: User, csr_pem: bytes = b"") -> UserCertificate:
        """Changes a user's role, stacks, permissions, domains and allowance for volumes. With the signing request
        ``csr_pem``, also replaces the user's certificate, and returns the new certificate.
        """
        return decode(await self.call(calls.UPDATE_USER, _user_request(user, csr_pem)), UserCertificate)

    async def remove_user(self, name: str) -> None:
        """Removes a user, whose certificate is refused from then on."""
        await self.call(calls.REMOVE_USER, pb.RemoveRequest(ref=name))

    async def user_ca(self) -> bytes:
        """Returns the certificate, in PEM, of the CA that signs the certificates of API users. It comes from the
        manager's own copy of the swarm's state.
        """
        return (await self.certify_server(b"", ())).ca

    async def rotate_user_ca(self) -> None:
        """Replaces the users' CA. All users stay, and need new certificates."""
        await self.call(calls.ROTATE_USER_CA, pb.Empty())

    async def list_registries(self) -> list[RegistryLogin]:
        """Returns the registries that the swarm is logged in to, without their credentials."""
        return await self._list("registry", None, RegistryLogin)

    async def login_registry(self, registry: str, username: str, auth: str) -> None:
        """Stores the swarm's credentials for a registry. The caller must have verified them with the registry."""
        request = pb.LoginRegistryRequest(ref=registry, username=username, auth=auth)
        await self.call(calls.LOGIN_REGISTRY, request)

    async def logout_registry(self, registry: str) -> None:
        """Logs the swarm out of a registry."""
        await self.call(calls.LOGOUT_REGISTRY, pb.RemoveRequest(ref=registry))

    async def registry_auth(self, image: str) -> str:
        """Returns the swarm's encoded credentials for the registry of ``image``. The result is empty if there are
        none, or if the user who sent the present API request may not use them.
        """
        return (await self._get("registry_auth", image, RegistryAuth)).value

    async def certify_server(self, csr_pem: bytes, served_at: Sequence[str]) -> UserCertificate:
        """Returns a server certificate with which this host can serve the API to users at the names and addresses
        ``served_at``, together with the certificate of the users' CA.
        """
        request = pb.CertifyServerRequest(csr_pem=csr_pem, served_at=served_at)
        return decode(await self.call(calls.CERTIFY_SERVER, request), UserCertificate)

    async def audit_refusal(self, event: ClusterEvent, timeout_s: float) -> None:
        """Adds ``event`` to the audit trail. It describes a user's API request that was refused on this host, and
        so never reached a manager.
        """
        request = pb.AuditRefusalRequest(event=encode_spec(event))
        await self.call(calls.AUDIT_REFUSAL, request, timeout_s=timeout_s)

    async def read_audit(self, filters: Filters) -> list[ClusterEvent]:
        """Returns the entries of the audit trail that match ``filters``, in the order in which they were stored.
        ``AuditTrail.read`` in ``manager.access.audit.trail`` describes the filters.
        """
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

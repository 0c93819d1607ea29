"""The client of Control, the managers' gRPC service for users' requests. Its methods convert between protobuf
messages and the objects of ``common.types``.
"""

from collections.abc import AsyncGenerator, Sequence

from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.types import (
    Cluster,
    ClusterEvent,
    Config,
    FileHistory,
    ImageInfo,
    Network,
    Node,
    RegistryAuth,
    RegistryLogin,
    Secret,
    Service,
    ServiceStatus,
    Task,
    User,
    Volume,
    VolumeInfo,
)
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.status import ServiceReplicas
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import (
    BaseClient,
    Filters,
    Warn,
    filter_values,
    ignore_warning,
)
from pyswarm.proto.v1 import control_pb2 as pb


class ControlClient(BaseClient):
    """A client of Control, the managers' gRPC service for users' requests.

    A call is made with ``call`` or ``fetch``, by the module that needs it. Methods exist only for reading the
    swarm's state with ``Get`` and ``List``, and for the calls that several modules make.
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

    async def list_replicas(self, filters: Filters | None = None) -> list[ServiceReplicas]:
        """Returns the states of the replicas of each service that matches ``filters``."""
        return await self._list("replicas", filters, ServiceReplicas)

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

    async def list_images(
        self, filters: Filters | None = None, node: str = "", warn: Warn = ignore_warning
    ) -> list[ImageInfo]:
        """Returns the images of all nodes, or only of ``node``. ``warn`` is called for each node that does not
        answer.
        """
        request = pb.ImagesRequest(node=node, filters=filter_values(filters))
        return await self.fetch(calls.LIST_IMAGES, request, warn)

    async def list_volumes(
        self, filters: Filters | None = None, node: str = "", name: str = "", warn: Warn = ignore_warning
    ) -> list[VolumeInfo]:
        """Returns the volumes of all nodes, or only of ``node``. ``warn`` is called for each node that does not
        answer.
        """
        request = pb.VolumesRequest(name=name, node=node, filters=filter_values(filters))
        return await self.fetch(calls.LIST_VOLUMES, request, warn)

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
        return await self.fetch(calls.PRUNE_VOLUMES, request, warn)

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

    def encoded_tasks(self, filters: Filters | None = None) -> AsyncGenerator[Sequence[bytes], None]:
        """Yields the tasks that match ``filters`` as MessagePack, one page at a time, as all tasks of a large
        swarm take up gigabytes.
        """
        return self._pages("task", filters)

    async def get_network(self, ref: str) -> Network:
        return await self._get("network", ref, Network)

    async def list_networks(self, filters: Filters | None = None) -> list[Network]:
        """Returns the cluster's networks that match ``filters``. The engines' own networks are not included."""
        return await self._list("network", filters, Network)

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

    async def get_secret(self, ref: str) -> Secret:
        """Returns the secret ``ref``, without its payload."""
        return await self._get("secret", ref, Secret)

    async def list_secrets(self, filters: Filters | None = None) -> list[Secret]:
        """Returns the secrets that match ``filters``, without their payloads."""
        return await self._list("secret", filters, Secret)

    async def get_config(self, ref: str) -> Config:
        return await self._get("config", ref, Config)

    async def list_configs(self, filters: Filters | None = None) -> list[Config]:
        """Returns the configs that match ``filters``, with their payloads."""
        return await self._list("config", filters, Config)

    async def file_history(self, kind: FileKind, ref: str) -> FileHistory:
        """Returns the history of a secret or config: the versions of its content that the managers still keep."""
        return await self._get(f"{kind}_versions", ref, FileHistory)

    async def get_cluster(self) -> Cluster:
        """Returns the cluster object, without its CA's private key."""
        return await self._get("cluster", "", Cluster)

    async def caller(self) -> User:
        """Returns the user on whose behalf the present API request is made, from the manager's own copy of the
        swarm's state. Raises PermissionDenied if the user was removed or the certificate was replaced, and
        InvalidArgument if the request did not come with a user's certificate.
        """
        return await self._get("caller", "", User, stale=True)

    async def list_users(self) -> list[User]:
        """Returns the users who may use the API over TCP."""
        return await self._list("user", None, User)

    async def user_ca(self) -> bytes:
        """Returns the certificate, in PEM, of the CA that signs the certificates of API users. It comes from the
        manager's own copy of the swarm's state.
        """
        return (await self.fetch(calls.CERTIFY_SERVER, pb.CertifyServerRequest())).ca

    async def list_registries(self) -> list[RegistryLogin]:
        """Returns the registries that the swarm is logged in to, without their credentials."""
        return await self._list("registry", None, RegistryLogin)

    async def registry_auth(self, image: str) -> str:
        """Returns the swarm's encoded credentials for the registry of ``image``. The result is empty if there are
        none, or if the user who sent the present API request may not use them.
        """
        return (await self._get("registry_auth", image, RegistryAuth)).value

    async def read_audit(self, filters: Filters) -> list[ClusterEvent]:
        """Returns the entries of the audit trail that match ``filters``, in the order in which they were stored.
        ``AuditTrail.read`` in ``manager.access.audit.trail`` describes the filters.
        """
        return await self._list("audit", filters, ClusterEvent)

"""The calls that get one object, or list the objects of a kind. Objects that the caller may not see are left out.

Most reads wait at Raft's read barrier first, so that they see everything that was acknowledged before. The kinds
``caller``, ``registry_auth``, ``audit``, ``user`` and ``registry`` are read without that wait. Reads that may be
stale do not wait either, and any manager answers them.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import cast

from pyswarm.common.errors import InvalidArgument, Unavailable
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.types import Node, Object, RegistryAuth, Service, User, timestamp
from pyswarm.common.types.status import ReplicaInfo, ServiceReplicas
from pyswarm.manager.access.audit import AuditTrail
from pyswarm.manager.access.registries import login_for
from pyswarm.manager.access.users import UserActions, callers_view, may_use_logins, require_caller
from pyswarm.manager.access.users.external_files import as_seen_by, with_external_files
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, Stored, View
from pyswarm.manager.consensus.state.statuses import status_of
from pyswarm.manager.control import filters
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.filters import decode_filters
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.nodes import NodeHandlers, cluster_of
from pyswarm.manager.control.registries import RegistryControl
from pyswarm.manager.control.replies import encoded, list_reply, object_reply, page
from pyswarm.manager.control.task_names import find_task
from pyswarm.manager.resources.fileversions.present import find_file, history_of
from pyswarm.manager.tasks.deployments.health import current_replicas
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: For each kind, the function that finds an object by its ID, its name (for a task: ``web.3``) or a prefix of its
#: ID.
_FIND: Mapping[str, Callable[[View, str], Object]] = {
    "service": lambda view, ref: view.services.find(ref),
    "task": find_task,
    "network": lambda view, ref: view.networks.find(ref),
    "node": lambda view, ref: view.nodes.find(ref),
    "cluster": lambda view, _ref: cluster_of(view),
    "secret": lambda view, ref: find_file(view, "secret", ref),
    "config": lambda view, ref: find_file(view, "config", ref),
    "secret_versions": lambda view, ref: history_of(view, "secret", ref),
    "config_versions": lambda view, ref: history_of(view, "config", ref),
}
_FILES = ("secret", "config")


class Reads(ControlHandlers):
    """Handles the calls that get and list the swarm's objects, such as services and nodes. Runs on the leader,
    except for requests that accept stale data, which any manager answers.
    """

    def __init__(
        self,
        shared: ControlContext,
        nodes: NodeHandlers,
        trail: AuditTrail,
        users: UserActions,
        registries: RegistryControl,
    ) -> None:
        super().__init__(shared)
        self._nodes = nodes
        self._trail = trail
        #: The functions that list the kinds which are kept in the cluster object. These lists are short, and have
        #: no filters.
        self._in_cluster: Mapping[str, Callable[[], Sequence[Object]]] = {
            "user": users.list,
            "registry": registries.list,
        }

    @handles(calls.GET, local=lambda request: request.stale)
    async def get(self, request: pb.GetRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Returns the object of the request's kind that ``ref`` names.

        The kind ``caller`` is the calling user, and is refused for a caller without a user's certificate.
        ``registry_auth`` is the swarm's credentials for the image ``ref``, which are empty unless the caller may
        use them.
        """
        kind = request.kind
        caller = require_caller(self._store.view, ORIGIN.get())
        if kind == "caller" and caller is not None:
            return object_reply(caller)
        if kind == "registry_auth":
            return object_reply(
                login_for(self._store.view.cluster, request.ref) if may_use_logins(caller) else RegistryAuth()
            )
        await wait_until_readable(self._store, self._raft, request.stale)
        if kind not in _FIND:
            raise InvalidArgument(f'there are no objects of kind "{kind}"')
        view = with_external_files(self._store.view) if kind in _FILES else callers_view(self._store.view)
        return object_reply(self._shown(_FIND[kind](view, request.ref), caller))

    @handles(calls.LIST, local=lambda request: request.stale)
    async def list(self, request: pb.ListRequest, _context: HandlerContext) -> pb.ListReply:
        """Returns one page of the objects of a kind that pass the filters, and the cursor for the next page. Most
        kinds are listed oldest first.

        The kind ``service_status`` lists the numbers of each service's tasks, and ``replicas`` the states of its
        replicas. The kinds ``audit`` (the audit trail), ``user`` and ``registry`` have no pages. The last two
        ignore filters, and are sorted by name.
        """
        kind = request.kind
        wanted = decode_filters(request.filters)
        caller = require_caller(self._store.view, ORIGIN.get())
        if kind == "audit":
            return pb.ListReply(objects=await self._trail.read(wanted))
        if kind in self._in_cluster:
            return list_reply(self._in_cluster[kind]())
        await wait_until_readable(self._store, self._raft, request.stale)
        # A filter must not tell the labels of a file of which the caller may know only the name.
        lists_external = kind in _FILES and "label" not in wanted
        view = with_external_files(self._store.view) if lists_external else callers_view(self._store.view)
        found = filters.select(view, "service" if kind in ("service_status", "replicas") else kind, wanted)

        def encode(obj: Stored) -> bytes:
            if kind == "replicas":
                return encoded(_replicas(view, cast(Service, obj), timestamp(self._clock.now())))
            return encoded(
                status_of(view, cast(Service, obj)) if kind == "service_status" else self._shown(obj, caller)
            )

        objects, rest = page(found, request.after, encode)
        return pb.ListReply(objects=objects, next=rest)

    def _shown(self, obj: Object, caller: User | None) -> Object:
        return self._nodes.shown(obj) if isinstance(obj, Node) else as_seen_by(caller, obj, self._store.view)


def _replicas(view: View, service: Service, now: datetime) -> ServiceReplicas:
    replicas = sorted(current_replicas(view, service, now), key=lambda replica: replica.task.slot_key)
    return ServiceReplicas(
        service.id, tuple(ReplicaInfo(r.task.slot_name, r.state, r.since, r.task.id) for r in replicas)
    )


async def wait_until_readable(store: Store, raft: RaftLeadership, stale: bool) -> None:
    """Waits until this manager's copy of the swarm's state has every committed change. With ``stale`` it does not
    wait, but raises Unavailable if the manager has no state yet.
    """
    if not stale:
        await raft.read_barrier()
    elif store.view.cluster is None:
        # After a start, a manager learns from a leader which entries of its log are committed.
        raise Unavailable(
            "this manager restarted without a leader and has no committed state yet: "
            "ask one that was not restarted"
        )

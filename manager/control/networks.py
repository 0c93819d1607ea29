"""Creates and removes networks."""

from collections.abc import Sequence

from pyswarm.common.docker.isolation_options import asked_mode, asked_shared
from pyswarm.common.errors import AlreadyExists, InUse, StillStopping
from pyswarm.common.ids import new_id
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import Network, NetworkSpec, NodeState, Service, Task, TaskState
from pyswarm.manager.access.users import callers_view, require_caller, require_owner
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.context import ControlHandlers
from pyswarm.manager.control.handler_table import COMMIT_RESERVE_S, HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.validate.networks import check_network, option_warnings
from pyswarm.manager.control.validate.thread import run_check
from pyswarm.manager.resources.allocator.ingress import ingress_network
from pyswarm.manager.resources.allocator.isolation import with_isolation
from pyswarm.manager.resources.allocator.removed_containers import REMOVED_TIMEOUT_S
from pyswarm.manager.resources.allocator.subnets import allocate_network
from pyswarm.manager.resources.allocator.transports import require_free_wireguard_port
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: How long one call to remove a network waits for tasks that are stopping. The gateway repeats the call for tasks
#: with a longer grace period.
STOPPING_TIMEOUT_S = 20.0
STOPPING_POLL_S = 0.25
#: How many services or containers an error names.
_MAX_NAMED = 5


def add_network(tx: Transaction, spec: NetworkSpec, network_id: str) -> Network:
    """Creates a network in a transaction, with its subnet and its VXLAN ID allocated, and returns it. Raises
    AlreadyExists for a name that is taken, or for a second ingress network.
    """
    if tx.view.networks.by_name(spec.name) is not None:
        raise AlreadyExists(f"network with name {spec.name} already exists")
    if spec.ingress and (present := ingress_network(tx.view)) is not None:
        raise AlreadyExists(f"ingress network ({present.id}) is already present")
    visible = callers_view(tx.view)
    network = allocate_network(tx.view, Network(id=network_id, spec=spec), visible)
    require_free_wireguard_port(tx.view, network.transport)
    mode, shared = asked_mode(spec.options), asked_shared(spec.options)
    network = with_isolation(tx.view, visible, network, mode=mode, shared=shared)
    tx.create(network)
    return network


class NetworkControl(ControlHandlers):
    """Handles the calls that create and remove networks. Runs on the leader only."""

    @handles(calls.CREATE_NETWORK)
    async def create(self, request: pb.CreateRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Validates and stores a new network, with its subnet and its VXLAN ID allocated, and returns it."""
        spec = decoded(request.spec, NetworkSpec)
        await run_check(check_network, spec)
        network_id = new_id()

        built = await self._store.update(lambda tx: add_network(tx, spec, network_id), reason="network create")
        return object_reply(self._store.view.networks.get(network_id) or built, option_warnings(spec))

    @handles(calls.REMOVE_NETWORK)
    async def remove(self, request: pb.RemoveRequest, context: HandlerContext) -> pb.Empty:
        """Removes a network that no service uses. Waits a limited time for tasks that still have addresses in it,
        as scripts remove a service and its network one right after the other. Raises InUse if a task is left then,
        or its subclass StillStopping if it is worth waiting longer.
        """
        deadline_s = self._clock.monotonic() + min(STOPPING_TIMEOUT_S, context.timeout_s - COMMIT_RESERVE_S)
        containers_deadline_s = self._clock.monotonic() + REMOVED_TIMEOUT_S
        await self._raft.read_barrier()

        def build(tx: Transaction) -> None:
            network = _removable(tx.view, request.ref)
            users = callers_view(tx.view).tasks.by_network(network.id)
            user = min(users, key=lambda task: _is_stopping(tx.view, task), default=None)
            if user is not None and user.is_attachment:
                raise InUse(f"network {network.spec.name} is in use by {_containers_in(tx.view, network)}")
            if user is not None:
                raise (StillStopping if _is_stopping(tx.view, user) else InUse)(
                    f"network {network.spec.name} is in use by task {user.name} ({_state_in_words(tx.view, user)})"
                )
            if tx.view.tasks.by_network(network.id):
                raise InUse(f"network {network.spec.name} is in use outside its stack")
            tx.delete(network)

        while self._clock.monotonic() < deadline_s:
            view = self._store.view
            network = _removable(view, request.ref)
            users = view.tasks.by_network(network.id)
            if not users or (
                self._clock.monotonic() > containers_deadline_s and all(task.is_attachment for task in users)
            ):
                break
            await self._clock.sleep(STOPPING_POLL_S)
        await self._store.update(build, reason="network remove")
        return pb.Empty()


def _removable(view: View, ref: str) -> Network:
    """Returns the network that ``ref`` names. Raises an error unless the caller may remove it and no service uses
    it.
    """
    visible = callers_view(view)
    network = visible.networks.find(ref)
    require_owner(require_caller(view, ORIGIN.get()), network, view)
    users = [service for service in view.services.values() if _uses_network(service, network)]
    if names := [service.spec.name for service in users if service.id in visible.services]:
        raise InUse(f"network {network.spec.name} is in use by {_noun_and_names('service', names)}")
    if users:
        raise InUse(f"network {network.spec.name} is in use outside its stack")
    return network


def _uses_network(service: Service, network: Network) -> bool:
    """Returns whether a version of the service is attached to the network, or publishes its ports through it."""
    return any(
        network.id
        in (version.endpoint.mesh_network_id, *(attached.target for attached in version.template.networks))
        for version in versions_of(service).running
    )


def _is_stopping(view: View, task: Task) -> bool:
    """Returns whether a service's task has been told to stop, and its node can still carry that out."""
    node = view.nodes.get(task.node_id)
    is_down = node is not None and node.status.state is NodeState.DOWN
    return task.desired_state.rank > TaskState.RUNNING.rank and not task.is_attachment and not is_down


def _containers_in(view: View, network: Network) -> str:
    """Returns words for an error message that name the standalone containers on the network, each with its
    host.
    """
    found = []
    for task in view.tasks.by_network(network.id):
        node = view.nodes.get(task.node_id)
        if task.is_attachment:
            host = node.description.hostname if node is not None else task.node_id
            found.append(f"{task.name} on {host}")
    return _noun_and_names("container", found)


def _noun_and_names(noun: str, names: Sequence[str]) -> str:
    """Returns a noun and its first few names for an error message, such as ``services a, b, c, d, e and 7
    more``.
    """
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return f"{noun}{'s' if len(names) > 1 else ''} {', '.join(sorted(names)[:_MAX_NAMED])}{more}"


def _state_in_words(view: View, task: Task) -> str:
    """Returns words for the state of a task that still uses a network, such as ``still stopping``."""
    node = view.nodes.get(task.node_id)
    if node is not None and node.status.state is NodeState.DOWN:
        return f"its node {node.description.hostname} is down"
    return "still stopping" if _is_stopping(view, task) else task.status.state.value

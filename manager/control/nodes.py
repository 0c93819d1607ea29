"""Updates, removes, promotes and demotes nodes, and readmits nodes whose certificate is no longer accepted. Also
tells clients whether a manager leads and is reachable.
"""

from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.errors import FailedPrecondition, NotFound, UpdateOutOfSequence
from pyswarm.common.types import (
    SECOND_NS,
    Cluster,
    Node,
    NodeRole,
    NodeSpec,
    NodeState,
    Service,
    timestamp,
)
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.volume import RemovedNode
from pyswarm.manager.ca.returning import READMISSION
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.control.asked_nodes import has_reported
from pyswarm.manager.control.context import ControlContext, ControlHandlers
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.manager.control.validate import specs
from pyswarm.manager.nodes.nat import public_addr, require_reachable
from pyswarm.manager.resources.volume_records import forget_node
from pyswarm.manager.resources.volume_records.former_writers import needs_node_failover
from pyswarm.manager.resources.volume_records.losses import (
    has_current_volumes,
    last_copies_on,
    remedies_of_node,
    slots_of_node,
)
from pyswarm.manager.resources.volume_records.stranded import down_since
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import redundancy
from pyswarm.manager.volume_data.recovery.host_loss import HostLossFacts, LossPlanner
from pyswarm.manager.volume_data.recovery.loss_wording import advice_for
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: How many of the latest removals of nodes are remembered, however old they are. They take some 30 KB in the
#: cluster object.
REMOVALS_KEPT = 1000
#: The managers' default port, on which a node is probed before its promotion. A host that will use another port
#: refuses the probe, which also shows that it is reachable.
_MANAGER_PORT = 2377
#: The words with which messages say what becomes of the slots that have data on a removed node.
_FATE_OF_SLOTS = "these slots wait until its host joins again"


class RaftMembers(Protocol):
    """The interface to Raft's membership that the calls about nodes need.
    ``manager.cluster.membership.group.ManagerGroup`` implements it.
    """

    def is_reachable(self, node_id: str) -> bool:
        """Returns whether this manager can reach the manager ``node_id``."""
        ...

    def require_removable(self, node_id: str) -> None:
        """Raises FailedPrecondition if the other managers would have no quorum without the manager ``node_id``."""
        ...

    async def remove(self, node_id: str) -> None:
        """Removes a manager from Raft's members. If that is the leader itself, it hands its leadership over
        instead and raises NotLeader.
        """
        ...

    def no_leader(self) -> str:
        """Returns a message that says why there is no leader now."""
        ...

    def why_no_leader(self) -> str:
        """Returns the reason in that message alone."""
        ...


class _DataOnNode(NamedTuple):
    """The data that becomes unreachable if a node is removed. The texts are lists for messages, and may be
    empty."""

    #: The slots that keep data on the node.
    slots: str
    #: The lost volumes of other nodes whose last standby or backup is on the node.
    lost_volumes: str
    #: The other volumes whose last standby or backup is on the node.
    intact_volumes: str
    #: The backups whose only copy is on the node.
    backups: Sequence[Backup]


class NodeHandlers(ControlHandlers):
    """Handles the calls that update and remove nodes, and that let a node return whose certificate is no longer
    accepted. Runs on the leader only, except for ``shown``.
    """

    def __init__(
        self,
        shared: ControlContext,
        managers: RaftMembers | None = None,
        facts: Callable[[], HostLossFacts] = HostLossFacts,
    ) -> None:
        super().__init__(shared)
        self._facts = facts
        self._managers = managers

    def shown(self, node: Node) -> Node:
        """Returns the node as clients see it. A manager's status then says whether it leads and is reachable,
        which is not stored.
        """
        if node.manager_status is None:
            return node
        leader = self._raft.leader
        if leader is not None and self._managers is not None and not self._managers.is_reachable(leader.node_id):
            leader = None
        leads = leader is not None and leader.node_id == node.id
        # A follower has a stream to the leader only. Without a leader it asks all managers for their votes.
        knows_reachability = self._managers is not None and (self._raft.is_leader or leader is None)
        connected = self._managers is None or not knows_reachability or self._managers.is_reachable(node.id)
        reachable = leads or (connected and not node.status.is_away)
        status = replace(
            node.manager_status, leader=leads, reachability="reachable" if reachable else "unreachable"
        )
        return replace(node, manager_status=status)

    @handles(calls.UPDATE_NODE)
    async def update(self, request: pb.UpdateRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Sets a node's availability, labels and role. A node that is demoted is removed from Raft's members.

        A second call with the same arguments changes nothing, so that a call whose leader was lost can be sent to
        the next one.
        """
        ref, version = request.ref, request.version
        spec = decoded(request.spec, NodeSpec)
        specs.check_node(spec)
        demoted = await self._prepare_demotion(ref, version, spec)
        await self._check_promotion(ref, spec)

        def build(tx: Transaction) -> Node:
            node = tx.view.nodes.find(ref)
            if node.version.index != version and node.spec == spec:
                return node
            require_version(node, version)
            if spec.role is NodeRole.MANAGER and node.spec.role is not NodeRole.MANAGER:
                self._require_readable_format(node)
            # A promoted node gets its manager status once it has joined Raft's members.
            status = node.manager_status if spec.role is NodeRole.MANAGER else None
            changed = replace(node, spec=spec, manager_status=status)
            tx.update(changed)
            return changed

        built = await self._store.update(build, reason="node update")
        if demoted and self._managers is not None:
            await self._managers.remove(demoted)
        return object_reply(self.shown(self._store.view.nodes.get(built.id) or built))

    async def _check_promotion(self, ref: str, spec: NodeSpec) -> None:
        """Raises FailedPrecondition if ``spec`` promotes the node ``ref`` to a manager although it is behind NAT,
        so that other nodes may be unable to connect to it.
        """
        view = self._store.view
        node = view.nodes.find(ref)
        if spec.role is NodeRole.MANAGER and node.spec.role is not NodeRole.MANAGER:
            about, encrypted = node.description, view.cluster is not None and view.cluster.spec.encrypted
            await require_reachable(
                about.hostname, node.underlay_addr, _MANAGER_PORT, public_addr(about), encrypted=encrypted
            )

    def _require_readable_format(self, node: Node) -> None:
        """Raises FailedPrecondition if the node's release of pyswarm is too old to read the managers' Raft log. A
        node that has not reported its release yet passes: it notices the problem itself when it becomes a manager.
        """
        description = node.description
        if has_reported(node) and reported_format(description) < self._store.log_format:
            raise FailedPrecondition(
                f"the release of pyswarm on {description.hostname} cannot read what the managers of this swarm "
                "store: upgrade it there first"
            )

    async def _prepare_demotion(self, ref: str, version: int, spec: NodeSpec) -> str:
        """Prepares an update that demotes a manager, and returns that manager's ID. Returns an empty string if
        ``spec`` demotes none.

        Raises FailedPrecondition if the demotion would cost the quorum. A leader that is itself demoted hands its
        leadership over and raises NotLeader, so that its successor goes on with the call.
        """
        await self._raft.read_barrier()
        node = self._store.view.nodes.find(ref)
        if self._managers is None or spec.role is NodeRole.MANAGER or node.spec.role is not NodeRole.MANAGER:
            return ""
        require_version(node, version)
        self._managers.require_removable(node.id)
        leader = self._raft.leader
        if leader is not None and leader.node_id == node.id:
            await self._managers.remove(node.id)
        return node.id

    @handles(calls.REMOVE_NODE)
    async def _remove_node(self, request: pb.RemoveRequest, _context: HandlerContext) -> pb.WarningsReply:
        return pb.WarningsReply(warnings=await self.remove(request.ref, force=request.force))

    async def remove(self, ref: str, *, force: bool) -> list[str]:
        """Removes a node, whose certificate is refused from then on. Returns warnings for the user.

        A manager is refused, unless it is down and ``force`` is set. Without ``force``, this also refuses a node
        that is not down, or that has the data of services, the last copy of a lost volume, or the only copy of a
        backup.

        Replicas that have data on the node keep waiting for it. The leader replaces the node's tasks later, as
        they may be too many for one transaction.
        """
        now = timestamp(self._clock.now())
        former_member_id = await self._remove_lost_manager_from_raft(ref, force=force)

        def build(tx: Transaction) -> list[str]:
            node = tx.view.nodes.find(ref)
            if _is_manager(node) and node.id != former_member_id:
                raise FailedPrecondition(_still_a_manager(node) + self._failover_advice(tx.view, node))
            backups = redundancy.only_on(tx.view, node.id)
            if node.status.state is not NodeState.DOWN and not force:
                raise FailedPrecondition(_not_down(node, backups))
            data = _DataOnNode(
                slots=slots_of_node(tx.view, node.id),
                lost_volumes=last_copies_on(tx.view, node.id, of_lost=True),
                intact_volumes=last_copies_on(tx.view, node.id, of_lost=False),
                backups=backups,
            )
            if data.slots and not force and (advice := self._failover_advice(tx.view, node)):
                raise FailedPrecondition(
                    f"node {node.id} has the data of {data.slots}{advice}. After --force, {_FATE_OF_SLOTS}"
                )
            cluster = cluster_of(tx.view)
            tx.update(replace(cluster, removed_nodes={**removals_to_keep(cluster, now), node.id: now}))
            seen_at = down_since(tx.view, node) if node.status.is_away else now
            forget_node(tx, node.id, RemovedNode(node.description.hostname, seen_at))
            tx.delete(node)
            # The remedies have to be worded for the swarm without the node, so these checks come last. An error
            # discards the changes.
            remedies = remedies_of_node(tx.view, node.id)
            if not force:
                _require_no_needed_data(node.id, data, remedies)
            return _removal_warnings(tx.view, node.id, data, remedies)

        return await self._store.update(build, reason="node remove")

    def _failover_advice(self, view: View, node: Node) -> str:
        """Returns a sentence to append to an error message, which advises a failover: continuing on other nodes
        from copies of the node's volumes. It is empty unless the node is down and its data has such copies.
        """
        if not node.status.is_away:
            return ""
        advice = advice_for(view, LossPlanner(view, timestamp(self._clock.now()), self._facts()).plan(node.id))
        return f". {advice.sentence}" if advice is not None and advice.commands else ""

    @handles(calls.READMIT_NODE)
    async def readmit(self, request: pb.ReadmitRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Allows a node that is down to return to the swarm within the next hour (``READMISSION``), although its
        certificate is no longer accepted. Returns the node.
        """

        def build(tx: Transaction) -> Node:
            node = tx.view.nodes.find(request.ref)
            if node.status.state is NodeState.READY:
                name = node.display_name
                raise FailedPrecondition(f"node {name} is in the swarm: only one that is down can be readmitted")
            changed = replace(node, readmit_until=tx.now + READMISSION)
            tx.update(changed)
            return changed

        return object_reply(self.shown(await self._store.update(build, reason="node readmit")))

    async def _remove_lost_manager_from_raft(self, ref: str, *, force: bool) -> str:
        """Removes a manager that is down from Raft's members, if ``force`` is set. Returns its ID, or an empty
        string if nothing was removed.

        This comes before the removal of its node, so that an interrupted removal can be retried. In the other
        order, a member without a node could be left in the quorum.
        """
        await self._raft.read_barrier()
        node = self._store.view.nodes.find(ref)
        lost = _is_manager(node) and node.status.is_away
        if not (force and lost) or self._managers is None:
            return ""
        self._managers.require_removable(node.id)
        await self._managers.remove(node.id)
        return node.id


def removals_to_keep(cluster: Cluster, now: datetime) -> dict[str, datetime]:
    """Returns the IDs of the removed nodes that the swarm still has to remember, with the times of their removal:
    those whose certificates may still be valid.

    The last ``REMOVALS_KEPT`` are always kept, as this manager's clock may be wrong, and a certificate that is
    forgotten too early would be accepted again.
    """
    longest_ns = max(cluster.longest_cert_expiry_ns, cluster.spec.node_cert_expiry_ns)
    oldest = now - timedelta(seconds=2 * longest_ns / SECOND_NS)
    removed = list(cluster.removed_nodes.items())
    return dict([entry for entry in removed[:-REMOVALS_KEPT] if entry[1] > oldest] + removed[-REMOVALS_KEPT:])


def _not_down(node: Node, backups: Sequence[Backup]) -> str:
    """Returns the error message for the removal of a node that is not down. ``backups`` are only on that node."""
    message = f"node {node.id} is not down and can't be removed"
    if not backups:
        return message
    drain = quoted_command("pyswarm node update --availability drain --move-data --wait", node.id)
    return f"{message}. It has the only copy of {records.summary(backups)}: run {drain} first"


def _require_no_needed_data(node_id: str, data: _DataOnNode, remedies: list[str]) -> None:
    """Raises FailedPrecondition if a node that is to be removed has the data of services' replicas, the last
    standby or backup of a lost volume, or the only copy of a backup. ``remedies`` are advice about its volumes,
    for the message.
    """
    if data.slots:
        consequences = "; ".join([_FATE_OF_SLOTS, *remedies])
        raise FailedPrecondition(f"node {node_id} has the data of {data.slots}. After --force, {consequences}")
    if data.lost_volumes:
        raise FailedPrecondition(
            f"node {node_id} has the last standby or backup of the lost volume {data.lost_volumes}: "
            "bring its host back, or remove it with --force"
        )
    if data.backups:
        raise FailedPrecondition(
            f"node {node_id} has the only copy of {records.summary(data.backups)}: start its host or let it join "
            "again, so that another host gets a copy, or give that up with "
            f"{quoted_command('pyswarm node rm --force', node_id)}"
        )


def _removal_warnings(view: View, node_id: str, data: _DataOnNode, remedies: list[str]) -> list[str]:
    """Returns the warnings about the data that was on a removed node. They include the ``remedies``, which advise
    how to get its volumes back.
    """
    warnings = []
    if data.slots:
        warnings.append(f"node {node_id} has the data of {data.slots}: {_FATE_OF_SLOTS}")
    elif has_current_volumes(view, node_id):
        warnings.append(
            f"node {node_id} has the data of removed services, which a Compose project waits for if you deploy "
            "it again"
        )
    warnings += remedies
    if databases := {task.service_name for task in view.tasks.by_node(node_id) if needs_node_failover(view, task)}:
        warnings.append(
            f"the database of {', '.join(sorted(databases))} may now start on another node: make sure that the "
            f"host of node {node_id} is off, because two writers would corrupt data on a file server"
        )
    if data.lost_volumes:
        warnings.append(f"node {node_id} has the last standby or backup of the lost volume {data.lost_volumes}")
    if data.backups:
        warnings.append(
            f"node {node_id} has the only copy of {records.summary(data.backups)}, which cannot be read until its "
            "host joins again"
        )
    if data.intact_volumes:
        warnings.append(f"node {node_id} has the last standby or backup of {data.intact_volumes}")
    return warnings


def _still_a_manager(node: Node) -> str:
    return (
        f"node {node.id} is a cluster manager and is a member of the raft cluster. "
        "It must be demoted to worker before removal; one that is down for good may also be removed with --force"
    )


def _is_manager(node: Node) -> bool:
    return node.spec.role is NodeRole.MANAGER or node.manager_status is not None


def cluster_of(view: View) -> Cluster:
    """Returns the cluster object, which has the swarm's settings. Raises NotFound if the swarm is not initialised
    yet.
    """
    if view.cluster is None:
        raise NotFound("the swarm is not initialised yet")
    return view.cluster


def require_version(obj: Service | Node | Cluster, version: int) -> None:
    """Raises UpdateOutOfSequence if the object has changed since the caller read it. ``version`` is the object's
    version index that the caller saw.

    For a service or node only changes of the spec count, as the managers write its state all the time. For a job
    service, an update with the same spec counts too.
    """
    known_since = obj.version.index if isinstance(obj, Cluster) else obj.spec_after + 1
    if not known_since <= version <= obj.version.index:
        raise UpdateOutOfSequence

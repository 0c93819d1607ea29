"""Rotates the swarm's root certificate without downtime. Pure.

A rotation has three stages:

1. TRUST: every node trusts both the old and the new root.
2. RENEW: every node gets a certificate from the new root.
3. RETIRE: the new root is the swarm's root, the join tokens change, and every node stops trusting the old root.

These rules hold:

- A stage ends when every node that is up has reported completing it.
- A node that has fallen silent is waited for until ``NODE_TIMEOUT``. If it returns later, it asks for a new
  certificate with its old key (``manager.ca.returning``).
- Managers enter each stage one at a time, the leader last. They have to restart for it, because a manager process
  and its etcd read the trusted roots only at their start.
- Only one rotation runs at a time.
- A rotation can be undone until the stage RETIRE begins.
"""

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.security.credentials import credentials_of, is_locked
from pyswarm.common.security.roots import root_ids
from pyswarm.common.types import Cluster, JoinTokens, Node, NodeRole, NodeState, RootRotation, RotationStage
from pyswarm.manager.ca.authority import cross_sign

#: How long a silent node is waited for. It may only have lost its session because a manager restarted.
NODE_TIMEOUT = timedelta(seconds=30)
#: How many replaced roots are remembered, for nodes that were away.
MAX_SUCCESSORS = 16


def roots_for(cluster: Cluster, node: Node) -> bytes:
    """Returns the PEM bundle of the root certificates that a node should trust now. The node's own certificate
    should be signed by the first root in the bundle.
    """
    rotation = cluster.root_rotation
    if rotation is None:
        return cluster.root_ca_cert
    old, new = rotation.old_cert, rotation.new_cert
    told = not is_manager(node) or node.id in rotation.told
    match rotation.stage:
        case RotationStage.TRUST:
            return old + new if told else old
        case RotationStage.RENEW:
            return new + old if told else old + new
        case RotationStage.RETIRE:
            return new if told else new + old


def signer(cluster: Cluster) -> tuple[bytes, bytes]:
    """Returns the root certificate and its private key, both as PEM, that sign nodes' certificates now. The key is
    empty if only an external CA has it.
    """
    rotation = cluster.root_rotation
    if rotation is not None and rotation.stage is RotationStage.RENEW:
        return rotation.new_cert, rotation.new_key
    return cluster.root_ca_cert, cluster.root_ca_key


def all_roots(cluster: Cluster) -> bytes:
    """Returns the PEM bundle of all root certificates that may have signed a valid node certificate: the swarm's
    root, or the new and the old root while the root is being rotated.
    """
    rotation = cluster.root_rotation
    return cluster.root_ca_cert if rotation is None else rotation.new_cert + rotation.old_cert


def begin(cluster: Cluster, nodes: Iterable[Node], new_cert: bytes, new_key: bytes, now: datetime) -> Cluster:
    """Returns a copy of the cluster object in which a rotation to the root certificate ``new_cert`` has started.

    Raises FailedPrecondition if a rotation is in progress.
    """
    if (rotation := cluster.root_rotation) is not None:
        names = ", ".join(node.display_name for node in unfinished(cluster, nodes, now))
        undo_hint = "; 'swarm ca --rotate --ca-cert FILE' with the current certificate undoes that"
        raise FailedPrecondition(
            "the swarm's root certificate is being replaced already"
            + (f"; it waits for {names}" if names else "")
            + (undo_hint if _can_be_undone(rotation, cluster) else "")
        )
    successors = cluster.successors or (cluster.root_ca_cert,)
    if cluster.root_ca_key:
        successors = (*successors, cross_sign(cluster.root_ca_cert, cluster.root_ca_key, new_cert))
    return replace(
        cluster,
        root_rotation=RootRotation(old_cert=cluster.root_ca_cert, new_cert=new_cert, new_key=new_key),
        successors=successors[-MAX_SUCCESSORS:],
    )


def undo(cluster: Cluster, nodes: Iterable[Node], key: bytes) -> Cluster:
    """Returns a copy of the cluster object in which an unfinished rotation of the root certificate is reversed,
    and ``key`` is the private key of the current root.

    If there is no rotation, or the rotation already leads to the current root, only the key is set. The reversal
    is itself a rotation, from the new root to the old. It skips the stages that are not needed. All nodes still
    trust the old root, so the stage TRUST is always skipped. The stage RENEW, in which nodes get new certificates,
    is skipped unless the reversed rotation had reached that stage.
    """
    rotation = cluster.root_rotation
    if rotation is None or not _can_be_undone(rotation, cluster):
        return replace(cluster, root_ca_key=key)
    renews = rotation.stage is RotationStage.RENEW
    back = RootRotation(
        stage=RotationStage.RENEW if renews else RotationStage.RETIRE,
        old_cert=rotation.new_cert,
        new_cert=rotation.old_cert,
        new_key=key if renews else b"",
    )
    # A manager that was told of the present stage may have done more than it has reported yet.
    done = [node.id for node in nodes if is_manager(node) and follows(back, node) and node.id not in rotation.told]
    # The cross-signed certificate is dropped, so that the old root no longer vouches for the abandoned root.
    successors = cluster.successors[:-1] if cluster.root_ca_key else cluster.successors
    return replace(cluster, root_ca_key=key, root_rotation=replace(back, told=tuple(done)), successors=successors)


def next_step(
    cluster: Cluster,
    nodes: Iterable[Node],
    leader_id: str,
    is_ready: Callable[[str], bool],
    tokens: JoinTokens,
    now: datetime,
) -> Cluster | None:
    """Returns a copy of the cluster object after the next step in the rotation of the root certificate, or None if
    there is no rotation or the rotation has to wait.

    A rotation has three stages: all nodes trust the new root, get certificates from it, and stop trusting the old
    root. A step tells one more manager to enter the current stage, begins the next stage, or ends the rotation.
    ``is_ready`` tells whether a manager that has completed the stage is healthy again. ``tokens`` are the join
    tokens for the new root.
    """
    rotation = cluster.root_rotation
    if rotation is None:
        return None
    nodes = [node for node in nodes if _is_awaited(node, now)]
    managers = sorted(filter(is_manager, nodes), key=lambda node: (node.id == leader_id, node.id))
    if any(n.id in rotation.told and not (follows(rotation, n) and is_ready(n.id)) for n in managers):
        return None
    if waiting := [node.id for node in managers if node.id not in rotation.told]:
        return replace(cluster, root_rotation=replace(rotation, told=(*rotation.told, waiting[0])))
    if not all(follows(rotation, node) for node in nodes):
        return None
    match rotation.stage:
        case RotationStage.TRUST:
            return replace(cluster, root_rotation=replace(rotation, stage=RotationStage.RENEW, told=()))
        case RotationStage.RENEW:
            return replace(
                cluster,
                root_ca_cert=rotation.new_cert,
                root_ca_key=rotation.new_key,
                join_tokens=tokens if rotation.new_cert != cluster.root_ca_cert else cluster.join_tokens,
                root_rotation=replace(rotation, stage=RotationStage.RETIRE, new_key=b"", told=()),
            )
        case RotationStage.RETIRE:
            return replace(cluster, root_rotation=None)


def follows(rotation: RootRotation, node: Node) -> bool:
    """Returns whether the node has reported that it completed the current stage of the root certificate's
    rotation.

    Depending on the stage, the node must trust the new root (TRUST), have a certificate from the new root (RENEW),
    or trust only the new root (RETIRE).
    """
    credentials = credentials_of(node.description)
    if credentials is None:
        return False
    (new,) = root_ids(rotation.new_cert)
    match rotation.stage:
        case RotationStage.TRUST:
            return new in credentials.trusted
        case RotationStage.RENEW:
            return credentials.issuer == new
        case RotationStage.RETIRE:
            return credentials.trusted == (new,)


def unfinished(cluster: Cluster, nodes: Iterable[Node], now: datetime) -> list[Node]:
    """Returns the nodes that have not completed the current stage of the root certificate's rotation and are still
    waited for. The list is empty if no rotation is in progress.
    """
    rotation = cluster.root_rotation
    if rotation is None:
        return []
    return [node for node in nodes if _is_awaited(node, now) and not follows(rotation, node)]


def is_manager(node: Node) -> bool:
    """Returns whether the node is a manager, or is being promoted or demoted. A node whose manager is locked, and
    waits for ``swarm unlock``, counts as a worker.
    """
    is_meant = node.spec.role is NodeRole.MANAGER or node.manager_status is not None
    return is_meant and not is_locked(node.description)


def _can_be_undone(rotation: RootRotation, cluster: Cluster) -> bool:
    """Returns whether the rotation of the root certificate can still be undone, because its new root is not the
    swarm's root yet.
    """
    return rotation.new_cert != cluster.root_ca_cert


def _is_up(node: Node) -> bool:
    return node.status.state in (NodeState.READY, NodeState.DISCONNECTED) or node.status.engineless


def _is_awaited(node: Node, now: datetime) -> bool:
    """Returns whether a rotation of the root certificate waits for the node.

    The node must be up, or have stopped reporting less than ``NODE_TIMEOUT`` ago. It must also have reported which
    roots it trusts.
    """
    fell_silent = node.status.since if node.status.is_away else None
    is_up = _is_up(node) or (fell_silent is not None and fell_silent + NODE_TIMEOUT > now)
    return is_up and credentials_of(node.description) is not None

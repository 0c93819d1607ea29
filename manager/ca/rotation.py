"""Rotates the swarm's root certificate without downtime. Pure.

    trust .... every node trusts the old root and the new one
    renew .... every node gets a certificate of the new one
    retire ... every node trusts only the new one, which is the swarm's from here on

A stage is over when every node that is there has reported it. A node that is down is not waited for. It comes back
by ``manager.ca.returning``.

Managers follow one after the other, the leader last, as their processes and their etcd read the roots that they
trust only at their start.
"""

from collections.abc import Callable, Iterable
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.security.credentials import credentials_of, is_locked
from pyswarm.common.security.roots import root_ids
from pyswarm.common.types import Cluster, JoinTokens, Node, NodeRole, NodeState, RootRotation, RotationStage
from pyswarm.manager.ca.authority import succession

#: How long a silent node is waited for. It may only have lost its session as a manager restarted.
NODE_TIMEOUT = timedelta(seconds=30)
#: How many replaced roots are remembered, for nodes that were away.
MAX_SUCCESSORS = 16


def roots_for(cluster: Cluster, node: Node) -> bytes:
    """The roots that a node is to trust now. Its certificate is to come from the first."""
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
    """The root certificate and the key that sign nodes' certificates now."""
    rotation = cluster.root_rotation
    if rotation is not None and rotation.stage is RotationStage.RENEW:
        return rotation.new_cert, rotation.new_key
    return cluster.root_ca_cert, cluster.root_ca_key


def all_roots(cluster: Cluster) -> bytes:
    """Every root from which certificates of nodes may come now."""
    rotation = cluster.root_rotation
    return cluster.root_ca_cert if rotation is None else rotation.new_cert + rotation.old_cert


def begin(cluster: Cluster, nodes: Iterable[Node], new_cert: bytes, new_key: bytes, now: datetime) -> Cluster:
    """The cluster at the beginning of a replacement. Raises FailedPrecondition when it cannot begin now."""
    nodes = tuple(nodes)
    if (rotation := cluster.root_rotation) is not None:
        names = ", ".join(node.display_name for node in unfinished(cluster, nodes, now))
        undo_hint = "; 'swarm ca --rotate --ca-cert FILE' with the current certificate undoes that"
        raise FailedPrecondition(
            "the swarm's root certificate is being replaced already"
            + (f"; it waits for {names}" if names else "")
            + (undo_hint if _is_open(rotation, cluster) else "")
        )
    earlier = sorted(
        n.description.hostname for n in nodes if _is_there(n) and credentials_of(n.description) is None
    )
    if earlier:
        raise FailedPrecondition(
            "nodes of the first release of pyswarm cannot follow when the root certificate is replaced: upgrade "
            + ", ".join(earlier)
        )
    successors = cluster.successors or (cluster.root_ca_cert,)
    if cluster.root_ca_key:
        successors = (*successors, succession(cluster.root_ca_cert, cluster.root_ca_key, new_cert))
    return replace(
        cluster,
        root_rotation=RootRotation(old_cert=cluster.root_ca_cert, new_cert=new_cert, new_key=new_key),
        successors=successors[-MAX_SUCCESSORS:],
    )


def undo(cluster: Cluster, nodes: Iterable[Node], key: bytes) -> Cluster:
    """The cluster on its way back to its present root, whose key this is. It is the same while that stays anyway.

    The way back is a replacement too, of the new root by the old. It begins with the first stage that is needed:
    all nodes still trust the old root, and have certificates of it until others are given out.
    """
    rotation = cluster.root_rotation
    if rotation is None or not _is_open(rotation, cluster):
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
    # The old root no longer vouches for the other one.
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
    """The cluster after the next step; None when there is nothing to do, or something to wait for.

    ``is_ready`` tells whether a manager that follows works again. ``tokens`` are those of the new root.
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
    """Whether a node has reported that it did what the present stage asks for."""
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
    """The nodes for which the replacement waits."""
    rotation = cluster.root_rotation
    if rotation is None:
        return []
    return [node for node in nodes if _is_awaited(node, now) and not follows(rotation, node)]


def is_manager(node: Node) -> bool:
    """Whether a manager runs on a node, or will. The host of a locked manager is like a worker."""
    is_meant = node.spec.role is NodeRole.MANAGER or node.manager_status is not None
    return is_meant and not is_locked(node.description)


def _is_open(rotation: RootRotation, cluster: Cluster) -> bool:
    """Whether the old root can still stay the swarm's."""
    return rotation.new_cert != cluster.root_ca_cert


def _is_there(node: Node) -> bool:
    return node.status.state in (NodeState.READY, NodeState.DISCONNECTED) or node.status.engineless


def _is_awaited(node: Node, now: datetime) -> bool:
    fell_silent = node.status.since if node.status.is_away else None
    is_there = _is_there(node) or (fell_silent is not None and fell_silent + NODE_TIMEOUT > now)
    return is_there and credentials_of(node.description) is not None

"""Gives a host that has joined the swarm again as a new node the volumes of its former node, so that the services
which keep data in them return to it.

- The host has to show a signed proof that it was the former node (``common.security.node_proof``).
- It gets the volumes' records and the notes about its outdated data, and nothing else: its id, role, labels and
  certificate are those of a new node.
- A service replica whose data has moved to another node in the meantime stays there.
"""

from collections.abc import Collection, Sequence
from datetime import datetime

from pyswarm.common.errors import NotLeader, PermissionDenied, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.credentials import credentials_of, unlocked_credentials_of
from pyswarm.common.security.node_proof import MAX_PROOFS, NodeProof, signer_of
from pyswarm.common.security.roots import issuer_among, key_id, roots_in
from pyswarm.common.security.tls import identity_of
from pyswarm.common.types import Node, NodeState, VolumeQuery
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.ca.rotation import all_roots
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import move_copies, outdated_copies
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.resources.volume_records.presence import inspect_paths, is_in_place
from pyswarm.manager.resources.volume_records.relocation import move_claims
from pyswarm.manager.resources.volume_records.stranded import LEAVE_TOLERANCE, last_seen_at, stranded_volumes
from pyswarm.proto.queries import LIST_VOLUMES, NODE_PROOFS

log = get_logger("volumes")

RETRY_S = 2.0


class RejoinWatcher(StoreLoop):
    """The leader's loop that gives a host its volumes back when it joins again as a new node.

    While nodes that are gone have data of the swarm, it asks each node that has joined since then for proofs of
    its former identities.
    """

    name = "rejoin"

    def __init__(self, store: Store, clock: Clock, queries: QueryBroker) -> None:
        super().__init__(store, clock)
        self._queries = queries
        #: The proofs that have not been used yet, by the id of the node that showed them.
        self._proofs: dict[str, list[NodeProof]] = {}
        self._is_due = False

    async def begin(self, view: View) -> None:
        self._proofs, self._is_due = {}, True

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._is_due = True

    def handle(self, event: Event) -> None:
        if isinstance(event.obj, Node):
            self._is_due = True
            if event.new is None:
                self._proofs.pop(event.obj.id, None)

    async def tick(self) -> None:
        if not self._is_due:
            return
        self._is_due = False
        view = self.store.view
        gone = {copy.node_id: copy.seen_at for _, copy in outdated_copies(view) if is_gone(view, copy.node_id)}
        gone |= {volume.node_id: last_seen_at(view, volume) for volume in stranded_volumes(view)}
        if not gone:
            return
        earliest = min(gone.values()) - LEAVE_TOLERANCE
        newer = [n for n in view.nodes.values() if n.created_at >= earliest and n.status.state is NodeState.READY]
        await self._ask_for_proofs([node.id for node in newer if node.id not in self._proofs])
        for node in newer:
            with self.retries.contain(FailedObject("node", node.id)):
                for proof in [proof for proof in self._proofs.get(node.id, ()) if proof.node_id in gone]:
                    if await self._use_proof(node, proof):
                        self._proofs[node.id].remove(proof)

    async def _ask_for_proofs(self, node_ids: Sequence[str]) -> None:
        answers = await self._queries.ask_all(NODE_PROOFS, dict.fromkeys(node_ids))
        for node_id, proofs in answers.replies.items():
            self._proofs[node_id] = proofs[:MAX_PROOFS]
        for node_id, error in answers.failed.items():
            if error.retryable:
                self._retry()
            else:
                self._proofs[node_id] = []  # Asking again would not help.

    async def _use_proof(self, node: Node, proof: NodeProof) -> bool:
        """Transfers to ``node`` the volumes of the former node that its host was, as the signed ``proof`` shows.
        Returns False if that has to be retried, and True if it is done or has failed for good.
        """
        try:
            names = {volume.name for volume in await self._queries.ask(node.id, LIST_VOLUMES, VolumeQuery())}
            paths = paths_on(self.store.view, proof.node_id)
            infos = await inspect_paths(self._queries, node.id, list(paths))
            names |= {path for path, volume in paths.items() if is_in_place(volume, infos[path])}
            moved = await self.store.update(
                lambda tx: transfer_records(tx, node.id, proof, names), reason="host rejoins"
            )
        except NotLeader:
            raise
        except PyswarmError as exc:
            if exc.retryable:
                self._retry()
                return False
            log.warning("cannot return volume claims to a rejoined host", node=node.id, reason=str(exc))
        else:
            log.info("a host has joined again", node=node.id, former=proof.node_id, volumes=moved)
        return True

    def _retry(self) -> None:
        self._is_due = True
        self.wake_in(RETRY_S)


def transfer_records(tx: Transaction, node_id: str, proof: NodeProof, names: Collection[str]) -> list[str]:
    """Transfers to ``node_id`` the volume records of the former node that its host was, as the signed ``proof``
    shows, and the notes about outdated data on that host. Returns the names of the transferred volumes.

    Only volumes among ``names``, which the new node has, are transferred, and none that a service uses there
    already. Raises PermissionDenied if the proof is not genuine, or if the host may be a clone of the former
    node's disk.
    """
    volumes = [volume for volume in stranded_volumes(tx.view) if volume.node_id == proof.node_id]
    node = tx.view.nodes.get(node_id)
    has_outdated = any(copy.node_id == proof.node_id for _, copy in outdated_copies(tx.view))
    if node is None or not is_gone(tx.view, proof.node_id) or not (volumes or has_outdated):
        return []
    if not _is_genuine(tx.view, proof):
        raise PermissionDenied(f"its proof was not made with a key of node {proof.node_id}")
    if volumes:
        _require_no_clone(node, proof, last_seen_at(tx.view, volumes[0]))
    move_copies(tx, proof.node_id, node_id)
    present = [v for v in volumes if v.spec.name in names and not _is_used(tx.view, node_id, v.spec.name)]
    for volume in present:
        move_claims(tx, volume, node_id, is_same_data=True)
    return sorted(volume.spec.name for volume in present)


def _is_used(view: View, node_id: str, name: str) -> bool:
    """Returns whether a slot has a claim on the node's volume of this name already. That happens on a host that
    has joined again, if the slot's task was placed before the host had proved which node it was. A second slot
    must not write to that volume.
    """
    volume = view.volumes.get(volume_id(node_id, name))
    return volume is not None and any(claim.service_id and claim.slot for claim in volume.claims)


def _require_no_clone(node: Node, proof: NodeProof, seen_at: datetime) -> None:
    """Raises PermissionDenied if the new ``node`` may be a clone of the former node's disk, with older data.

    A clone has the former node's key too. It is recognized because the former node was still seen (``seen_at``)
    after this host had left, or while the new node was up.
    """
    if seen_at > proof.left_at + LEAVE_TOLERANCE or seen_at > (node.status.since or node.created_at):
        raise PermissionDenied(
            f"node {proof.node_id} was seen until {seen_at:%Y-%m-%d %H:%M:%S}, after this host had left at "
            f"{proof.left_at:%Y-%m-%d %H:%M:%S}: it may be a clone with older data"
        )


def _is_genuine(view: View, proof: NodeProof) -> bool:
    """Returns whether a host's proof of its former node identity is for this swarm, and was signed with a key that
    the former node reported or that the swarm certified for it.

    A former root certificate does not count once its rotation has ended, as a root may have been replaced because
    somebody has its key.
    """
    certificate, cluster = signer_of(proof), view.cluster
    if certificate is None or cluster is None or proof.cluster_id != cluster.id:
        return False
    if (former := view.nodes.get(proof.node_id)) is not None:
        reported = (credentials_of(former.description), unlocked_credentials_of(former.description))
        if any(known is not None and known.key == key_id(certificate) for known in reported):
            return True
    is_certified = bool(issuer_among(certificate, roots_in(all_roots(cluster))))
    return is_certified and identity_of(certificate).node_id == proof.node_id

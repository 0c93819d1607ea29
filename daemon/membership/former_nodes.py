"""Stores the proofs of which nodes this host has been: statements that it signs with a node's key when it leaves a
swarm (``common.security.node_proof``). A host that joins again is a new node, and gets its volumes back with these
proofs.
"""

from datetime import datetime

import msgspec

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.node_proof import MAX_PROOFS, NodeProof, sign_proof
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system.durable import read_struct, write_durably
from pyswarm.daemon.state import Folders

log = get_logger("node")

_REMEDY = "after this host joins again, choose its volumes with 'pyswarm volume adopt'"


def save_proof(folders: Folders, now: datetime) -> str:
    """Signs and stores a proof that this host was the node that now leaves the swarm. Returns an empty text, or a
    warning if that fails: a failure must not keep the host from leaving.
    """
    try:
        proof = sign_proof(TLSIdentity.load(folders.certs), now)
        earlier = [other for other in _load(folders) if other.node_id != proof.node_id]
        write_durably(folders.former_nodes, msgspec.msgpack.encode([*earlier, proof][-MAX_PROOFS:]))
    except (OSError, ValueError, PyswarmError) as exc:
        return f"the proof that this host was a node of the swarm could not be stored ({exc}); {_REMEDY}"
    return ""


def proofs_for(folders: Folders, cluster_id: str) -> list[NodeProof]:
    """Returns the signed statements, stored by ``swarm leave``, that prove which nodes this host was in the swarm
    ``cluster_id``. The managers of another swarm must not learn these statements. A host keeps only its newest
    ``MAX_PROOFS`` statements.
    """
    return [proof for proof in _load(folders) if proof.cluster_id == cluster_id]


def _load(folders: Folders) -> list[NodeProof]:
    try:
        return read_struct(folders.former_nodes, list[NodeProof], _REMEDY) or []
    except (OSError, PyswarmError) as exc:
        log.warning("cannot read the former node IDs of this host", reason=str(exc))
        return []

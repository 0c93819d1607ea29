"""Hands the cluster object and the first node of a new swarm from ``swarm init`` to the manager that it starts, in
an encrypted file.
"""

from pathlib import Path

import msgspec

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.cipher import WrongKeyError
from pyswarm.common.system.durable import write_durably
from pyswarm.common.types import Cluster, Network, Node
from pyswarm.manager.consensus.raft import Keyring
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.resources.allocator.ingress import INGRESS
from pyswarm.manager.resources.allocator.meshindex import free_mesh_index
from pyswarm.manager.resources.allocator.subnets import allocate_network, keeps_first_subnet

log = get_logger("bootstrap")


_PURPOSE = "bootstrap"


class BootstrapFile(msgspec.Struct, frozen=True):
    """The cluster object and first node of a new swarm, as ``swarm init`` passes them to the manager in a file.

    The file is written before the manager starts, and is removed once both objects are in the replicated store.
    """

    cluster: Cluster
    node: Node


def save_bootstrap(path: Path, bootstrap: BootstrapFile, keys: Keyring) -> None:
    """Writes the file in which ``swarm init`` passes a new swarm's cluster object and first node to the manager.
    The file is encrypted, because the cluster object holds the CA's private key. Raises OSError.
    """
    write_durably(path, keys.encrypted(msgspec.msgpack.encode(bootstrap), _PURPOSE))


def load_bootstrap(path: Path, keys: Keyring) -> BootstrapFile | None:
    """Returns the cluster object and first node that ``swarm init`` has left in the file ``path``, or None if
    there is no file. Raises FailedPrecondition if the file cannot be decrypted or decoded.
    """
    try:
        return msgspec.msgpack.decode(keys.decrypted(path.read_bytes(), _PURPOSE), type=BootstrapFile)
    except FileNotFoundError:
        return None
    except (WrongKeyError, msgspec.DecodeError) as exc:
        raise FailedPrecondition(f"{path} is corrupt; leave the swarm and initialise it again") from exc


async def store_bootstrap(store: Store, path: Path, keys: Keyring) -> None:
    """Adds the cluster object and first node that ``swarm init`` has left in the file ``path`` to the replicated
    store, unless the store has a cluster already, and removes the file.

    The ingress network is created with them if the first subnet is reserved for it. Must run on the leader. Does
    nothing if there is no file.
    """
    bootstrap = load_bootstrap(path, keys)
    if bootstrap is None:
        return

    ingress_id = new_id()

    def create(tx: Transaction) -> None:
        if tx.view.cluster is None:
            tx.create(bootstrap.cluster)
            tx.create(msgspec.structs.replace(bootstrap.node, mesh_index=free_mesh_index(tx.view)))
            if keeps_first_subnet(bootstrap.cluster):
                # As in Docker, the ingress network exists from the beginning if the first subnet is reserved for
                # it.
                tx.create(allocate_network(tx.view, Network(id=ingress_id, spec=INGRESS)))

    await store.update(create, reason="swarm init")
    path.unlink(missing_ok=True)
    log.info("cluster initialised", cluster=bootstrap.cluster.id, node=bootstrap.node.id)

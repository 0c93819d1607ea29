"""Signs and checks grants, each of which gives one node access to one repository of backups."""

import hmac

import msgspec
from msgspec.structs import replace

from pyswarm.common.backupstores.keys import derive, repository_password
from pyswarm.common.errors import PermissionDenied, Unavailable
from pyswarm.common.types import NodeRole
from pyswarm.common.types.backup_store import Repository, RepositoryAccess, RepositoryGrant
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backupstores.choice import stores_of


def recovery_key_of(view: View) -> str:
    """Returns the swarm's recovery key, which never changes. Raises Unavailable if this manager lacks it yet."""
    if key := stores_of(view).recovery_key:
        return key
    raise Unavailable("this manager does not have the swarm's recovery key yet")


def grant(
    view: View, repository: Repository, node_id: str, access: RepositoryAccess, operation_id: str = ""
) -> RepositoryGrant:
    """Returns the signed grant, with restic's password, that lets a node use a repository of backups. A worker's
    grant is valid only until the operation ``operation_id`` has ended, and never for deleting backups.
    """
    key = recovery_key_of(view)
    # Nodes know no generations: to them, each generation is a repository of its own.
    repository = replace(repository, volume_id=repository.directory, generation=0)
    unsigned = RepositoryGrant(repository=repository, node_id=node_id, access=access, operation_id=operation_id)
    other_keys = {store.name: store.recovery_key for store in stores_of(view).read_only}
    password = repository_password(other_keys.get(repository.store, key), repository.volume_id)
    return replace(unsigned, signature=_signature(key, unsigned), password=password)


def check_grant(view: View, given: RepositoryGrant, node_id: str) -> None:
    """Raises PermissionDenied unless the node may now use ``given``, a signed permission for a repository of
    backups. Raises Unavailable if this manager cannot tell yet. ``node_id`` is from the caller's certificate.
    """
    expected = _signature(recovery_key_of(view), given)
    if given.node_id != node_id or not hmac.compare_digest(given.signature.encode(), expected.encode()):
        raise PermissionDenied("this node was not given access to these backups")
    node = view.nodes.get(node_id)
    if node is not None and node.spec.role is NodeRole.MANAGER:
        return
    if given.access is RepositoryAccess.DELETE:
        raise PermissionDenied("only managers may delete backups")
    operation = view.operations.get(given.operation_id)
    if operation is None:
        raise Unavailable("this manager does not know the operation that needs these backups yet, or no longer")
    if operation.state.ended:
        raise PermissionDenied("the operation that needed these backups has ended")


def _signature(recovery_key: str, given: RepositoryGrant) -> str:
    where = given.repository
    signed = (where.store, where.node_id, where.volume_id, given.node_id, given.access.value, given.operation_id)
    return derive(recovery_key, "grant " + msgspec.json.encode(signed).decode())

"""Manages access rights in etcd. Each node is a user, identified by its certificate's CN, without a password.

- Managers may write the keys under the overlay's prefix. They are also root, because the leader administers
  members and users.
- Workers may read those keys. Members accept only managers' certificates, as etcd would let a worker compact the
  history and create leases, so workers read through a manager (``relay``). A worker's role thus applies only to a
  demoted manager that still has its former certificate.
"""

from collections.abc import Mapping

from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.etcd.admin import EtcdAdmin
from pyswarm.overlay.etcd.codec import PREFIX, KeyLayout

log = get_logger("etcd")
ROOT = "root"
WRITER = "pyswarm-writer"
READER = "pyswarm-reader"


def roles_of(role: str) -> tuple[str, ...]:
    """Returns the etcd roles of a ``manager`` or ``worker``."""
    return (ROOT, WRITER) if role == "manager" else (READER,)


class UserDirectory:
    """Keeps etcd's users equal to the list that the caller gives, each with the etcd roles of a manager or worker.
    That list has a user for each node, and with autolock a second user for each manager. Each leader makes a new
    instance for each bootstrap of etcd.
    """

    def __init__(self, admin: EtcdAdmin, prefix: str = PREFIX) -> None:
        self._admin = admin
        self._root = KeyLayout(prefix).root
        self._known: dict[str, str] | None = None

    async def secure(self, roles: Mapping[str, str]) -> None:
        """Sets up roles and users, and turns authentication on. May be repeated at any time."""
        await self._admin.ensure_role(WRITER, self._root, write=True)
        await self._admin.ensure_role(READER, self._root, write=False)
        await self._admin.add_user(ROOT)
        await self._admin.set_roles(ROOT, (ROOT,))
        self._known = None
        await self.ensure(roles)
        await self._admin.enable_auth()

    async def ensure(self, roles: Mapping[str, str]) -> None:
        """Adds, changes and removes etcd users, so that beside root there are exactly those in ``roles`` (user
        name, usually a node ID -> ``manager`` or ``worker``). etcd's users are listed only at first, so later
        changes by others go unnoticed.
        """
        if self._known is None:
            # The roles of existing users are unknown at first; after this only differences cause calls.
            present = await self._admin.users()
            self._known = dict.fromkeys(present - {ROOT}, "")
        for node_id in [n for n in self._known if n not in roles]:
            await self._admin.delete_user(node_id)
            del self._known[node_id]
            log.info("etcd user removed", node=node_id)
        for node_id, role in roles.items():
            if self._known.get(node_id) == role:
                continue
            if node_id not in self._known:
                await self._admin.add_user(node_id)
            await self._admin.set_roles(node_id, roles_of(role))
            self._known[node_id] = role

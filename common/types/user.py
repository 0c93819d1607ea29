"""People and programs that may use the API over TCP, each with a certificate of its own."""

from datetime import datetime
from typing import Annotated

from pyswarm.common.types.base import EPOCH, Object, Since

#: From the least rights to the most. Operators change services, networks, secrets and configs; admins everything.
ROLES = ("viewer", "operator", "admin")
#: Permissions that a leader of release 0.2 refuses, so that it could not update or renew a user who has one.
_PERMISSIONS_OF_FORMAT_3 = frozenset({"exec", "host-port", "oom-score-adj", "ulimit"})
MAX_USERS = 1000


def _has_new_permissions(allowed: tuple[str, ...]) -> bool:
    return not _PERMISSIONS_OF_FORMAT_3.isdisjoint(allowed)


class User(Object, frozen=True):
    """``stacks`` limit what a user sees and changes; without any it is everything. ``allowed`` are the permissions
    (``manager.access.policy``) that an operator's services may need. ``certificate`` is the fingerprint of the
    only valid one."""

    name: str
    role: str = ROLES[0]
    stacks: tuple[str, ...] = ()
    allowed: Annotated[tuple[str, ...], Since(3, when=_has_new_permissions)] = ()
    certificate: str = ""
    created_at: datetime = EPOCH
    expires_at: datetime = EPOCH
    #: With ``stacks``: the sum of the sizes up to which the user may create and grow their volumes.
    volume_allowance_bytes: Annotated[int, Since(3)] = 10 * 1024**3
    #: With ``stacks``: the names that the user's services may have; ``*.NAME`` stands for all below NAME.
    domains: Annotated[tuple[str, ...], Since(3)] = ()


class UserCertificate(Object, frozen=True):
    """A new certificate, if one was asked for, and that of the authority, both PEM. ``user`` is its owner, or None
    for that of a server."""

    user: User | None = None
    certificate: bytes = b""
    ca: bytes = b""


class Access(Object, frozen=True):
    """The users, and the authority that signs their certificates and those that managers show them. It is not the
    nodes' authority, so that no user can pose as a node."""

    users: tuple[User, ...] = ()
    ca_cert: bytes = b""
    ca_key: bytes = b""
    #: Stacks that have lost their last limited operator, whose services, secrets and volumes may remain.
    formerly_limited: Annotated[tuple[str, ...], Since(3)] = ()

    @property
    def isolated_stacks(self) -> frozenset[str]:
        """The stacks that have or had a limited operator. Other stacks share names as they do in Docker."""
        current = (stack for user in self.users if user.role == "operator" for stack in user.stacks)
        return frozenset((*current, *self.formerly_limited))

    def __repr__(self) -> str:
        return f"Access(users={len(self.users)})"

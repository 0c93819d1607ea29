"""People and programs that may use the API over TCP, each with a certificate of its own."""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object

#: From the least rights to the most. Operators change, for example, services, networks, secrets and configs.
#: Admins change everything.
ROLES = ("viewer", "operator", "admin")
MAX_USERS = 1000


class User(Object, frozen=True):
    """A person or program that may use the API over TCP, with a role and optional limits."""

    name: str
    role: str = ROLES[0]
    #: The stacks that the user sees and changes; empty means everything.
    stacks: tuple[str, ...] = ()
    #: The permissions (``manager.access.policy``) that an operator's services may use.
    allowed: tuple[str, ...] = ()
    #: The fingerprint of the user's only valid certificate.
    certificate: str = ""
    created_at: datetime = EPOCH
    expires_at: datetime = EPOCH
    #: For a user with ``stacks``: how much disk space the fixed-size volumes of these stacks may reserve in all
    #: when the user creates or grows volumes. A volume with a standby copy counts twice.
    volume_allowance_bytes: int = 10 * 1024**3
    #: For a user with ``stacks``: the domain names that the user's services may have; ``*.NAME`` stands for all
    #: below NAME.
    domains: tuple[str, ...] = ()
    #: For a user with ``stacks``: the names of the secrets and configs from outside these stacks that the user may
    #: give to services.
    secrets: tuple[str, ...] = ()
    configs: tuple[str, ...] = ()


class UserCertificate(Object, frozen=True):
    """The reply with a newly issued certificate for the API over TCP, and the certificate of its authority, both
    in PEM.
    """

    #: The certificate's owner; None for the certificate of a server.
    user: User | None = None
    #: Empty if no certificate was asked for.
    certificate: bytes = b""
    ca: bytes = b""


class Access(Object, frozen=True):
    """The users of the API over TCP, and the authority that signs their certificates and the server certificates
    that managers show them.

    This is not the nodes' authority, so that no user can pose as a node.
    """

    users: tuple[User, ...] = ()
    ca_cert: bytes = b""
    ca_key: bytes = b""
    #: Stacks that have lost their last limited operator, whose services, secrets and volumes may remain.
    formerly_limited: tuple[str, ...] = ()

    @property
    def confined_stacks(self) -> frozenset[str]:
        """The names of the stacks that have a user with the role operator who is limited to certain stacks, or are
        recorded as having had one. The managers guard against name clashes with these stacks, for example of
        volumes. Other stacks share names as they do in Docker.
        """
        current = (stack for user in self.users if user.role == "operator" for stack in user.stacks)
        return frozenset((*current, *self.formerly_limited))

    def __repr__(self) -> str:
        return f"Access(users={len(self.users)})"

"""Creates, changes and removes users."""

from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from typing import TypeVar

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace

from pyswarm.common.errors import AlreadyExists, FailedPrecondition, NotFound, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.security.user_rules import check_user, parse_patterns
from pyswarm.common.types import Access, Cluster, User, UserCertificate, timestamp
from pyswarm.common.types.user import MAX_USERS
from pyswarm.manager.access.users.authority import certify, create_authority
from pyswarm.manager.consensus.state import Store, Transaction, View

T = TypeVar("T")

USER_LIFE = timedelta(days=365)
#: How long a certificate of the API's server is valid. Managers ask for a new certificate long before that.
SERVER_LIFE = timedelta(days=7)


class UserActions:
    """Manages the swarm's users and the CA that signs their certificates. Both are stored in the cluster object,
    which has the swarm's settings.

    Changes run on the leader only. Any manager can list users and issue a certificate for a server of the API.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    def list(self) -> Sequence[User]:
        """Returns all users, sorted by name."""
        return sorted(present_cluster(self._store.view).access.users, key=lambda user: user.name)

    async def create(self, wanted: User, csr_pem: bytes) -> UserCertificate:
        """Stores a new user, and returns a certificate for the key in the signing request ``csr_pem``. The users'
        CA is created with the first user.
        """
        check_user(wanted)
        wanted = replace(wanted, domains=parse_patterns(wanted.domains))

        def build(cluster: Cluster) -> tuple[Access, UserCertificate]:
            access = cluster.access
            if any(user.name == wanted.name for user in access.users):
                raise AlreadyExists(f"user {wanted.name} already exists")
            if len(access.users) >= MAX_USERS:
                raise FailedPrecondition(f"there are {MAX_USERS} users already, and no more are possible")
            if not access.ca_cert:
                ca_cert, ca_key = create_authority(cluster.id, self._now())
                access = replace(access, ca_cert=ca_cert, ca_key=ca_key)
            new, certificate = self._certify_user(
                cluster.id, access, replace(wanted, created_at=self._now()), csr_pem
            )
            made = UserCertificate(user=new, certificate=certificate, ca=access.ca_cert)
            return replace(access, users=(*access.users, new)), made

        return await self._change(build, "user create")

    async def update(self, wanted: User, csr_pem: bytes = b"") -> UserCertificate:
        """Changes a user's rights. With a signing request ``csr_pem``, the user also gets a new certificate, and
        the former certificate is revoked.
        """
        check_user(wanted)

        def build(cluster: Cluster) -> tuple[Access, UserCertificate]:
            access = cluster.access
            former = _find(access, wanted.name)
            changed = replace(
                former,
                role=wanted.role,
                stacks=wanted.stacks,
                allowed=wanted.allowed,
                domains=parse_patterns(wanted.domains),
                secrets=wanted.secrets,
                configs=wanted.configs,
                volume_allowance_bytes=wanted.volume_allowance_bytes,
            )
            certificate = b""
            if csr_pem:
                changed, certificate = self._certify_user(cluster.id, access, changed, csr_pem)
            users = tuple(changed if user is former else user for user in access.users)
            made = UserCertificate(user=changed, certificate=certificate, ca=access.ca_cert)
            return replace(access, users=users), made

        return await self._change(build, "user update")

    async def remove(self, name: str) -> None:
        """Removes a user, whose certificate is refused from then on."""

        def build(cluster: Cluster) -> tuple[Access, None]:
            access = cluster.access
            gone = _find(access, name)
            return replace(access, users=tuple(user for user in access.users if user is not gone)), None

        await self._change(build, "user remove")

    async def rotate_ca(self) -> None:
        """Replaces the users' CA and revokes every user's certificate. The users keep their rights.

        Raises FailedPrecondition if the caller uses such a certificate, or if the CA does not exist yet.
        """
        origin = ORIGIN.get()
        if origin is not None and origin.certificate:
            raise FailedPrecondition(
                "rotating the users' CA would revoke your own certificate too: run this on a manager's host"
            )

        def build(cluster: Cluster) -> tuple[Access, None]:
            _require_ca(cluster.access)
            ca_cert, ca_key = create_authority(cluster.id, self._now())
            users = tuple(replace(user, certificate="", expires_at=self._now()) for user in cluster.access.users)
            return replace(cluster.access, users=users, ca_cert=ca_cert, ca_key=ca_key), None

        await self._change(build, "user CA rotation")

    def certify_server(self, csr_pem: bytes, served_at: Sequence[str]) -> UserCertificate:
        """Issues the certificate with which a manager serves the API to users at the names and addresses
        ``served_at``. If the signing request ``csr_pem`` is empty, returns only the CA's certificate.
        """
        cluster = present_cluster(self._store.view)
        _require_ca(cluster.access)
        if not csr_pem:
            return UserCertificate(ca=cluster.access.ca_cert)
        certificate = certify(
            (cluster.access.ca_cert, cluster.access.ca_key),
            csr_pem,
            "pyswarm API",
            cluster.id,
            now=self._now(),
            life=SERVER_LIFE,
            served_at=served_at,
        )
        return UserCertificate(certificate=certificate.public_bytes(Encoding.PEM), ca=cluster.access.ca_cert)

    def _certify_user(self, cluster_id: str, access: Access, user: User, csr_pem: bytes) -> tuple[User, bytes]:
        """Issues a certificate for a user. Returns the user with that certificate's fingerprint and expiry, and
        the certificate in PEM.
        """
        ca = (access.ca_cert, access.ca_key)
        certificate = certify(ca, csr_pem, user.name, cluster_id, now=self._now(), life=USER_LIFE)
        fingerprint = certificate.fingerprint(hashes.SHA256()).hex()
        certified = replace(user, certificate=fingerprint, expires_at=certificate.not_valid_after_utc)
        return certified, certificate.public_bytes(Encoding.PEM)

    async def _change(self, build: Callable[[Cluster], tuple[Access, T]], reason: str) -> T:
        """Changes the swarm's users and their CA in one transaction. ``build`` gets the cluster object, and
        returns the ``Access`` to store and a result, which this method returns.

        A stack that loses the last operator who was limited to it is recorded. The stack then stays confined:
        other stacks do not share its volumes and secrets merely by using the same names.
        """

        def change(tx: Transaction) -> T:
            cluster = present_cluster(tx.view)
            access, result = build(cluster)
            if no_longer_limited := cluster.access.confined_stacks - access.confined_stacks:
                access = replace(access, formerly_limited=(*access.formerly_limited, *sorted(no_longer_limited)))
            tx.update(replace(cluster, access=access))
            return result

        return await self._store.update(change, reason=reason)

    def _now(self) -> datetime:
        return timestamp(self._clock.now())


def _require_ca(access: Access) -> None:
    if not access.ca_cert:
        raise FailedPrecondition("the swarm has no users: create the first with 'pyswarm user create'")


def _find(access: Access, name: str) -> User:
    found = next((user for user in access.users if user.name == name), None)
    if found is None:
        raise NotFound(f"user {name} not found")
    return found


def present_cluster(view: View) -> Cluster:
    """Returns the cluster object, which has the swarm's settings and users. Raises Unavailable on a manager that
    has not read its Raft log yet.
    """
    if view.cluster is None:
        raise Unavailable("this manager is still starting; try again in a moment")
    return view.cluster

"""Lets a manager issue its own certificate when the present certificate is invalid and no other manager may be
able to help. The manager process must not run meanwhile, as the swarm's CA is read from the manager's Raft log.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from msgspec.structs import replace

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.roots import roots_in
from pyswarm.common.security.tls import TLSIdentity, begins_s, expires_s
from pyswarm.daemon.children import Child
from pyswarm.daemon.state import Folders, Membership
from pyswarm.manager.consensus.raft.unlocking import UnlockKeys

log = get_logger("node")

CHECK_S, RETRY_S = 15.0, 300.0


def _is_from_the_future(identity: TLSIdentity, now_s: float) -> bool:
    """Returns whether the node's certificate is not valid yet although its root certificate is. A newly issued
    certificate would then be valid.
    """
    return roots_in(identity.ca_pem)[0].not_valid_before_utc.timestamp() <= now_s < begins_s(identity.cert_pem)


def is_safe_to_replace(identity: TLSIdentity, now_s: float) -> bool:
    """Returns whether the node's certificate is not valid yet although its root certificate is, and becomes valid
    within one certificate lifetime.

    Such a certificate was probably issued while the clock was ahead. If the gap is larger, the clock may be behind
    instead, and a replacement would have expired once the clock is corrected.
    """
    begin_s, end_s = begins_s(identity.cert_pem), expires_s(identity.cert_pem)
    return _is_from_the_future(identity, now_s) and begin_s - now_s <= end_s - begin_s


async def replace_invalid(folders: Folders, membership: Membership, unlock_keys: UnlockKeys, clock: Clock) -> None:
    """Issues and stores a new certificate for this manager if the present certificate has expired, as after the
    whole swarm was off for a long time, or is not valid yet although its root certificate is.

    Call it only on an operator's request, as for ``--force-new-cluster``.
    """
    present, now_s = TLSIdentity.load(folders.certs), clock.now()
    if expires_s(present.cert_pem) > now_s and not _is_from_the_future(present, now_s):
        return
    identity = await _issue(folders, membership, unlock_keys, clock)
    identity.save(folders.certs)
    log.warning("this manager's certificate was not valid; it issued itself a new one")


class FutureCertificate:
    """Replaces a manager's certificate that is not valid yet because it was issued while the clock was ahead."""

    def __init__(
        self, folders: Folders, membership: Callable[[], Membership | None], unlock_keys: UnlockKeys, clock: Clock
    ) -> None:
        self._folders = folders
        self._membership = membership
        self._unlock_keys = unlock_keys
        self._clock = clock

    async def replace_before_start(self) -> None:
        """Replaces this manager's certificate on disk if it is not valid yet, its root certificate is valid
        already, and the gap is at most one certificate lifetime. Call it before the manager process starts. Does
        nothing on a worker.
        """
        if (membership := self._membership_if_affected()) and (identity := await self._replacement(membership)):
            with suppress(OSError):  # ``watch`` tries again, and says why that fails
                identity.save(self._folders.certs)

    async def watch(self, manager: Child, take: Callable[[TLSIdentity], Awaitable[bool]]) -> None:
        """Periodically checks whether this manager's certificate is not valid yet, as after the clock was set
        back. If so, and if ``is_safe_to_replace`` finds the gap small enough, stops the ``manager`` process,
        issues a new certificate, and starts the process again.

        ``take`` stores and uses the new identity. Runs until it is cancelled.
        """
        while True:
            await self._clock.sleep(CHECK_S)
            if membership := self._membership_if_affected():
                await manager.stop()
                try:
                    identity = await self._replacement(membership)
                    is_replaced = identity is not None and await take(identity)
                except Exception:
                    manager.start()
                    raise
                manager.start()
                if not is_replaced:
                    await self._clock.sleep(RETRY_S)

    def _membership_if_affected(self) -> Membership | None:
        """Returns this node's membership (its ID, role and addresses) if the node is a manager whose certificate
        is not valid yet and can safely be replaced, and otherwise None.
        """
        membership = self._membership()
        if membership is not None and membership.role == "manager":
            with suppress(FailedPrecondition):  # no descriptor may be free at the moment
                if is_safe_to_replace(TLSIdentity.load(self._folders.certs), self._clock.now()):
                    return membership
        return None

    async def _replacement(self, membership: Membership) -> TLSIdentity | None:
        try:
            present = TLSIdentity.load(self._folders.certs)
            # If the clock is behind instead, the new certificate must not expire earlier than the present
            # certificate.
            left_s = expires_s(present.cert_pem) - self._clock.now()
            new = await _issue(self._folders, membership, self._unlock_keys, self._clock, left_s)
        except (OSError, PyswarmError) as exc:
            log.error("this manager's certificate is not valid yet, and cannot be replaced", reason=str(exc))
            return None
        log.warning("this manager's certificate was not valid yet; it issued itself a new one")
        return new


async def _issue(
    folders: Folders, membership: Membership, unlock_keys: UnlockKeys, clock: Clock, at_least_s: float = 0.0
) -> TLSIdentity:
    """Issues a certificate for this manager, with the CA that its Raft log names: the swarm's own or an external
    CA. The requested lifetime is the swarm's usual lifetime, which is extended to ``at_least_s`` but at most
    doubled.
    """
    # These import most of the manager, for which the daemon would pay with memory on every host.
    from pyswarm.daemon.certificates.first import manager_identity
    from pyswarm.daemon.membership.restore import state_of
    from pyswarm.manager.control.swarm_backups import backup_of_folder

    backup = await asyncio.to_thread(backup_of_folder, folders.raft, clock, unlock_keys)
    _, cluster = await asyncio.to_thread(state_of, backup, clock)
    life_ns = cluster.spec.node_cert_expiry_ns
    # Removed nodes are remembered for two lifetimes.
    spec = replace(cluster.spec, node_cert_expiry_ns=min(max(life_ns, round(at_least_s * 1e9)), 2 * life_ns))
    return await manager_identity(replace(cluster, spec=spec), membership.node_id, membership.advertise_addr)

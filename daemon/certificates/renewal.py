"""Renews this node's certificate.

A new certificate is requested:

- at a random moment between 50 % and 80 % of the present certificate's lifetime;
- when the leader names another root certificate as the root that signs;
- when the node's role changes, or a manager's address.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace

import grpc.aio
from cryptography import x509

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.roots import is_issued_by, root_ids, roots_in
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.daemon.state import Folders
from pyswarm.proto.v1 import ca_pb2, ca_pb2_grpc

log = get_logger("renewal")

RETRY_S = 30.0
MOVE_RETRY_S = 2.0
CHECK_S = 3600.0
#: After this fraction of the present certificate's lifetime, a new certificate is accepted even if it is not valid
#: by this host's clock.
_LAST_RESORT = 0.95


def renewal_due_s(certificate_pem: bytes, now_s: float, fraction: float) -> float:
    """Returns the seconds until ``fraction`` of the certificate's life has passed; 0 when it already has."""
    certificate = x509.load_pem_x509_certificate(certificate_pem)
    begin = certificate.not_valid_before_utc.timestamp()
    end = certificate.not_valid_after_utc.timestamp()
    return max(0.0, begin + (end - begin) * fraction - now_s)


def is_improvement(certificate_pem: bytes, present_pem: bytes, now_s: float) -> bool:
    """Returns whether a new certificate should replace the present certificate: it is valid now by this host's
    clock, or the present certificate has nearly expired.

    A certificate that is not valid now probably comes from a manager whose clock is wrong, and would cut this node
    off. But if no manager has offered a better certificate until shortly before the expiry, this host's clock is
    more likely to be wrong.
    """
    certificate = x509.load_pem_x509_certificate(certificate_pem)
    begin, end = certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp()
    return begin <= now_s < end or renewal_due_s(present_pem, now_s, _LAST_RESORT) == 0


def is_issued_by_first_root(certificate_pem: bytes, roots_pem: bytes) -> bool:
    """Returns whether a certificate was issued by the first root in ``roots_pem``, which is the root that signs
    new certificates.
    """
    return is_issued_by(x509.load_pem_x509_certificate(certificate_pem), roots_in(roots_pem)[0])


class CertificateRenewal:
    """Renews this node's certificate whenever that is due: asks a manager, stores the new identity, and calls
    ``on_renewed``.
    """

    def __init__(
        self,
        *,
        folders: Folders,
        managers: Callable[[], Sequence[str]],
        clock: Clock,
        on_renewed: Callable[[TLSIdentity], None],
        is_worker: bool = False,
    ) -> None:
        """Prepares the renewal of the certificate in ``folders``. ``managers`` returns the addresses to ask, and
        ``on_renewed`` is called with each new identity. ``is_worker`` is true if the node's role is worker, and
        false on a manager, even if that manager waits for the unlock key and meanwhile acts as a worker.
        """
        self._folders = folders
        self._managers = managers
        self._clock = clock
        self._on_renewed = on_renewed
        self._is_worker = is_worker
        self._owner = TaskGroupOwner("renewal")
        self._is_moving = False
        self._wanted_addr = ""
        #: The root certificates that the leader named last, and the roots to which this node has switched.
        self._roots = self._followed = b""
        self._is_following = False
        # This lock serializes changes of the certificate files, because each change builds on their content.
        self._changing = asyncio.Lock()
        #: Set when the certificate files were replaced.
        self._taken = asyncio.Event()

    def start(self) -> None:
        self._owner.keep(self._run, "loop")

    async def stop(self) -> None:
        await self._owner.stop()

    def move(self, addr: str) -> None:
        """Starts to get a certificate that is valid for ``addr``, and retries in the background until that
        works.
        """
        self._wanted_addr = addr
        if not self._is_moving:
            self._is_moving = True
            self._owner.keep(self._move, "move")

    async def _move(self) -> None:
        while not await self._succeeds(self._ensure_addr(self._wanted_addr)):
            await self._clock.sleep(MOVE_RETRY_S)
        self._is_moving = False

    async def _ensure_addr(self, addr: str) -> bool:
        """Renews the certificate unless it already names ``addr``. Returns whether the certificate names the
        address now.
        """
        # The agent asks again until the manager has been restarted with the certificate.
        return addr in TLSIdentity.load(self._folders.certs).addrs or await self._renew(addr=addr)

    def follow(self, roots_pem: bytes) -> None:
        """Starts to switch to the root certificates that the leader has named: the node trusts exactly these
        roots, and gets a certificate from the first root. Retries in the background until both are done.
        """
        self._roots = roots_pem
        if roots_pem and roots_pem != self._followed and not self._is_following:
            self._is_following = True
            self._owner.keep(self._follow, "follow")

    async def _follow(self) -> None:
        while (roots := self._roots) != self._followed:
            if await self._succeeds(self._trust(roots)) and await self._succeeds(self._ensure_issuer(roots)):
                self._followed = roots
            else:
                await self._clock.sleep(MOVE_RETRY_S)
        self._is_following = False

    async def _succeeds(self, work: Awaitable[bool]) -> bool:
        """Awaits ``work`` and returns its result. If ``work`` raises FailedPrecondition, logs that error and
        returns False, because reading the certificate may fail only for the moment, when no file descriptor is
        free.
        """
        try:
            return await work
        except FailedPrecondition as exc:
            log.warning("certificate not renewed; trying again", reason=str(exc))
            return False

    async def _trust(self, roots: bytes) -> bool:
        """Replaces the root certificates that this node trusts with ``roots``. Returns whether it trusts exactly
        these now.
        """
        async with self._changing:
            identity = TLSIdentity.load(self._folders.certs)
            if set(root_ids(identity.ca_pem)) == set(root_ids(roots)):
                return True
            log.info("the swarm's root certificates have changed", trusted=len(roots_in(roots)))
            return await self._take(replace(identity, ca_pem=roots))

    async def _ensure_issuer(self, roots: bytes) -> bool:
        """Renews this node's certificate unless the first of the root certificates ``roots`` has issued it.
        Returns whether the node has a certificate of that root now.
        """
        identity = TLSIdentity.load(self._folders.certs)
        return is_issued_by_first_root(identity.cert_pem, roots) or await self._renew(roots=roots)

    async def take(self, identity: TLSIdentity) -> bool:
        """Stores an identity that was obtained without a renewal, such as by recovery, and makes this node use it.
        Returns False if it cannot be written.
        """
        async with self._changing:
            return await self._take(identity)

    async def _take(self, identity: TLSIdentity) -> bool:
        try:
            await asyncio.to_thread(identity.save, self._folders.certs)
        except OSError as exc:
            log.warning("certificate not renewed: it cannot be written", reason=exc.strerror)
            return False
        self._taken.set()
        self._on_renewed(identity)
        return True

    async def _run(self) -> None:
        while True:
            if not await self._succeeds(self._renew_when_due()):
                await self._clock.sleep(RETRY_S)

    async def _renew_when_due(self) -> bool:
        """Waits until the renewal is due, and renews the certificate. Returns True once the certificate was
        renewed, or replaced for another reason. Raises FailedPrecondition if the certificate cannot be read.

        A worker that still has the temporary certificate of a locked manager, after an interrupted demotion,
        renews at once.
        """
        identity = TLSIdentity.load(self._folders.certs)
        if identity.peer.is_locked and self._is_worker:
            # A demotion was interrupted, and left the worker's certificate that a locked manager uses.
            while not await self._renew("worker"):
                await self._clock.sleep(RETRY_S)
            return True
        # Nodes that joined together must not all renew in the same second.
        fraction = random.uniform(0.5, 0.8)  # noqa: S311 - spreads load, keeps no secret
        while True:
            due_s = renewal_due_s(identity.cert_pem, self._clock.now(), fraction)
            if not due_s and await self._renew():
                break
            await wait_at_most(self._taken, self._clock, min(due_s, CHECK_S) if due_s else RETRY_S)
            self._taken.clear()
            if TLSIdentity.load(self._folders.certs).cert_pem != identity.cert_pem:
                # Another certificate has come with a new root, role or address, and may have a shorter lifetime.
                break
        return True

    async def renew(self, role: str = "") -> bool:
        """Renews the certificate at once, and returns whether that worked. If ``role`` is given, only a
        certificate of that role is accepted.

        A wrong clock does not hold up a change of role: a certificate that is not valid by this host's clock is
        accepted if most managers issue such a certificate.
        """
        return await self._renew(role)

    async def _renew(self, role: str = "", addr: str = "", roots: bytes = b"") -> bool:
        """Asks the managers in turn for a new certificate, stores it, and returns whether that worked. Where these
        arguments are given, the certificate must have ``role``, name ``addr``, and be issued by the first of the
        root certificates ``roots``.
        """
        async with self._changing:
            return await self._ask(TLSIdentity.load(self._folders.certs), role, addr, roots)

    async def _ask(self, identity: TLSIdentity, role: str, addr: str, roots: bytes) -> bool:
        key_pem, csr_pem = new_key_and_request()
        managers, clock_mismatches = self._managers(), 0
        for manager in managers:
            try:
                async with identity.channel(manager) as channel:
                    reply = await ca_pb2_grpc.CAStub(channel).Renew(
                        ca_pb2.RenewRequest(csr_pem=csr_pem), timeout=10.0
                    )
            except grpc.aio.AioRpcError as exc:
                log.warning(
                    "certificate not renewed; trying the next manager", manager=manager, reason=exc.details()
                )
                continue
            # Only the leader decides which roots to trust, as this manager may not know the newest root.
            renewed = TLSIdentity(identity.ca_pem, reply.certificate_pem, key_pem)
            if roots and not is_issued_by_first_root(renewed.cert_pem, roots):
                log.info("a manager does not sign with the new root yet", manager=manager)
                continue
            if role and (renewed.role != role or renewed.peer.is_locked):
                log.info("a manager does not know this node's new role yet", manager=manager, role=role)
                continue
            if addr and addr not in renewed.addrs:
                log.info("a manager does not know this node's new address yet", manager=manager, addr=addr)
                continue
            if not is_improvement(renewed.cert_pem, identity.cert_pem, self._clock.now()):
                clock_mismatches += 1
                if not role or 2 * clock_mismatches <= len(managers):
                    log.warning(
                        "certificate rejected: it is not valid according to this host's clock", manager=manager
                    )
                    continue
                log.warning(
                    "this host's clock differs from that of a majority of the managers: correct it",
                    manager=manager,
                )
            if not await self._take(renewed):
                return False
            log.info("certificate renewed", manager=manager)
            return True
        return False

"""Gets a new certificate for a node whose certificate the managers no longer accept.

That happens to a node that was offline while the swarm's root was replaced, or until its certificate expired, and
to one whose certificate was issued while the clocks were ahead. It gets a new certificate by its old key, on the
port where hosts join. ``manager/ca/returning.py`` says when.
"""

import base64
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from pyswarm.common.errors import FailedPrecondition, NodeRemoved, PermissionDenied, PyswarmError, Unavailable
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.join_token import digest_of
from pyswarm.common.security.joining import RETURN_PATH, ReturnReply, ReturnRequest, to_prove
from pyswarm.common.security.roots import issuer_among, key_id, root_ids, roots_in
from pyswarm.common.security.tls import TLSIdentity, begins_s, expires_s
from pyswarm.daemon.certificates.join_port import JoinPort, trusted_roots

log = get_logger("returning")

#: A node without a session first waits, as the managers may be busy with an election.
FIRST_S = 5.0
AGAIN_S = 15.0


def is_accepted(identity: TLSIdentity, roots: Sequence[x509.Certificate], now_s: float) -> bool:
    """Whether managers that trust these roots accept a node's certificate once valid, and the node theirs."""
    certificate = x509.load_pem_x509_certificate(identity.cert_pem)
    if certificate.not_valid_after_utc.timestamp() <= now_s or not issuer_among(certificate, roots):
        return False
    return {key_id(root) for root in roots} <= set(root_ids(identity.ca_pem))


async def returned(identity: TLSIdentity, managers: Sequence[str], now_s: float) -> TLSIdentity | None:
    """Asks the managers for a new certificate. Returns None if they accept the present one.

    One that accepts it does not speak for the others: a manager that was away names the roots of that time, and so
    does the one on this host. Raises their refusal: NodeRemoved, or FailedPrecondition when an operator has to
    decide; or Unavailable. Only managers that have proved who they are can refuse.
    """
    failure: PyswarmError = Unavailable("no manager of the swarm is known")
    accepted = False
    async with JoinPort.session() as session:
        for addr in managers:
            join_port = JoinPort(session, addr)
            try:
                reply = await join_port.root()
                roots = trusted_roots(reply, roots_in(identity.ca_pem))
                is_usable = is_accepted(identity, roots, now_s)
                if is_usable and begins_s(identity.cert_pem) <= now_s:
                    accepted = True
                    continue
                key_pem, csr_pem = new_key_and_request()
                request = _request(identity, csr_pem.decode())
                answer = await join_port.ask(RETURN_PATH, request, ReturnReply, roots, identity.cluster_id)
            except (FailedPrecondition, NodeRemoved):
                raise
            except PyswarmError as exc:
                # Of those who answer, one says more than others who are away.
                failure = failure if isinstance(failure, PermissionDenied) else exc
                continue
            if is_usable and begins_s(answer.certificate_pem.encode()) > now_s:
                accepted = True  # no better: this host's clock is behind, or that manager's ahead
                continue
            return TLSIdentity(answer.roots_pem.encode(), answer.certificate_pem.encode(), key_pem)
    if accepted:
        return None
    raise failure


async def leads_to(identity: TLSIdentity, digest: str, managers: Sequence[str]) -> bool:
    """Whether the root with this digest is one that a node trusts, or a manager proves that it took its place."""
    own = roots_in(identity.ca_pem)
    if digest in map(digest_of, own):
        return True
    async with JoinPort.session() as session:
        for addr in managers:
            with suppress(PyswarmError):
                if digest in map(digest_of, trusted_roots(await JoinPort(session, addr).root(), own)):
                    return True
    return False


def _request(identity: TLSIdentity, csr_pem: str) -> ReturnRequest:
    key = load_pem_private_key(identity.key_pem, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise FailedPrecondition("this node's key is not one of a swarm node")
    proof = key.sign(to_prove(identity.cluster_id, csr_pem), ec.ECDSA(hashes.SHA256()))
    return ReturnRequest(identity.cert_pem.decode(), csr_pem, base64.b64encode(proof).decode())


def _expired(identity: TLSIdentity, now_s: float) -> str:
    """Returns what to do when no manager answers a node whose certificate has expired, as theirs may have too."""
    if expires_s(identity.cert_pem) > now_s:
        return ""
    return (
        "this node's certificate has expired, and no manager with a valid one answers. If all managers were "
        "off for as long, run 'pyswarm swarm init --force-new-cluster' on one of them"
    )


def _stranded(reason: PyswarmError) -> str:
    """Returns what to do on a node that does not trust the managers, or that they do not know."""
    if not isinstance(reason, PermissionDenied):
        return ""
    return (
        f"{reason}. If the swarm was restored from a backup that is older than its root certificate or this node, "
        "run 'pyswarm swarm leave' here, and join again"
    )


class CertificateRecovery:
    """Looks for a way back whenever this node has no session for a while.

    ``take`` stores and uses a new identity. ``on_removed`` is called when the node turns out to be removed.
    """

    def __init__(
        self,
        *,
        load: Callable[[], TLSIdentity],
        managers: Callable[[], Sequence[str]],
        is_connected: Callable[[], bool],
        clock: Clock,
        take: Callable[[TLSIdentity], Awaitable[bool]],
        on_removed: Callable[[str], None],
    ) -> None:
        self._load = load
        self._managers = managers
        self._is_connected = is_connected
        self._clock = clock
        self._take = take
        self._on_removed = on_removed
        #: What an operator has to do; empty: nothing.
        self.refusal = ""

    async def run(self) -> None:
        """Looks until cancelled, or until the node is known to be removed."""
        wait_s = FIRST_S
        while True:
            await self._clock.sleep(wait_s * random.uniform(0.8, 1.2))  # noqa: S311 - spreads load, keeps no secret
            # A session outlasts the correction of a clock, but no other connection can be made.
            if self._is_connected() and begins_s(self._load().cert_pem) <= self._clock.now():
                wait_s, self.refusal = FIRST_S, ""
                continue
            wait_s = AGAIN_S
            try:
                await self.ask(self._managers())
            except NodeRemoved as exc:
                self._on_removed(str(exc))
                return
            except FailedPrecondition as exc:
                if str(exc) != self.refusal:
                    log.error("the managers no longer accept this node", reason=str(exc))
                self.refusal = str(exc)
            except PyswarmError as exc:
                log.debug("cannot check whether the managers accept this node", reason=str(exc))
                self.refusal = _expired(self._load(), self._clock.now()) or _stranded(exc)
            else:
                self.refusal = ""

    async def ask(self, managers: Sequence[str]) -> None:
        """Gets a new certificate from these managers, if they do not accept the present one. Raises as
        ``returned``."""
        identity = await returned(self._load(), managers, self._clock.now())
        if identity is not None and await self._take(identity):
            log.info("recovered this node's certificate; reconnecting to the swarm")

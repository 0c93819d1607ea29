"""Gets a new certificate for a node whose certificate the managers no longer accept.

That happens to a node that was offline while the swarm's root certificate was replaced or until its own
certificate expired, and to a node whose certificate was issued while the clocks were ahead. The node asks on the
managers' HTTPS port for joining, and proves its identity with its old private key. ``manager/ca/returning.py``
decides when the managers agree.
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
from pyswarm.common.security.joining import RETURN_PATH, ReturnReply, ReturnRequest, return_proof_text
from pyswarm.common.security.roots import issuer_among, key_id, root_ids, roots_in
from pyswarm.common.security.tls import TLSIdentity, begins_s, expires_s
from pyswarm.daemon.certificates.join_port import JoinPort, trusted_roots

log = get_logger("returning")

#: How long a node without a session waits before the first attempt, and between further attempts. It waits at
#: first because the managers may be busy with an election.
FIRST_ATTEMPT_S = 5.0
RETRY_S = 15.0


def is_accepted(identity: TLSIdentity, roots: Sequence[x509.Certificate], now_s: float) -> bool:
    """Returns whether a node and managers that trust ``roots`` accept each other's certificates.

    The node's certificate must be unexpired and issued by one of the roots, and the node must trust all of the
    roots. Whether the certificate's validity has begun is not checked.
    """
    certificate = x509.load_pem_x509_certificate(identity.cert_pem)
    if certificate.not_valid_after_utc.timestamp() <= now_s or not issuer_among(certificate, roots):
        return False
    return {key_id(root) for root in roots} <= set(root_ids(identity.ca_pem))


async def recover_identity(identity: TLSIdentity, managers: Sequence[str], now_s: float) -> TLSIdentity | None:
    """Asks the managers in turn for a new certificate, with the old private key as proof, and returns the new key
    and certificate. Returns None if no manager issues one and some manager still accepts the present certificate,
    or offers only a certificate that is not valid yet either.

    A manager that accepts the certificate does not end the search: a manager that was offline, such as the manager
    on this host, names outdated root certificates.

    A verified manager's refusal with NodeRemoved, or with FailedPrecondition when an operator has to decide, is
    raised at once. If no manager could be used, the error of one attempt is raised, preferably a PermissionDenied,
    and otherwise the last, such as Unavailable.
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
                request = _signed_request(identity, csr_pem.decode())
                answer = await join_port.ask(RETURN_PATH, request, ReturnReply, roots, identity.cluster_id)
            except (FailedPrecondition, NodeRemoved):
                raise
            except PyswarmError as exc:
                # A manager's refusal tells the user more than another manager's silence, so it is kept.
                failure = failure if isinstance(failure, PermissionDenied) else exc
                continue
            if is_usable and begins_s(answer.certificate_pem.encode()) > now_s:
                # The new certificate is no better: this host's clock is behind, or that manager's clock is ahead.
                accepted = True
                continue
            return TLSIdentity(answer.roots_pem.encode(), answer.certificate_pem.encode(), key_pem)
    if accepted:
        return None
    raise failure


async def is_root_of_own_swarm(identity: TLSIdentity, digest: str, managers: Sequence[str]) -> bool:
    """Returns whether the root certificate with ``digest`` belongs to this node's swarm: the node trusts that
    root, or one of ``managers`` proves that it has replaced a trusted root.
    """
    own = roots_in(identity.ca_pem)
    if digest in map(digest_of, own):
        return True
    async with JoinPort.session() as session:
        for addr in managers:
            with suppress(PyswarmError):
                if digest in map(digest_of, trusted_roots(await JoinPort(session, addr).root(), own)):
                    return True
    return False


def _signed_request(identity: TLSIdentity, csr_pem: str) -> ReturnRequest:
    """Returns the request for a new certificate, signed with the node's old key."""
    key = load_pem_private_key(identity.key_pem, password=None)
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise FailedPrecondition("this node's key is not one of a swarm node")
    proof = key.sign(return_proof_text(identity.cluster_id, csr_pem), ec.ECDSA(hashes.SHA256()))
    return ReturnRequest(identity.cert_pem.decode(), csr_pem, base64.b64encode(proof).decode())


def _advice_if_expired(identity: TLSIdentity, now_s: float) -> str:
    """Returns advice for the operator if this node's certificate has expired, and otherwise an empty text. It is
    meant for when no manager answers, as the managers' certificates may have expired too.
    """
    if expires_s(identity.cert_pem) > now_s:
        return ""
    return (
        "this node's certificate has expired, and no manager with a valid one answers. If all managers were "
        "off for as long, run 'pyswarm swarm init --force-new-cluster' on one of them"
    )


def _advice_if_denied(reason: PyswarmError) -> str:
    """Returns advice for the operator if ``reason`` is PermissionDenied, and otherwise an empty text. That error
    means, for example, that this node does not trust the managers, or that the managers do not know this node.
    """
    if not isinstance(reason, PermissionDenied):
        return ""
    return (
        f"{reason}. If the swarm was restored from a backup that is older than its root certificate or this node, "
        "run 'pyswarm swarm leave' here, and join again"
    )


class CertificateRecovery:
    """Checks whether this node needs a new certificate while it has no session with the leader, or has a
    certificate that is not valid yet, and asks the managers for one if so.

    ``take`` stores and uses a new identity. ``on_removed`` is called when the managers tell the loop in ``run``
    that the node was removed.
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
        #: What an operator has to do before the managers accept this node again; empty if nothing.
        self.refusal = ""

    async def run(self) -> None:
        """Periodically checks whether this node has no session with the leader or a certificate that is not valid
        yet, and then asks the managers for a new certificate if it needs one. Runs until it is cancelled, or until
        the managers say that the node was removed.
        """
        wait_s = FIRST_ATTEMPT_S
        while True:
            await self._clock.sleep(wait_s * random.uniform(0.8, 1.2))  # noqa: S311 - spreads load, keeps no secret
            # A session outlasts the correction of a clock, but no other connection can be made.
            if self._is_connected() and begins_s(self._load().cert_pem) <= self._clock.now():
                wait_s, self.refusal = FIRST_ATTEMPT_S, ""
                continue
            wait_s = RETRY_S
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
                self.refusal = _advice_if_expired(self._load(), self._clock.now()) or _advice_if_denied(exc)
            else:
                self.refusal = ""

    async def ask(self, managers: Sequence[str]) -> None:
        """Gets a new certificate from these managers and starts to use it, if they do not accept the present
        certificate. Raises a PyswarmError if the managers refuse, such as NodeRemoved, or if none can be reached.
        """
        identity = await recover_identity(self._load(), managers, self._clock.now())
        if identity is not None and await self._take(identity):
            log.info("recovered this node's certificate; reconnecting to the swarm")

"""Explains what is wrong with the HTTPS certificate of a domain name, and what would help. Pure."""

from collections.abc import Sequence
from datetime import datetime, timedelta

from pyswarm.common.command_lines import quoted_command
from pyswarm.common.domains.labels import PROXY_LABEL, may_run_proxy
from pyswarm.common.network.host_addresses import is_public
from pyswarm.common.nodes.public_addrs import known_addrs
from pyswarm.common.text import abridged
from pyswarm.common.types import Node
from pyswarm.common.types.domain_certificate import AcmeFailure, AcmeStep, CertifiedKey, DomainCertificate
from pyswarm.common.types.domain_status import DomainProblem, DomainState
from pyswarm.manager.resources.domains import revocation
from pyswarm.manager.resources.domains.backoff import (
    NO_DIRECTORY,
    NO_ZONE,
    TXT_REFUSED,
    TXT_UNPUBLISHED,
    UNFINISHED_ORDER,
    UNTRUSTED_SERVER,
)
from pyswarm.manager.resources.domains.issuers import LETS_ENCRYPT, AcmeServer

#: How long before its expiry a user's own certificate causes a warning, as the swarm does not renew it. For a
#: short-lived certificate, the time is at most a quarter of its lifetime.
_EXPIRY_NOTICE = timedelta(days=14)
_REPLACE_OWN = "give the secret a new chain and key with 'pyswarm secret update'"
#: The CA's types of error that mean that it did not get the challenge's answer from the name's address.
_NOT_ANSWERED = frozenset({"connection", "tls"})
_WRONG_ANSWER = frozenset({"unauthorized", "incorrectResponse"})
_REFUSAL_HINTS = {
    "rateLimited": "wait; the swarm tries again as soon as the CA allows it",
    "caa": "allow this CA in the name's CAA records",
    "rejectedIdentifier": "use a name that this CA signs, or your own certificate",
    "invalidContact": "give another address with 'pyswarm swarm update --acme-email'",
    "unsupportedContact": "give another address with 'pyswarm swarm update --acme-email'",
    "externalAccountRequired": "use a CA that needs no external account binding",
}


def why_certificate(
    record: DomainCertificate | None, server: AcmeServer | None, nodes: Sequence[Node], now: datetime
) -> DomainProblem | None:
    """Returns what is wrong with a name's certificate, or None if nothing is. ``server`` is the ACME CA that
    should sign it, or None if none should.
    """
    served = record.served if record is not None else None
    if record is not None and record.own_error is not None:
        state = DomainState.WARNING if _is_valid(record.own, now) else DomainState.FAILED
        text = "the secret is not a usable certificate"
        return DomainProblem(state, text, record.own_error.message, _REPLACE_OWN)
    if record is None or served is None:
        return DomainProblem(DomainState.PENDING, "the certificate is being issued")
    if record.own is not None:
        return _why_own(record.own, now)
    if server is not None:
        return _why_acme(record, server, nodes, now)
    return None if _is_valid(served, now) else DomainProblem(DomainState.FAILED, "the certificate has expired")


def why_not_revoked(
    record: DomainCertificate, server: AcmeServer | None, nodes: Sequence[Node], now: datetime
) -> DomainProblem | None:
    """Returns what holds up the revocation that a user has requested for a name. Returns None if no revocation is
    requested, or if it is making progress. ``server`` is the ACME CA that should sign the successor.
    """
    if revocation.awaits_successor(record) and record.served == record.issued:
        text = "the certificate is not revoked, as it has no successor"
        if server is None or record.own_error is not None:
            return DomainProblem(DomainState.WARNING, text, hint=successor_hint(record))
        ordering = _why_acme(record, server, nodes, now)
        if ordering is not None and ordering.state is not DomainState.PENDING:
            detail = f"{ordering.text} ({ordering.detail})"
            return DomainProblem(DomainState.WARNING, text, detail, ordering.hint, ordering.due)
    for entry in revocation.requested(record):
        if (failure := entry.failure) is None:
            continue
        text = "an earlier certificate is not revoked"
        if failure.step is AcmeStep.ACCOUNT:
            text = "the CA still accepts the old key of the ACME account"
            hint = "check that the managers reach the CA, or wait if the CA has refused"
        elif failure.step is AcmeStep.PROXY:
            hint = "run 'pyswarm doctor' on the hosts that serve it"
        elif failure.problem == UNTRUSTED_SERVER:
            hint = "give the managers' systems the root certificate of that CA's server"
        else:
            hint = f"check that the managers reach {entry.certificate.directory}, or wait if the CA has refused"
        return DomainProblem(DomainState.WARNING, text, failure.detail, hint, failure.retry_at)
    return None


def successor_hint(record: DomainCertificate) -> str:
    """Returns how a name gets a new certificate while the swarm orders none for it."""
    if record.own_error is not None:
        return _REPLACE_OWN
    renew = quoted_command("pyswarm domain renew", record.name)
    return f"resume orders with 'pyswarm swarm update --acme-email', or have the swarm's own CA sign with {renew}"


def _is_valid(certificate: CertifiedKey | None, now: datetime) -> bool:
    return certificate is not None and now < certificate.not_after


def _why_own(own: CertifiedKey, now: datetime) -> DomainProblem | None:
    """Returns a problem if a user's own certificate has expired or expires soon, and otherwise None."""
    day = own.not_after.date().isoformat()
    if now >= own.not_after:
        return DomainProblem(DomainState.FAILED, f"the certificate expired on {day}", hint=_REPLACE_OWN)
    if now >= own.not_after - min(_EXPIRY_NOTICE, (own.not_after - own.not_before) / 4):
        return DomainProblem(DomainState.WARNING, f"the certificate expires on {day}", hint=_REPLACE_OWN)
    return None


def _why_acme(
    record: DomainCertificate, server: AcmeServer, nodes: Sequence[Node], now: datetime
) -> DomainProblem | None:
    """Returns the problem of a domain name that should have a certificate from the ACME CA ``server``: its order
    has failed or is pending. Returns None if the name has a valid certificate from that CA, and no renewal has
    failed or is requested.
    """
    issued, failure = record.issued, record.failure
    has_certificate = issued is not None and issued.directory == server.directory and _is_valid(issued, now)
    is_waiting = failure is not None and (not record.is_renewal_requested or now < failure.blocked_until)
    if failure is not None and is_waiting and failure.settings_digest == server.digest:
        text, hint = _cause(failure, record.name, server, nodes)
        due = failure.blocked_until if record.is_renewal_requested else failure.retry_at
        if has_certificate:
            return DomainProblem(DomainState.WARNING, f"renewal failed: {text}", failure.detail, hint, due)
        return DomainProblem(DomainState.FAILED, text, failure.detail, hint, due)
    if has_certificate and not record.is_renewal_requested:
        return None
    return DomainProblem(DomainState.PENDING, f"a certificate is being ordered from {server.directory}")


def _cause(failure: AcmeFailure, name: str, server: AcmeServer, nodes: Sequence[Node]) -> tuple[str, str]:
    """Returns two texts for users about a failed order of a certificate: what went wrong, and what would help."""
    if failure.step is AcmeStep.PROXY:
        return "no proxy answers the challenge, so the CA was not asked", "run 'pyswarm doctor' on the hosts"
    if failure.problem == UNTRUSTED_SERVER:
        return "the TLS certificate of the CA's server is not trusted", _trust_hint(server)
    if failure.problem == NO_DIRECTORY:
        return (
            f"{server.directory} is not an ACME directory",
            "correct it with 'pyswarm swarm update --acme-directory'",
        )
    if failure.problem == UNFINISHED_ORDER:
        return (
            f"the CA has not finished the {failure.step.value} yet",
            "wait; the swarm goes on with the same order",
        )
    if failure.problem == NO_ZONE:
        hint = "add its zone with 'pyswarm domain zone add', or give the service your own certificate"
        return "the CA signs a wildcard only after a DNS challenge", hint
    if failure.problem == TXT_UNPUBLISHED:
        hint = "check that the zone's credentials may change TXT records, and that all its servers follow"
        return "the TXT record of the DNS challenge was not published", hint
    if failure.problem == TXT_REFUSED:
        hint = "check that the domain is delegated to the servers of the zone's provider"
        return "the CA does not find the TXT record of the DNS challenge", hint
    if failure.problem == "dns":
        return "the name does not resolve", _dns_hint(name, nodes)
    if failure.step is AcmeStep.VALIDATION and failure.problem in _NOT_ANSWERED | _WRONG_ANSWER:
        return _unanswered(failure, name, nodes)
    if failure.problem == "serverInternal" or not failure.problem:
        hint = f"check that the managers reach {server.directory}"
        return f"the CA is unreachable or failed, at the {failure.step.value} step", hint
    return f"the CA refused: {failure.problem}", _REFUSAL_HINTS.get(failure.problem, "")


def _trust_hint(server: AcmeServer) -> str:
    if server.directory == LETS_ENCRYPT and not server.roots:
        return "update the package ca-certificates on the managers, and check their clocks"
    return "give its root with 'pyswarm swarm update --acme-ca FILE', and check the host name in --acme-directory"


def _unanswered(failure: AcmeFailure, name: str, nodes: Sequence[Node]) -> tuple[str, str]:
    """Returns the cause and the remedy for an HTTP-01 challenge to which the CA got no answer, or a wrong one, at
    the name's address. That address may lead to the swarm without being a node's, behind NAT or a load balancer.
    """
    address, is_closed = failure.address, failure.problem in _NOT_ANSWERED
    host = next((node for node in nodes if address and address in known_addrs(node)), None)
    if host is not None and not may_run_proxy(host):
        text = f"the name resolves to {host.description.hostname}, which has the label {PROXY_LABEL}=false"
        return text, _dns_hint(name, nodes)
    if host is None and address:
        outcome = "its port 80 is closed" if is_closed else "another server answers there"
        text = f"the name resolves to {address}, which is no known address of a host, and {outcome}"
        return text, f"{_dns_hint(name, nodes)}, or forward port 80 of {address} to them"
    where = f"{host.description.hostname} ({address})" if host is not None else "the name's address"
    if is_closed:
        hint = "open port 80 in all firewalls on the way"
        return f"port 80 of {where} is closed to the CA", hint if host else f"{_dns_hint(name, nodes)}, and {hint}"
    hint = "remove what redirects port 80 away from the proxy" if host else _dns_hint(name, nodes)
    return f"another server answers on port 80 of {where}", hint


def _dns_hint(name: str, nodes: Sequence[Node]) -> str:
    """Returns the advice to point the name's DNS records at the hosts, with their public addresses."""
    known = {address for node in nodes if may_run_proxy(node) for address in known_addrs(node)}
    public = sorted(address for address in known if is_public(address))
    return f"point the A and AAAA records of {name} at the hosts" + (f" ({abridged(public)})" if public else "")

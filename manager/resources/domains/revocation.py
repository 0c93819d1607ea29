"""Decides which certificates of a domain name are revoked at their ACME CA, and when. Pure.

1. A certificate from an ACME CA that was replaced is kept until it expires, because whoever has an earlier backup
   of the swarm has its key.
2. A user's request covers all certificates that the name has had from ACME CAs so far. It also gives up an order
   that is under way, whose key is as old.
3. The certificate in use is revoked only once it has a successor. A requested certificate that is not in use
   never comes into use again.
4. A failed revocation is retried after its backoff (``backoff.py``), until the certificate expires. A new request
   skips the backoff, but not the CA's ``Retry-After``.
"""

from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.types import EPOCH
from pyswarm.common.types.domain_certificate import CertifiedKey, DomainCertificate, RevocableCertificate
from pyswarm.manager.resources.domains.backoff import AcmeError, next_failure

#: How many replaced certificates of a name are kept without a request to revoke them. The swarm's own renewals
#: leave one at a time.
MAX_REPLACED = 10
#: A failure that lies further in the future was stored by a leader whose clock was wrong.
_MAX_SKEW = timedelta(hours=1)


def requested(record: DomainCertificate) -> list[RevocableCertificate]:
    """Returns the certificates that a user wants revoked, and that the CA has not revoked yet."""
    return [entry for entry in record.revocable if entry.is_requested]


def awaits_successor(record: DomainCertificate) -> bool:
    """Returns whether the name's current certificate is to be revoked, and has to be replaced first."""
    return any(entry.certificate == record.issued for entry in requested(record))


def with_current_kept(record: DomainCertificate) -> DomainCertificate:
    """Returns the record with its current certificate among the revocable ones, if an ACME CA has issued that
    certificate. Call it before the certificate is replaced.
    """
    issued = record.issued
    if issued is None or not issued.directory or any(entry.certificate == issued for entry in record.revocable):
        return record
    replaced = [entry for entry in record.revocable if not entry.is_requested]
    replaced.append(RevocableCertificate(certificate=issued))
    return replace(record, revocable=(*requested(record), *replaced[-MAX_REPLACED:]))


def with_request(record: DomainCertificate, now: datetime) -> DomainCertificate:
    """Returns the record after a user has asked to revoke the name's certificates. If none of them is both from an
    ACME CA and unexpired, the result has no requested certificate.
    """
    # Marked first, as the current certificate could otherwise displace the oldest one.
    record = replace(record, revocable=tuple(replace(entry, is_requested=True) for entry in record.revocable))
    entries = []
    for entry in with_current_kept(record).revocable:
        failure = entry.failure
        if failure is not None and failure.blocked_until <= now:
            failure = None
        entries.append(replace(entry, is_requested=True, failure=failure))
    return pruned(replace(record, revocable=tuple(entries), order=None, is_renewal_requested=True), now)


def with_abandoned(record: DomainCertificate, issued: CertifiedKey) -> DomainCertificate:
    """Returns the record with a request to revoke ``issued``, which is the result of an order that was given
    up.
    """
    entry = RevocableCertificate(certificate=issued, is_requested=True)
    return replace(record, revocable=(*without(record, issued).revocable, entry))


def pruned(record: DomainCertificate, now: datetime) -> DomainCertificate:
    """Returns the record without the revocable certificates that have expired. If the current certificate is to be
    revoked and is not in use, the record loses it as its current certificate.
    """
    if awaits_successor(record) and record.served != record.issued:
        record = replace(record, issued=None)
    unexpired = tuple(entry for entry in record.revocable if now < entry.certificate.not_after)
    return replace(record, revocable=unexpired)


def due_times(record: DomainCertificate, now: datetime) -> dict[CertifiedKey, datetime]:
    """Returns the certificates that can be revoked, each with the time of its next attempt. ``EPOCH`` means at
    once.
    """
    times = {}
    for entry in requested(record):
        if entry.certificate == record.issued:
            continue
        failure = entry.failure
        times[entry.certificate] = EPOCH if failure is None or failure.at > now + _MAX_SKEW else failure.retry_at
    return times


def without(record: DomainCertificate, certificate: CertifiedKey) -> DomainCertificate:
    """Returns the record without one of its revocable certificates, as after the CA has revoked it."""
    others = tuple(entry for entry in record.revocable if entry.certificate != certificate)
    return replace(record, revocable=others)


def with_failed_attempt(
    record: DomainCertificate, certificate: CertifiedKey, error: AcmeError, now: datetime
) -> DomainCertificate:
    """Returns the record with a failed attempt to revoke a certificate, and with the time of the retry."""
    entries = []
    for entry in record.revocable:
        if entry.certificate == certificate:
            entries.append(replace(entry, failure=next_failure(entry.failure, record.name, error, now)))
        else:
            entries.append(entry)
    return replace(record, revocable=tuple(entries))

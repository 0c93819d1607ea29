"""Decides what to do for the certificate of each domain name, and when. Pure.

1. A name gets the certificate in a user's secret if a service names one. Otherwise an ACME CA signs it, if one is
   configured and the name can be in the public DNS. Otherwise the swarm's own CA signs it.
2. No name waits: until it has another certificate, it gets one from the swarm's CA.
3. If a new version of a secret is unusable, the last usable certificate stays.
4. A certificate that is not from a secret is renewed after two thirds of the time that it had left on arrival. An
   ACME CA may suggest another time, up to 90 % of the lifetime.
5. The swarm's CA is scheduled to replace a certificate from ACME only when that has expired, because browsers
   usually trust it.
6. A failed ACME order is retried after its backoff (``backoff.py``). A user's request to renew skips the backoff,
   but not the CA's ``Retry-After``. Changed ACME settings end the backoff.
7. An order is given up after a day, or when the CA changes.
8. The stored record of a name that no service has stays until its ACME certificate, its order and its backoff
   after a refusal have ended. So removing a service and creating it again causes no additional order.
9. A certificate that is to be revoked is replaced at once. ``revocation.py`` has the rules of revoking.
"""

import enum
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.domains.labels import names_of
from pyswarm.common.types import EPOCH
from pyswarm.common.types.domain_certificate import CertifiedKey, DomainCertificate
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.domains import revocation
from pyswarm.manager.resources.domains.issuers import AcmeServer, acme_server

#: By default, a certificate is renewed after this share of the time that it had left on arrival.
_RENEWAL_SHARE = 2 / 3
#: A CA may suggest a later renewal, but has to leave some time for retries.
_LATEST_RENEWAL_SHARE = 0.9
RENEWAL_INFO_INTERVAL = timedelta(hours=6)
#: An order that has not completed by then is given up for a new one.
ORDER_LIFETIME = timedelta(days=1)
#: The window in which Let's Encrypt counts a name's failed validations.
_FAILURE_WINDOW = timedelta(hours=1)
#: By how much a stored time may be later than it should be, as when an order seems to be from the future. A still
#: later time is put down to a leader whose clock was wrong.
_MAX_SKEW = timedelta(hours=1)


class WantedCertificate(NamedTuple):
    """The source of a name's certificate: the version ``secret_id`` of a secret, or an ACME ``server``. If neither
    is set, the swarm's own CA signs it.
    """

    secret_id: str = ""
    server: AcmeServer | None = None


class CertificateAction(enum.Enum):
    """An action that can be due for the certificate of a name."""

    DELETE = enum.auto()
    READ_SECRET = enum.auto()
    #: Sign with the swarm's CA. This also covers the time in which a name has no other certificate.
    SIGN = enum.auto()
    ORDER = enum.auto()
    ASK_RENEWAL_INFO = enum.auto()
    REVOKE = enum.auto()


def wanted_certificates(view: View) -> dict[str, WantedCertificate]:
    """Returns for each domain name that a service has where its certificate should come from: a user's secret, an
    ACME CA, or the swarm's own CA. If the services of one name have different secrets, the secret that was last
    created or updated serves the name.
    """
    if view.cluster is None:
        return {}
    settings = view.cluster.spec.pyswarm.https
    wanted: dict[str, WantedCertificate] = {}
    secrets: list[tuple[datetime, str, str]] = []
    for service in view.services.values():
        endpoint = service.endpoint
        versions = view.secrets.versions(endpoint.domain_certificate) if endpoint.domain_certificate else ()
        for name in names_of(endpoint.domains):
            if versions:
                secrets.append((versions[-1].created_at, versions[-1].id, name))
            else:
                wanted[name] = WantedCertificate(server=acme_server(settings, name))
    return wanted | {name: WantedCertificate(secret_id=secret_id) for _, secret_id, name in sorted(secrets)}


def pruned(record: DomainCertificate, wanted: WantedCertificate | None, now: datetime) -> DomainCertificate:
    """Returns the stored record of a domain name's certificate without the parts that no longer apply, such as an
    outdated ACME order, a failure under other ACME settings, or the certificate of a secret that is no longer
    used. ``wanted`` says where the certificate should come from. It is None for a name that no service has, whose
    record is marked as unused.
    """
    # This comes first, so that a name which returns to use does not get a certificate that is to be revoked.
    record = revocation.pruned(record, now)
    if wanted is None:
        return replace(record, is_used=False, own=None, own_error=None, is_renewal_requested=False)
    server, order, failure = wanted.server, record.order, record.failure
    is_recent = order is not None and now - ORDER_LIFETIME <= order.created_at <= now + _MAX_SKEW
    if order and (server is None or order.directory != server.directory or not is_recent):
        order = None
    if failure and (server is None or failure.settings_digest != server.digest or failure.at > now + _MAX_SKEW):
        failure = None
    record = replace(record, is_used=True, order=order, failure=failure)
    if server is None:
        record = replace(record, is_renewal_requested=False)
    return record if wanted.secret_id else replace(record, own=None, own_error=None)


def schedule(
    record: DomainCertificate, wanted: WantedCertificate | None, now: datetime
) -> dict[CertificateAction, datetime]:
    """Returns the actions that a domain name's certificate needs, such as signing or ordering it, each with the
    time at which it is due. ``EPOCH`` means at once. ``wanted`` says where the certificate should come from, and
    is None if no service has the name. The obsolete parts of the stored ``record`` must have been removed by
    ``pruned``.
    """
    due = _issuing_schedule(record, wanted, now)
    if revocations := revocation.due_times(record, now):
        due[CertificateAction.REVOKE] = min(revocations.values())
    return due


def _issuing_schedule(
    record: DomainCertificate, wanted: WantedCertificate | None, now: datetime
) -> dict[CertificateAction, datetime]:
    """Returns the result of ``schedule`` without the revocations."""
    if wanted is None:
        return {CertificateAction.DELETE: _kept_until(record)}
    if wanted.secret_id:
        last_read = record.own_error or record.own
        if last_read is None or last_read.secret_id != wanted.secret_id:
            return {CertificateAction.READ_SECRET: EPOCH}
        if record.own is not None:
            return {}
    due = {CertificateAction.SIGN: _signing_time(record, now)}
    if wanted.server is not None and record.issued is not None:
        is_current = record.issued.directory == wanted.server.directory and not revocation.awaits_successor(record)
        if record.failure is not None:
            failure = record.failure
            due[CertificateAction.ORDER] = (
                failure.blocked_until if record.is_renewal_requested else failure.retry_at
            )
        elif record.order is not None or record.is_renewal_requested or not is_current:
            due[CertificateAction.ORDER] = EPOCH
        else:
            # Times beyond these limits were set by a clock that was ahead.
            is_info_due = record.renewal_info_at > now + RENEWAL_INFO_INTERVAL + _MAX_SKEW
            is_too_late = record.renew_at >= record.issued.not_after
            due[CertificateAction.ORDER] = _latest_renewal(record.issued) if is_too_late else record.renew_at
            due[CertificateAction.ASK_RENEWAL_INFO] = EPOCH if is_info_due else record.renewal_info_at
    return due


def _signing_time(record: DomainCertificate, now: datetime) -> datetime:
    """Returns when the swarm's own CA has to sign a new certificate for the name. ``EPOCH`` means at once."""
    issued = record.issued
    if issued is None:
        return EPOCH
    if issued.directory:
        # Browsers trust an ACME certificate, so it stays until it expires, even if the consent to ACME was
        # withdrawn.
        return issued.not_after
    # A certificate that is not valid yet was signed by a leader whose clock was wrong.
    return EPOCH if now < issued.not_before else record.renew_at


def _kept_until(record: DomainCertificate) -> datetime:
    """Returns until when the certificate record of a domain name that no service has is kept: until its ACME
    certificates have expired, its ACME order has lapsed, and an hour has passed since the end of any backoff that
    a refusal or a ``Retry-After`` of the CA has caused. Removing a service and creating it again must neither
    order a certificate nor end a backoff.
    """
    times = [EPOCH, *(entry.certificate.not_after for entry in record.revocable)]
    if record.issued is not None and record.issued.directory:
        times.append(record.issued.not_after)
    if record.order is not None:
        times.append(record.order.created_at + ORDER_LIFETIME)
    if record.failure is not None and (record.failure.refusals or record.failure.blocked_until > EPOCH):
        times.append(record.failure.retry_at + _FAILURE_WINDOW)
    return max(times)


def with_issued(record: DomainCertificate, issued: CertifiedKey, now: datetime) -> DomainCertificate:
    """Returns the stored record of a domain name's certificate, updated with a newly issued certificate and the
    time of its renewal. A certificate from ACME also clears the pending ACME order and the last failure, while one
    from the swarm's own CA leaves them as they are.
    """
    # The time is counted from now. Counted from ``not_before``, a back-dated certificate could be due as soon as
    # it arrives.
    renew_at = now + (issued.not_after - now) * _RENEWAL_SHARE
    record = replace(record, issued=issued, renew_at=renew_at)
    if not issued.directory:
        return record
    info_at = now + RENEWAL_INFO_INTERVAL
    return replace(record, order=None, failure=None, is_renewal_requested=False, renewal_info_at=info_at)


def with_renewal_info(record: DomainCertificate, suggested: datetime | None, now: datetime) -> DomainCertificate:
    """Returns the stored record of a domain name's certificate, updated with the renewal time that the ACME CA has
    suggested, but no later than 90 % of the lifetime, and with the time at which to ask again. If ``suggested`` is
    None, the planned renewal time stays.
    """
    record = replace(record, renewal_info_at=now + RENEWAL_INFO_INTERVAL)
    if suggested is None or record.issued is None:
        return record
    return replace(record, renew_at=min(suggested, _latest_renewal(record.issued)))


def _latest_renewal(issued: CertifiedKey) -> datetime:
    return issued.not_before + (issued.not_after - issued.not_before) * _LATEST_RENEWAL_SHARE

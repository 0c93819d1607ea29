"""Decides when a failed attempt to get or to revoke a certificate at an ACME CA is retried. Pure.

1. After a refusal by the CA, the delay begins at a minute and triples, up to 6 hours. Let's Encrypt allows five
   failed validations of a name in an hour, and pauses a name that fails for months on end.
2. If the leader's own test of the hosts' proxies has failed, so that the CA was not asked, the delay
   begins at 5 s and doubles, up to a minute.
3. After any other failure, the delay begins at 5 s and doubles, up to 30 minutes.
4. A longer ``Retry-After`` of the CA is obeyed, up to a week.
5. Jitter adds up to a fifth of the delay, so that names that have failed together spread out.
"""

import zlib
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.errors import PyswarmError
from pyswarm.common.text import one_line
from pyswarm.common.types import EPOCH
from pyswarm.common.types.domain_certificate import AcmeFailure, AcmeStep, DomainCertificate
from pyswarm.manager.resources.domains.issuers import AcmeServer

#: Types of error that the leader finds itself, beside those that a CA reports.
UNTRUSTED_SERVER, NO_DIRECTORY, UNFINISHED_ORDER = "untrusted server", "no directory", "unfinished order"
#: The leader's types of error for DNS-01. The last replaces the type that the CA gives a failed validation, other
#: than ``caa``, because the CA's types are the same as for HTTP-01.
NO_ZONE, TXT_UNPUBLISHED, TXT_REFUSED = "no zone", "unpublished TXT record", "refused TXT record"

_MAX_DETAIL_CHARS = 500
_MAX_WORD_CHARS = 64
#: The longest window of Let's Encrypt's rate limits.
_MAX_RETRY_AFTER_S = 7 * 24 * 3600
#: Delays grow by up to this share, depending on the name, so that names that failed together spread out.
_JITTER_SHARE = 0.2


class _Backoff(NamedTuple):
    first_s: float
    factor: float
    longest_s: float

    def delay_s(self, count: int) -> float:
        return min(self.first_s * self.factor ** min(count - 1, 20), self.longest_s)


_AFTER_REFUSAL = _Backoff(60, 3, 6 * 3600)
_AFTER_OUTAGE = _Backoff(5, 2, 30 * 60)
#: The backoff when no proxy has answered. It is short, because the CA was not contacted.
_WITHOUT_PROXY = _Backoff(5, 2, 60)


class AcmeError(PyswarmError):
    """The failure of an attempt to get or to revoke a certificate.

    ``is_refusal`` means that the CA has said no or has sent an unusable certificate, which may count against its
    rate limits and is unlikely to change soon. ``ends_order`` means that the next attempt needs a new order.
    """

    def __init__(
        self,
        step: AcmeStep,
        detail: str,
        *,
        problem: str = "",
        address: str = "",
        retry_after_s: float = 0,
        is_refusal: bool = False,
        ends_order: bool = False,
    ) -> None:
        self.detail = one_line(detail, _MAX_DETAIL_CHARS)
        super().__init__(self.detail)
        self.step = step
        self.problem = one_line(problem, _MAX_WORD_CHARS)
        self.address = one_line(address, _MAX_WORD_CHARS)
        self.retry_after_s = min(retry_after_s, _MAX_RETRY_AFTER_S)
        self.is_refusal = is_refusal
        self.ends_order = ends_order


def with_failure(
    record: DomainCertificate, error: AcmeError, server: AcmeServer, now: datetime
) -> DomainCertificate:
    """Returns the stored record of a domain name's certificate, updated with this failed attempt to get one from
    the ACME CA ``server``, and with the time of the retry. The pending ACME order is dropped if the error has
    ended it.
    """
    failure = replace(next_failure(record.failure, record.name, error, now), settings_digest=server.digest)
    order = None if error.ends_order else record.order
    return replace(record, failure=failure, order=order, is_renewal_requested=False)


def next_failure(last: AcmeFailure | None, name: str, error: AcmeError, now: datetime) -> AcmeFailure:
    """Returns what is stored about a failed attempt for the domain ``name``, with the time of the retry. ``last``
    is the failure of the attempt before, if that has failed too.
    """
    last = last or AcmeFailure()
    got_past_proxy = last.step is AcmeStep.PROXY and error.step is not AcmeStep.PROXY
    attempts = 1 if got_past_proxy else last.attempts + 1
    refusals = last.refusals + error.is_refusal
    if error.is_refusal:
        delay_s = _AFTER_REFUSAL.delay_s(refusals)
    else:
        delay_s = (_WITHOUT_PROXY if error.step is AcmeStep.PROXY else _AFTER_OUTAGE).delay_s(attempts)
    jitter_s = delay_s * _JITTER_SHARE * zlib.crc32(name.encode()) / 2**32
    return AcmeFailure(
        step=error.step,
        problem=error.problem,
        detail=error.detail,
        address=error.address,
        at=now,
        retry_at=now + timedelta(seconds=max(delay_s, error.retry_after_s) + jitter_s),
        blocked_until=now + timedelta(seconds=error.retry_after_s) if error.retry_after_s > 0 else EPOCH,
        attempts=attempts,
        refusals=refusals,
    )

"""Who signs a name, and when the CA is asked again."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.encodings import is_encoded_as

from pyswarm.common.types import Cluster, HttpsSettings
from pyswarm.common.types.domain_certificate import (
    AcmeFailure,
    AcmeOrder,
    AcmeStep,
    CertifiedKey,
    DomainCertificate,
    HttpsKeys,
    SecretError,
)
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.resources.domains import plan
from pyswarm.manager.resources.domains.backoff import AcmeError, with_failure
from pyswarm.manager.resources.domains.issuers import LETS_ENCRYPT, AcmeServer, acme_server
from pyswarm.manager.resources.domains.plan import CertificateAction, WantedCertificate

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "domain_certificate_v3.hex"
NOW, HOUR, DAY = datetime(2026, 1, 1, tzinfo=UTC), timedelta(hours=1), timedelta(days=1)
NAME = "shop.example.org"
SERVER = AcmeServer("https://127.0.0.1/dir", "admin@example.org")
ISSUED = CertifiedKey(not_before=NOW, not_after=NOW + 90 * DAY, directory=SERVER.directory)
RECORD = plan.with_issued(DomainCertificate(id=NAME, name=NAME), ISSUED, NOW)
REFUSAL = AcmeError(AcmeStep.VALIDATION, "no such name", is_refusal=True)
OUTAGE = AcmeError(AcmeStep.DIRECTORY, "connection refused")
NO_PROXY = AcmeError(AcmeStep.PROXY, "no proxy")


def attempts(errors: list[AcmeError]) -> list[datetime]:
    """When each attempt is made if they end in these errors, and when the one after the last is."""
    record, times = RECORD, [NOW]
    for error in errors:
        record = with_failure(record, error, SERVER, times[-1])
        times.append(plan.schedule(record, WantedCertificate(server=SERVER), times[-1])[CertificateAction.ORDER])
    return times


def test_only_an_email_is_consent_and_lets_encrypt_is_verified_with_the_systems_roots() -> None:
    assert acme_server(HttpsSettings(acme_directory=SERVER.directory), NAME) is None
    settings = HttpsSettings(acme_email=SERVER.email, acme_ca="of another CA")
    assert acme_server(settings, NAME) == AcmeServer(LETS_ENCRYPT, SERVER.email)


@pytest.mark.parametrize("name", ["a.test", "a.b.internal", "a.localhost", "localhost", "nas", "a.home.arpa"])
def test_private_names_are_never_ordered(name: str) -> None:
    settings = HttpsSettings(acme_email=SERVER.email)
    assert acme_server(settings, name) is None
    assert acme_server(settings, f"{name}.contest") is not None


@given(st.lists(st.sampled_from([REFUSAL, REFUSAL, OUTAGE, NO_PROXY]), min_size=10, max_size=40))
def test_no_hour_has_more_than_five_refusals(errors: list[AcmeError]) -> None:
    refused = [at for at, error in zip(attempts(errors), errors, strict=False) if error is REFUSAL]
    assert all(sixth - first > HOUR for first, sixth in zip(refused, refused[5:], strict=False))


@pytest.mark.parametrize(("error", "longest"), [(REFUSAL, 6 * HOUR), (OUTAGE, HOUR / 2), (NO_PROXY, HOUR / 60)])
def test_attempts_go_on_however_long_they_fail(error: AcmeError, longest: timedelta) -> None:
    *_, before, last = attempts([error] * 1100)
    assert longest <= last - before <= longest * 1.2


def test_waiting_for_a_proxy_does_not_lengthen_the_backoff_from_the_ca() -> None:
    *_, before, last = attempts([NO_PROXY] * 20 + [OUTAGE])
    assert last - before < timedelta(seconds=10)


@pytest.mark.parametrize(("asked_s", "kept"), [(86_400, DAY), (float("inf"), 7 * DAY)])
def test_retry_after_binds_retries_and_users(asked_s: float, kept: timedelta) -> None:
    record = with_failure(RECORD, AcmeError(AcmeStep.ORDER, "later", retry_after_s=asked_s), SERVER, NOW)
    for is_requested in (False, True):
        due = plan.schedule(
            replace(record, is_renewal_requested=is_requested), WantedCertificate(server=SERVER), NOW
        )
        assert NOW + kept <= due[CertificateAction.ORDER] < NOW + kept + HOUR


@pytest.mark.parametrize(("suggested", "expected"), [(None, 60), (NOW + DAY, 1), (NOW + 400 * DAY, 81)])
def test_the_ca_may_move_the_renewal_but_not_to_the_end(suggested: datetime | None, expected: int) -> None:
    assert plan.with_renewal_info(RECORD, suggested, NOW).renew_at == NOW + expected * DAY


def test_without_consent_or_without_a_service_a_trusted_certificate_stays_until_it_expires() -> None:
    assert plan.schedule(RECORD, WantedCertificate(), NOW) == {CertificateAction.SIGN: ISSUED.not_after}
    assert plan.schedule(RECORD, None, NOW) == {CertificateAction.DELETE: ISSUED.not_after}
    assert plan.pruned(replace(RECORD, is_renewal_requested=True), WantedCertificate(), NOW) == RECORD


def test_an_order_is_given_up_after_a_day_or_with_its_directory() -> None:
    record = replace(RECORD, order=AcmeOrder(directory=SERVER.directory, created_at=NOW))
    assert (
        plan.pruned(record, WantedCertificate(server=SERVER._replace(email="new@example.org")), NOW + DAY)
        == record
    )
    assert plan.pruned(record, WantedCertificate(server=SERVER), NOW + DAY + HOUR) == RECORD
    assert (
        plan.pruned(record, WantedCertificate(server=SERVER._replace(directory="https://127.0.0.2")), NOW)
        == RECORD
    )


def test_an_order_outlives_its_service() -> None:
    record = DomainCertificate(id=NAME, order=AcmeOrder(directory=SERVER.directory, created_at=NOW))
    assert plan.schedule(record, None, NOW) == {CertificateAction.DELETE: NOW + DAY}


def test_an_interim_certificate_does_not_meet_a_request_to_retry() -> None:
    record = replace(with_failure(RECORD, REFUSAL, SERVER, NOW), is_renewal_requested=True)
    assert plan.with_issued(record, replace(ISSUED, directory=""), NOW).is_renewal_requested
    assert not plan.with_issued(record, ISSUED, NOW).is_renewal_requested


def test_a_backoff_from_a_clock_that_was_ahead_is_forgotten() -> None:
    record = with_failure(RECORD, REFUSAL, SERVER, NOW + DAY)
    assert plan.pruned(record, WantedCertificate(server=SERVER), NOW + DAY - HOUR) == record
    assert plan.pruned(record, WantedCertificate(server=SERVER), NOW) == RECORD


def test_a_clock_that_was_ahead_delays_no_renewal_and_keeps_no_order() -> None:
    record, wanted = plan.with_issued(RECORD, ISSUED, NOW + 200 * DAY), WantedCertificate(server=SERVER)
    due = plan.schedule(record, wanted, NOW)
    assert due[CertificateAction.ORDER] < ISSUED.not_after
    assert due[CertificateAction.ASK_RENEWAL_INFO] <= NOW
    order = AcmeOrder(directory=SERVER.directory, created_at=NOW + 200 * DAY)
    assert plan.pruned(replace(RECORD, order=order), wanted, NOW) == RECORD


def test_the_stored_encoding_has_not_changed() -> None:
    record = replace(
        RECORD,
        is_used=False,
        is_renewal_requested=True,
        order=AcmeOrder(directory="d", url="u", key=b"k", created_at=NOW),
        failure=AcmeFailure(AcmeStep.VALIDATION, "dns", "text", "192.0.2.1", NOW, NOW, NOW, 2, 1, "digest"),
        own=CertifiedKey(chain=b"c", key=b"k", issuer="i", secret_id="s"),
        own_error=SecretError(secret_id="s.2", message="m"),
    )
    keys = HttpsKeys(ca_cert=b"c", ca_key=b"k", acme_account_key=b"a", acme_thumbprint="t")
    for obj, golden in zip((record, Cluster(id="c", https_keys=keys)), GOLDEN.read_text().split(), strict=True):
        assert is_encoded_as(entry.encode_object(obj), golden)
        assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(bytes.fromhex(golden))) == obj

"""Which certificates of a name are kept for a revocation, and when each is revoked."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import msgspec
from msgspec.structs import replace
from support.encodings import is_encoded_as

from pyswarm.common.types import EPOCH, Cluster, HttpsSettings
from pyswarm.common.types.domain_certificate import (
    AcmeFailure,
    AcmeStep,
    CertifiedKey,
    DomainCertificate,
    HttpsKeys,
    RevocableCertificate,
)
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.resources.domains import plan, revocation
from pyswarm.manager.resources.domains.backoff import AcmeError
from pyswarm.manager.resources.domains.issuers import LETS_ENCRYPT, AcmeServer, account_server
from pyswarm.manager.resources.domains.plan import CertificateAction, WantedCertificate

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "revocable_certificate_v9.hex"
NOW, DAY = datetime(2026, 1, 1, tzinfo=UTC), timedelta(days=1)
WANTED = WantedCertificate(server=AcmeServer("https://127.0.0.1/dir", "admin@example.org"))


def certificate(number: int) -> CertifiedKey:
    return CertifiedKey(key=bytes([number]), not_after=NOW + 90 * DAY, directory=WANTED.server.directory)


def renewed(record: DomainCertificate, number: int) -> DomainCertificate:
    return plan.with_issued(revocation.with_current_kept(record), certificate(number), NOW)


RECORD = renewed(DomainCertificate(id="a.example.org", name="a.example.org"), 0)
REQUESTED = revocation.with_request(RECORD, NOW)


def test_the_certificate_in_use_is_revoked_only_after_its_successor_has_come() -> None:
    assert CertificateAction.REVOKE not in plan.schedule(REQUESTED, WANTED, NOW)
    assert revocation.due_times(renewed(REQUESTED, 1), NOW) == {certificate(0): EPOCH}


def test_the_successor_is_ordered_when_acme_is_turned_on_again() -> None:
    without_acme = plan.pruned(REQUESTED, WantedCertificate(), NOW)
    assert without_acme.served == certificate(0)
    assert plan.schedule(without_acme, WANTED, NOW)[CertificateAction.ORDER] == EPOCH


def test_a_requested_certificate_that_is_out_of_use_does_not_come_back() -> None:
    for idle in (replace(REQUESTED, is_used=False), replace(REQUESTED, own=CertifiedKey(secret_id="s"))):
        record = plan.pruned(idle, WANTED, NOW)
        assert record.issued is None
        assert revocation.due_times(record, NOW) == {certificate(0): EPOCH}


def test_replaced_certificates_are_limited_and_expire_but_no_request_is_displaced() -> None:
    record = REQUESTED
    for number in range(1, 30):
        record = renewed(record, number)
    assert [kept.certificate.key[0] for kept in record.revocable] == [0, *range(19, 29)]
    assert plan.pruned(record, WANTED, NOW + 90 * DAY).revocable == ()


def test_a_request_covers_all_kept_certificates_when_their_limit_is_reached() -> None:
    record = RECORD
    for number in range(1, revocation.MAX_REPLACED + 1):
        record = renewed(record, number)
    requested = revocation.requested(revocation.with_request(record, NOW))
    assert [kept.certificate.key[0] for kept in requested] == list(range(revocation.MAX_REPLACED + 1))


def test_a_new_request_or_a_corrected_clock_skips_the_backoff_but_not_the_cas_delay() -> None:
    def failed(at: datetime, retry_after_s: float = 0) -> DomainCertificate:
        error = AcmeError(AcmeStep.REVOCATION, "no", is_refusal=True, retry_after_s=retry_after_s)
        return revocation.with_failed_attempt(renewed(REQUESTED, 1), certificate(0), error, at)

    def due_at(record: DomainCertificate) -> datetime:
        return revocation.due_times(record, NOW)[certificate(0)]

    assert due_at(failed(NOW)) >= NOW + timedelta(minutes=1)
    assert due_at(failed(NOW + DAY)) == EPOCH
    assert due_at(revocation.with_request(failed(NOW), NOW)) == EPOCH
    assert due_at(revocation.with_request(failed(NOW, DAY.total_seconds()), NOW)) >= NOW + DAY


def test_the_new_account_key_goes_to_the_configured_ca_but_to_none_without_consent() -> None:
    former = WANTED.server.directory
    assert account_server(HttpsSettings(acme_email="admin@example.org"), former).directory == LETS_ENCRYPT
    assert account_server(HttpsSettings(acme_directory=former), former).directory == former
    assert account_server(HttpsSettings(), former) is None


def test_the_stored_encoding_of_former_account_keys_has_not_changed() -> None:
    cluster = Cluster(id="c", https_keys=HttpsKeys(acme_account_key=b"new", former_account_keys=(b"old",)))
    golden = GOLDEN.with_name("former_account_keys_v9.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(cluster), golden)
    assert entry.decode_object(entry.kind_of(cluster), msgspec.Raw(bytes.fromhex(golden))) == cluster


def test_the_stored_encoding_has_not_changed() -> None:
    failure = AcmeFailure(AcmeStep.REVOCATION, "unauthorized", "text", at=NOW, retry_at=NOW)
    record = replace(RECORD, revocable=(RevocableCertificate(certificate(1), True, failure),))
    golden = GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(record), golden)
    assert entry.decode_object(entry.kind_of(record), msgspec.Raw(bytes.fromhex(golden))) == record

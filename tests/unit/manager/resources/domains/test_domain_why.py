"""What users are told about a missing certificate, and about a task that does not listen on its port."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from pyswarm.common.types import Domain, Node, NodeDescription, NodeSpec, Task
from pyswarm.common.types.domain_certificate import (
    AcmeFailure,
    AcmeStep,
    CertifiedKey,
    DomainCertificate,
    SecretError,
)
from pyswarm.common.types.domain_status import DomainProblem, DomainState, ListeningPort
from pyswarm.manager.resources.domains.backoff import UNTRUSTED_SERVER
from pyswarm.manager.resources.domains.issuers import LETS_ENCRYPT, AcmeServer
from pyswarm.manager.resources.domains.tasks import reachable_ports, why_port
from pyswarm.manager.resources.domains.why import why_certificate

NOW = datetime(2026, 1, 1, tzinfo=UTC)
DAY = timedelta(days=1)
SERVER = AcmeServer("https://ca.test/dir", "admin@example.org")
NODES = (
    Node(id="1", description=NodeDescription(hostname="h1"), underlay_addr="10.0.0.1"),
    Node(
        id="2",
        description=NodeDescription(hostname="h2"),
        underlay_addr="10.0.0.2",
        spec=NodeSpec(labels={"pyswarm.proxy": "false"}),
    ),
)
INTERIM = CertifiedKey(not_before=NOW - 60 * DAY, not_after=NOW + 30 * DAY)
TRUSTED = replace(INTERIM, directory=SERVER.directory)


def why(server: AcmeServer | None = SERVER, **fields: Any) -> DomainProblem | None:
    record = DomainCertificate(id="shop.example.org", name="shop.example.org", **{"issued": INTERIM, **fields})
    return why_certificate(record, server, NODES, NOW)


def state(server: AcmeServer | None = SERVER, **fields: Any) -> str:
    return (problem.state if (problem := why(server, **fields)) else DomainState.READY).value


def failure(step: str = "validation", problem: str = "dns", **fields: Any) -> AcmeFailure:
    known = {"detail": "said the CA", "retry_at": NOW + DAY, "settings_digest": SERVER.digest}
    return AcmeFailure(step=AcmeStep(step), problem=problem, **{**known, **fields})


@pytest.mark.parametrize(
    ("step", "problem", "address", "text", "hint"),
    [
        ("validation", "dns", "", "the name does not resolve", "A and AAAA records of shop.example.org"),
        ("validation", "connection", "10.0.0.1", "port 80 of h1 (10.0.0.1) is closed", "open port 80"),
        ("validation", "connection", "10.0.0.2", "h2, which has the label pyswarm.proxy=false", "AAAA"),
        ("validation", "connection", "2001:db8::1", "2001:db8::1, which is no known address", "forward port 80"),
        ("validation", "connection", "", "port 80 of the name's address is closed", "AAAA"),
        ("validation", "unauthorized", "192.0.2.9", "no known address of a host, and another server", "AAAA"),
        ("validation", "unauthorized", "10.0.0.1", "another server answers on port 80 of h1", "redirects"),
        ("validation", "caa", "10.0.0.1", "the CA refused: caa", "CAA records"),
        ("account", "unauthorized", "", "the CA refused: unauthorized", ""),
        ("order", "rateLimited", "", "the CA refused: rateLimited", "wait"),
        ("directory", "", "", "the CA is unreachable or failed, at the directory step", SERVER.directory),
        ("directory", UNTRUSTED_SERVER, "", "certificate of the CA's server is not trusted", "--acme-ca FILE"),
        ("proxy", "", "", "no proxy answers the challenge", "doctor"),
    ],
)
def test_a_failed_order_has_a_cause_and_a_remedy(
    step: str, problem: str, address: str, text: str, hint: str
) -> None:
    found = why(failure=failure(step, problem, address=address))
    assert found is not None
    assert (found.state, found.detail, found.due) == (DomainState.FAILED, "said the CA", NOW + DAY)
    assert text in found.text
    assert hint in found.hint


def test_lets_encrypts_server_is_verified_with_the_systems_roots_so_those_are_the_remedy() -> None:
    server = SERVER._replace(directory=LETS_ENCRYPT)
    found = why(server, failure=failure("directory", UNTRUSTED_SERVER, settings_digest=server.digest))
    assert found is not None
    assert "ca-certificates" in found.hint


def test_a_name_is_ready_only_with_a_valid_certificate_of_the_intended_issuer() -> None:
    assert state() == "pending"
    assert state(issued=None) == "pending"
    assert state(None) == "ready"
    assert state(issued=TRUSTED) == "ready"
    assert state(issued=replace(TRUSTED, directory="https://earlier.test/dir")) == "pending"
    assert state(None, issued=replace(INTERIM, not_after=NOW)) == "failed"


def test_a_failed_renewal_is_a_warning_until_the_certificate_expires() -> None:
    assert state(issued=TRUSTED, failure=failure()) == "warning"
    assert state(issued=replace(TRUSTED, not_after=NOW), failure=failure()) == "failed"


def test_a_failure_is_not_shown_after_a_request_to_retry_or_with_other_settings() -> None:
    assert state(failure=failure(), is_renewal_requested=True) == "pending"
    assert state(failure=failure(settings_digest="earlier")) == "pending"
    blocked = why(failure=failure("order", "rateLimited", blocked_until=NOW + DAY / 2), is_renewal_requested=True)
    assert blocked is not None
    assert (blocked.state, blocked.due) == (DomainState.FAILED, NOW + DAY / 2)


def test_the_end_of_an_own_certificate_is_announced() -> None:
    ends = [state(own=replace(INTERIM, not_after=NOW + days * DAY)) for days in (15, 13, 0)]
    assert ends == ["ready", "warning", "failed"]
    assert state(own=CertifiedKey(not_before=NOW - DAY, not_after=NOW + 5 * DAY)) == "ready"
    unusable = SecretError(message="has no key")
    assert (state(own=INTERIM, own_error=unusable), state(own_error=unusable)) == ("warning", "failed")


@pytest.mark.parametrize(
    ("listeners", "hint"),
    [
        (
            [ListeningPort(8000, False), ListeningPort(41_234, True)],
            "it listens on 8000: 'pyswarm service update --domain-port",
        ),
        ([ListeningPort(80, True), ListeningPort(9000, False)], "have it listen on 0.0.0.0"),
        ([ListeningPort(41_234, True)], "it listens on no port"),
    ],
)
def test_a_wrong_port_is_explained(listeners: list[ListeningPort], hint: str) -> None:
    assert 80 not in reachable_ports(listeners)
    found = why_port(Task(id="t", service_name="shop", slot=1, domain_port=80), Domain("shop.test"), listeners)
    assert found.hint.startswith(hint)


@pytest.mark.parametrize("address", ["203.0.113.1", "2001:db8::1"])
def test_a_closed_port_at_a_public_address_is_not_blamed_on_dns(address: str) -> None:
    nodes = [replace(NODES[0], spec=NodeSpec(labels={"pyswarm.public-addr": "203.0.113.1, 2001:DB8::1"}))]
    record = DomainCertificate(id="a.example.org", name="a.example.org", issued=INTERIM)
    closed = why_certificate(
        replace(record, failure=failure(problem="connection", address=address)), SERVER, nodes, NOW
    )
    unresolved = why_certificate(replace(record, failure=failure()), SERVER, nodes, NOW)
    assert closed is not None
    assert unresolved is not None
    assert closed.text == f"port 80 of h1 ({address}) is closed to the CA"
    assert closed.hint == "open port 80 in all firewalls on the way"
    assert address in unresolved.hint
    assert "10.0.0.1" not in unresolved.hint

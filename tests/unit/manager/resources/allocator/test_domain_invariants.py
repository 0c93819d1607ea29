"""The store's invariants of domains, and domains in automatic rollbacks and beside older nodes."""

import pytest
from msgspec.structs import replace

from pyswarm.common.causes import UpdateCause, UpdateFacts
from pyswarm.common.types import (
    EPOCH,
    Domain,
    Endpoint,
    Network,
    PortConfig,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
)
from pyswarm.common.types.domain import DomainOptions
from pyswarm.common.types.domain_certificate import CertifiedKey, DomainCertificate
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.invariants import clash_of, problems_of, removal_clash_of
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.resources.allocator.endpoints import allocate_endpoint
from pyswarm.manager.resources.allocator.ingress import INGRESS
from pyswarm.manager.tasks.orchestrator.actions import RollBack
from pyswarm.manager.tasks.orchestrator.rollback import roll_back

SHOP = Endpoint(domains=(Domain("shop.test"),))
HTTP = Endpoint(ports=(PortConfig(target_port=80, published_port=80),))


@pytest.fixture
def view() -> LiveView:
    view = LiveView()
    view.networks.put(Network(id="ing", spec=INGRESS, subnet="10.0.0.0/24", gateway="10.0.0.1", vni=4096))
    return view


def labelled(name: str, domain: str) -> Service:
    return Service(id=name, spec=ServiceSpec(name=name, labels={"pyswarm.domain": domain}))


@pytest.mark.parametrize(
    ("first", "second", "message"),
    [
        (SHOP, SHOP, "domain shop.test is taken by service a"),
        (SHOP, HTTP, "the proxy's port 80 is published by service b"),
        (HTTP, SHOP, "the proxy's port 80 is published by service a"),
        (Endpoint(), replace(SHOP, domain_certificate="tls"), "secret tls is gone"),
    ],
)
def test_of_two_changes_at_the_same_moment_the_second_conflicts(
    view: LiveView, first: Endpoint, second: Endpoint, message: str
) -> None:
    view.services.put(Service(id="a", endpoint=first))
    clash = clash_of(view, Service(id="b", endpoint=second))
    assert clash is not None
    assert (clash.status, clash.message) == ("conflict", message)


def test_a_secret_that_just_became_a_certificate_is_not_removed(view: LiveView) -> None:
    secret = Secret(id="tls", spec=SecretSpec(name="tls"))
    view.secrets.put(secret)
    assert removal_clash_of(view, secret, 6) is None
    view.services.put(Service(id="a", endpoint=replace(SHOP, domain_certificate="tls")))
    assert removal_clash_of(view, secret, 6) is not None


def test_a_secret_that_just_became_passwords_is_not_removed(view: LiveView) -> None:
    secret = Secret(id="logins", spec=SecretSpec(name="logins"))
    view.secrets.put(secret)
    view.services.put(Service(id="a", endpoint=replace(SHOP, domain_options=DomainOptions(auth="logins"))))
    assert removal_clash_of(view, secret, 5) is None, "a journal of release 0.5 is replayed as it was applied"
    assert removal_clash_of(view, secret, 6) is not None
    view.services.remove("a")
    assert removal_clash_of(view, secret, 6) is None


def test_an_automatic_rollback_brings_a_domain_back_unless_it_is_taken(view: LiveView) -> None:
    service = allocate_endpoint(view, labelled("a", "new.test"))
    service = replace(service, previous_spec=labelled("a", "shop.test").spec)
    view.services.put(service)
    action = RollBack(UpdateFacts(UpdateCause.TASK_FAILED, task_id="t1"))
    assert roll_back(Transaction(view, EPOCH), service, action).endpoint.domains == SHOP.domains
    view.services.put(allocate_endpoint(view, labelled("b", "shop.test")))
    stays = roll_back(Transaction(view, EPOCH), service, action)
    assert stays.endpoint == service.endpoint
    assert "domain shop.test is already in use by service b" in stays.update_status.message


def test_the_invariants_of_certificates_are_checked(view: LiveView) -> None:
    view.domain_certificates.put(DomainCertificate(id="a", name="a.test"))
    view.domain_certificates.put(DomainCertificate(id="b.test", name="b.test", is_used=False, own=CertifiedKey()))
    assert set(problems_of(view)) >= {
        "the certificate of a.test has the id a",
        "a.test is in use, but has no certificate to serve",
        "b.test is unused, but keeps the key of a user's certificate",
    }

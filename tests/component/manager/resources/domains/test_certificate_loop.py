"""Certificates that need no other server: from the swarm's own CA, and from users' secrets."""

from collections.abc import AsyncIterator
from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.x509.verification import PolicyBuilder, Store
from msgspec.structs import replace
from support.certificate_swarm import DAY_S, CertificateSwarm, certificate_swarm
from support.own_certificates import own_certificate
from support.state_objects import add, service
from support.store import local_store

from pyswarm.common.security.own_certificate import read_own_certificate
from pyswarm.common.types import Domain, Endpoint, Secret, SecretSpec, timestamp
from pyswarm.common.types.domain_certificate import CertifiedKey, HttpsKeys
from pyswarm.manager.control.replies import encoded
from pyswarm.manager.monitoring.events.changes import event_for_change
from pyswarm.manager.resources.domains import local_ca
from pyswarm.manager.resources.domains.served import served_pem

NAME = "shop.example.org"


@pytest.fixture
async def swarm() -> AsyncIterator[CertificateSwarm]:
    async with certificate_swarm() as made:
        yield made


def verify(swarm: CertificateSwarm, name: str) -> None:
    """Raises unless a client that trusts the swarm's root accepts what is served now."""
    (leaf,) = read_own_certificate(served_pem(swarm.record(name)), [name]).chain
    roots = Store(x509.load_pem_x509_certificates(swarm.store.view.cluster.https_keys.ca_cert))
    policy = PolicyBuilder().store(roots).time(timestamp(swarm.clock.now()))
    policy.build_server_verifier(x509.DNSName(name)).verify(leaf, [])


async def add_version(swarm: CertificateSwarm, number: int, name: str) -> CertifiedKey:
    """Stores a version of the secret ``tls``, with a certificate of another CA for ``name``."""
    now = timestamp(swarm.clock.now())
    root, root_key = local_ca.create_root("other", now)
    own = local_ca.sign(HttpsKeys(ca_cert=root, ca_key=root_key), name, now)
    secret_id, secret_name = ("s", "tls") if number == 1 else (f"s.{number}", f"tls@{number}")
    spec = SecretSpec(name=secret_name, data=own.key + own.chain)
    await add(swarm.store, Secret(id=secret_id, number=number, spec=spec))
    await swarm.clock.settle()
    return own


async def test_a_swarm_without_domains_stores_nothing_and_sets_no_timer(swarm: CertificateSwarm) -> None:
    await swarm.create("plain")
    assert (len(swarm.store.view.domain_certificates), swarm.clock.sleepers) == (0, 0)


async def test_every_name_gets_a_certificate_of_the_swarms_ca_at_once(swarm: CertificateSwarm) -> None:
    names = ["localhost", "xn--bcher-kva.test", f"{'a' * 63}.{'b' * 63}.test", *(f"n{n}.test" for n in range(45))]
    await swarm.create("web", *names)
    await swarm.until(lambda: len(swarm.store.view.domain_certificates) == len(names), "all are signed")
    for name in names:
        verify(swarm, name)
    await swarm.remove("web")
    await swarm.until(lambda: not len(swarm.store.view.domain_certificates), "all are deleted")


async def test_it_is_renewed_after_two_thirds_of_its_time_and_not_by_a_change_of_leader(
    swarm: CertificateSwarm,
) -> None:
    await swarm.create("shop", NAME)
    first = swarm.record(NAME).served
    await swarm.change_leader()
    await swarm.skip_to(first.not_after - timedelta(days=31))
    assert swarm.record(NAME).served == first
    await swarm.clock.advance(2 * DAY_S)
    assert swarm.record(NAME).served.not_after > first.not_after
    verify(swarm, NAME)


async def test_it_is_renewed_if_a_wrong_clock_made_it(swarm: CertificateSwarm) -> None:
    await swarm.create("shop", NAME)
    swarm.clock.set_back(DAY_S)
    await swarm.change_leader()
    assert swarm.record(NAME).served.not_before < timestamp(swarm.clock.now())


async def test_a_users_certificate_follows_its_secret_and_survives_a_bad_version(swarm: CertificateSwarm) -> None:
    first = await add_version(swarm, 1, "*.example.org")
    await swarm.create("shop", NAME, secret_id="s")
    await swarm.create("other", "other.example.org")
    assert served_pem(swarm.record(NAME)) == first.chain + first.key
    verify(swarm, "other.example.org")

    await add_version(swarm, 2, "blog.example.org")
    record = swarm.record(NAME)
    assert served_pem(record) == first.chain + first.key
    assert record.own_error.message == f"secret tls@2 has a certificate for blog.example.org, not for {NAME}"

    third = await add_version(swarm, 3, NAME)
    assert (served_pem(swarm.record(NAME)), swarm.record(NAME).own_error) == (third.chain + third.key, None)


async def test_a_users_certificate_goes_with_the_service_that_names_it(swarm: CertificateSwarm) -> None:
    await add_version(swarm, 1, NAME)
    await swarm.create("shop", NAME, secret_id="s")
    await swarm.stop()
    await swarm.remove("shop")
    await swarm.create("next", NAME)
    await swarm.change_leader()
    verify(swarm, NAME)


@pytest.mark.parametrize("secret_ids", [("s", "later"), ("later", "s")])
async def test_the_secret_that_changed_last_serves_a_shared_name(
    swarm: CertificateSwarm, secret_ids: tuple[str, str]
) -> None:
    await add_version(swarm, 1, NAME)
    await swarm.clock.advance(1)
    await add(swarm.store, Secret(id="later", spec=SecretSpec(name="later", data=own_certificate(NAME))))
    for number, secret_id in enumerate((*secret_ids, "")):
        endpoint = Endpoint(domains=(Domain(NAME, f"/{number}"),), domain_certificate=secret_id)
        await add(swarm.store, replace(service(f"web{number}", f"web{number}"), endpoint=endpoint))
    await swarm.clock.advance(1)
    assert swarm.record(NAME).served.secret_id == "later"
    await add_version(swarm, 2, NAME)
    assert swarm.record(NAME).served.secret_id == "s.2"


async def test_keys_survive_a_snapshot_and_reach_no_client(swarm: CertificateSwarm) -> None:
    await swarm.create("shop", NAME)
    record, cluster = swarm.record(NAME), swarm.store.view.cluster
    restored, _ = local_store(swarm.clock)
    restored.restore(swarm.store.snapshot()(), swarm.store.view.index)
    assert (restored.view.domain_certificates.get(NAME), restored.view.cluster) == (record, cluster)
    assert b"PRIVATE KEY" not in encoded(cluster) + repr((record, cluster.https_keys)).encode()
    assert event_for_change(None, record, 0) is None

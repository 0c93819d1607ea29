"""``domain ls``, ``ca`` and ``renew``, and domains in ``service why`` and in the managers' metrics."""

import json
import re
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from msgspec.structs import replace
from prometheus_client import CollectorRegistry
from support.gateway_fakes import run
from support.user_api import UserApi, serving_users

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import (
    Domain,
    Endpoint,
    HttpsSettings,
    Service,
    ServiceSpec,
    Task,
    TaskState,
    TaskStatus,
)
from pyswarm.common.types.domain_certificate import AcmeFailure, AcmeStep, CertifiedKey, DomainCertificate
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.domains.issuers import AcmeServer
from pyswarm.manager.resources.domains.metrics import DomainMetrics

END = datetime.now(UTC).replace(microsecond=0) + timedelta(days=60, hours=12)
SERVER = AcmeServer("https://127.0.0.1:1/dir", "admin@example.org")


@pytest.fixture
async def api(tmp_path: Path) -> AsyncIterator[UserApi]:
    """No loops run, so the store stays as a test makes it."""
    async with serving_users(tmp_path) as running:
        yield running


async def deploy(api: UserApi, name: str, domain: str, *, is_healthy: bool = True, **record: Any) -> None:
    """Stores a service in the stack of its name, with its task and its certificate."""

    def build(tx: Transaction) -> None:
        labels = {"com.docker.stack.namespace": name, "pyswarm.domain": f"{domain},{domain}/api"}
        endpoint = Endpoint(domains=(Domain(domain), Domain(domain, "/api")))
        tx.create(Service(id=name, spec=ServiceSpec(name=name, labels=labels), endpoint=endpoint))
        issued = CertifiedKey(chain=b"chain", key=b"PRIVATE", issuer="Test CA", not_after=END)
        tx.create(DomainCertificate(id=domain, name=domain, **{"issued": issued, **record}))
        if is_healthy:
            status, node = TaskStatus(state=TaskState.RUNNING), api.cluster.managers[0].seat.node_id
            fields = {"service_id": name, "service_name": name, "node_id": node}
            tx.create(Task(id=f"{name}1", slot=1, status=status, domain_port=8000, **fields))

    await api.cluster.store.update(build)


async def as_user(api: UserApi, certificates: Path, *args: str) -> tuple[int, str, str]:
    host = f"tcp://127.0.0.1:{api.port}"
    return await run("pyswarm", *args, DOCKER_HOST=host, DOCKER_TLS_VERIFY="1", DOCKER_CERT_PATH=str(certificates))


def record_of(api: UserApi, name: str) -> DomainCertificate:
    found = api.cluster.store.view.domain_certificates.get(name)
    assert found is not None
    return found


def consent(tx: Transaction) -> None:
    cluster = tx.view.cluster
    assert cluster is not None
    extras = replace(cluster.spec.pyswarm, https=HttpsSettings(SERVER.email, SERVER.directory))
    tx.update(replace(cluster, spec=replace(cluster.spec, pyswarm=extras)))


async def test_domains_are_listed_with_their_state_and_explained(api: UserApi) -> None:
    await api.cluster.store.update(consent)
    failure = AcmeFailure(AcmeStep.VALIDATION, "dns", "NXDOMAIN\x1b", retry_at=END, settings_digest=SERVER.digest)
    await deploy(api, "shop", "shop.example.org", failure=failure)
    await deploy(api, "blog", "blog.test")
    await deploy(api, "idle", "idle.test", is_healthy=False)

    rows = [re.split(r" {2,}", line.strip()) for line in (await api.pyswarm("domain", "ls"))[1].splitlines()]
    assert [rows[0], *rows[2::2]] == [
        ["NAME", "SERVICE", "PORT", "ISSUER", "EXPIRES", "STATE", "REASON"],
        ["blog.test/api", "blog", "8000", "Test CA", "in 60 days", "ready"],
        ["idle.test/api", "idle", "Test CA", "in 60 days", "unavailable", "no task is healthy: clients get 503"],
        ["shop.example.org/api", "shop", "8000", "Test CA", "in 60 days", "failed", "the name does not resolve"],
    ]
    assert (await api.pyswarm("domain", "ls", "--stale", "-q"))[1].split() == [row[0] for row in rows[1:]]
    why = (await api.pyswarm("service", "why", "shop"))[1].splitlines()
    assert why[1] == "shop.example.org, shop.example.org/api: failed"
    assert why[2].startswith("  the name does not resolve; next try in 14")
    assert why[3:] == [
        "    NXDOMAIN\\u001b",
        "    -> point the A and AAAA records of shop.example.org at the hosts",
    ]

    collectors = CollectorRegistry()
    DomainMetrics(api.cluster.store, SystemClock(), collectors, dict)
    assert [collectors.get_sample_value("pyswarm_domains", {"state": s}) for s in ("failed", "pending")] == [2, 0]
    labels = {"service": "blog", "domain": "blog.test", "issuer": "swarm"}
    expiry = collectors.get_sample_value("pyswarm_service_certificate_expiry_timestamp_seconds", labels)
    assert expiry == END.timestamp()
    served = api.cluster.store.view.domain_certificates.find("blog.test").served
    lifetime_s = collectors.get_sample_value("pyswarm_service_certificate_lifetime_seconds", labels)
    assert lifetime_s == (END - served.not_before).total_seconds()


async def test_a_limited_user_sees_and_renews_only_their_own_domains(api: UserApi) -> None:
    await deploy(api, "shop", "shop.test")
    await deploy(api, "blog", "blog.test")
    ann = await api.new_user("ann", "operator", "--stack", "shop")
    _, out, _ = await as_user(api, ann, "domain", "ls", "--format", "json")
    assert [json.loads(line)["Name"] for line in out.splitlines()] == ["shop.test", "shop.test/api"]
    code, out, err = await as_user(api, ann, "domain", "renew", "blog.test", "none.test", "https://Shop.Test./api")
    assert (code, out) == (1, "https://Shop.Test./api\n")
    assert err.splitlines()[1:] == [
        f"Error response from daemon: domain {n}.test not found" for n in ("blog", "none")
    ]
    assert [record_of(api, name).issued.issuer[:7] for name in ("shop.test", "blog.test")] == [
        "pyswarm",
        "Test CA",
    ]


async def test_a_renewal_warns_if_it_has_to_wait_or_leaves_the_acme_ca(api: UserApi) -> None:
    trusted = CertifiedKey(issuer="Test CA", not_after=END, directory=SERVER.directory)
    limited = AcmeFailure(problem="rateLimited", blocked_until=END, settings_digest=SERVER.digest)
    await deploy(api, "blog", "blog.example.org", issued=trusted)
    await deploy(api, "shop", "shop.example.org", issued=trusted, failure=limited)
    _, _, err = await api.pyswarm("domain", "renew", "blog.example.org")
    assert "had a certificate from Test CA, and now has one from the swarm's own CA" in err

    await api.cluster.store.update(consent)
    _, _, err = await api.pyswarm("domain", "renew", "shop.example.org")
    assert err == f"WARNING: the CA accepts no order for shop.example.org before {END:%F %R} UTC\n"
    record = record_of(api, "shop.example.org")
    assert (record.is_renewal_requested, record.issued) == (True, trusted)


async def test_the_root_is_created_once_but_not_by_a_viewer(api: UserApi) -> None:
    viewer = await api.new_user("vic", "viewer")
    code, _, err = await as_user(api, viewer, "domain", "ca")
    assert (code, "no CA for domains yet" in err) == (1, True)
    _, pem, _ = await api.pyswarm("domain", "ca")
    (root,) = x509.load_pem_x509_certificates(pem.encode())
    assert root.subject == root.issuer
    assert "PRIVATE" not in pem
    assert await as_user(api, viewer, "domain", "ca") == (0, pem, "")

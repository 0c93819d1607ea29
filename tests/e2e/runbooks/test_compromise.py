"""The steps leave nothing valid of what a manager held."""

import sys
from datetime import UTC, datetime

import pytest
from support.created_swarm import CreatedSwarm
from support.env import wait_until
from support.runbook import Runbook
from support.volume_commands import inside, pyswarm, refused

from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.daemon.membership.restore import state_of
from pyswarm.manager.ca import sign_node_certificate

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

DOMAIN = "shop.example.org"
#: Lists the nodes with the certificate in a directory, at a manager's address.
LIST_NODES = """
import asyncio, sys
from pyswarm.common.errors import PyswarmError
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.proto.control.client import ControlClient

async def main():
    client = ControlClient(TLSIdentity.load(sys.argv[1]), sys.argv[2], retry_timeout_s=2)
    try:
        await client.list_nodes()
        print("accepted")
    except PyswarmError:
        print("refused")
    await client.close()

asyncio.run(main())
"""


def answer_to(swarm: CreatedSwarm, identity: TLSIdentity) -> str:
    """Returns whether h1's manager accepts a certificate."""
    # The present root is public, so only the manager's check of the client is tested.
    trusted, certs = pyswarm(swarm, "swarm", "ca").encode() + b"\n", swarm.directory / "certs"
    TLSIdentity(trusted, identity.cert_pem, identity.key_pem).save(certs)
    addr = f"{swarm.lab.ip('h1')}:2377"
    return swarm.lab.sh("h2", sys.executable, "-c", LIST_NODES, str(certs), addr).stdout.strip()


def domain_key(swarm: CreatedSwarm) -> str:
    """Returns the public key with which h1 serves the domain, or nothing while it has none."""
    script = f"openssl s_client -connect 127.0.0.1:443 -servername {DOMAIN} | openssl x509 -noout -pubkey"
    return swarm.lab.sh("h1", "sh", "-c", script, check=False).stdout


def test_nothing_that_a_compromised_manager_held_stays_valid(swarm: CreatedSwarm, page: Runbook) -> None:
    lab, password = swarm.lab, swarm.directory / "password.txt"
    swarm.deploy()
    swarm.write("copied")
    password.write_text("stolen")
    pyswarm(swarm, "secret", "create", "db_password", str(password))
    uses = ("--secret", "db_password", "--domain", DOMAIN, "--domain-port", "80")
    pyswarm(swarm, "service", "create", "-d", "--name", "site", *uses, "busybox:latest", "httpd", "-f")
    old_domain_key = wait_until(lambda: domain_key(swarm), 60, "the domain is served")
    pyswarm(swarm, "user", "create", "ann", "--role", "admin", "-o", str(swarm.directory / "ann"))
    certificate_of_ann = (swarm.directory / "ann/cert.pem").read_text()
    page.run("pyswarm user update")
    assert (swarm.directory / "ann/cert.pem").read_text() != certificate_of_ann
    pyswarm(swarm, "swarm", "backup", str(swarm.directory / "stolen.backup"))
    view, held = state_of(decode_backup((swarm.directory / "stolen.backup").read_bytes(), "backup"), SystemClock())
    own = TLSIdentity.load(lab.datadir / "h3/pyswarm/certs")
    key_pem, csr_pem = new_key_and_request()
    certificate = sign_node_certificate(
        root_cert_pem=held.root_ca_cert,
        root_key_pem=held.root_ca_key,
        csr_pem=csr_pem,
        node_id=view.nodes.find("h2").id,
        role="manager",
        cluster_id=held.id,
        life_s=3600.0,
        now=datetime.now(UTC),
    )
    of_old_ca = TLSIdentity(held.root_ca_cert, certificate, key_pem)
    assert answer_to(swarm, own) == "accepted"
    assert "must be demoted" in refused(swarm, "node", "rm", "--force", "h3")
    swarm.wait_for_standby()

    lab.cut("h3")
    wait_until(lambda: swarm.leader() in ("h1", "h2"), 60, "another manager leads")
    page.run("pyswarm node demote")
    page.run("pyswarm node rm")
    assert answer_to(swarm, own) == "refused"
    assert answer_to(swarm, of_old_ca) == "accepted", "which is why the removal alone is not enough"
    pyswarm(swarm, "volume", "failover", "--force", "h3/shop_data")
    assert inside(swarm, "shop_db", "cat /data/orders.csv") == "copied"

    page.run("pyswarm swarm join-token")
    page.run("pyswarm swarm join-token")
    assert " h3 " not in page.run("pyswarm node ls")
    assert "ann" in page.run("pyswarm user ls")
    assert "site" in page.run("pyswarm service ls")
    page.run("pyswarm swarm ca")
    page.run("pyswarm user ca")
    assert answer_to(swarm, of_old_ca) == "refused"
    assert answer_to(swarm, TLSIdentity.load(lab.datadir / "h2/pyswarm/certs")) == "accepted"
    assert pyswarm(swarm, "user", "ca").encode() != held.access.ca_cert.strip()
    expiry = ("user", "ls", "--format", "{{.ExpiresAt}}")
    assert pyswarm(swarm, *expiry) == "revoked"
    page.run("pyswarm user update")
    assert pyswarm(swarm, *expiry) != "revoked"

    password.write_text("changed")
    page.run("pyswarm secret update")
    assert inside(swarm, "site", "cat /run/secrets/db_password") == "changed"
    page.run("pyswarm domain renew")
    wait_until(lambda: domain_key(swarm) not in ("", old_domain_key), 60, "the domain has a new key")
    page.run("pyswarm swarm backup")
    _, saved = state_of(decode_backup((swarm.directory / "swarm.backup").read_bytes(), "backup"), SystemClock())
    assert saved.root_ca_key != held.root_ca_key

    lab.heal("h3")
    lab.sh("h3", "pyswarm", "swarm", "leave", "--force")
    join = ("pyswarm", "swarm", "join", f"{lab.ip('h1')}:2377", "--token")
    assert lab.sh("h3", *join, held.join_tokens.manager, check=False).returncode != 0
    lab.sh("h3", *join, pyswarm(swarm, "swarm", "join-token", "-q", "manager"))
    swarm.wait_ready()

    pyswarm(swarm, "swarm", "update", "--autolock")
    unlock_key = pyswarm(swarm, "swarm", "unlock-key", "-q")
    page.run("pyswarm swarm unlock-key")
    assert pyswarm(swarm, "swarm", "unlock-key", "-q") != unlock_key

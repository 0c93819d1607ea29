"""After the steps, the keys of a manager and of an earlier daily backup with its recovery key open nothing new."""

import re
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager
from datetime import UTC, datetime
from pathlib import Path

import pytest
from lab.names import lab_of
from support import conda_forge
from support.acme_account import account_of, order_with
from support.created_swarm import CreatedSwarm
from support.env import wait_until
from support.https import acme_ca
from support.pages import ROOT
from support.pebble import Pebble
from support.runbook import RUNBOOKS_DIR, Runbook
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server, serving_on_switch
from support.volume_commands import inside, pyswarm, refused

from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.backupstores import swarm_backups
from pyswarm.common.backupstores.s3 import S3Store
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.encrypted_backup import decrypt_backup
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import Cluster
from pyswarm.common.types.backup_store import BackupStore
from pyswarm.daemon.membership.restore import state_of
from pyswarm.manager.ca import sign_node_certificate
from pyswarm.manager.resources.domains.backoff import AcmeError
from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]

DOMAIN, PRIVATE_DOMAIN = "shop.example.org", "wiki.internal"
KEY_COMPROMISE = 1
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


def served(swarm: CreatedSwarm, name: str, host: str = "h1") -> bytes:
    """Returns the certificate with which a host serves a domain, or nothing while it has none."""
    script = f"openssl s_client -connect 127.0.0.1:443 -servername {name} | openssl x509"
    return swarm.lab.sh(host, "sh", "-c", script, check=False).stdout.encode()


@pytest.fixture
def s3(swarm: CreatedSwarm, page: Runbook) -> Iterator[S3Server]:
    """An S3 server on the lab's switch, which is the swarm's backup store."""
    conda_forge.program("rclone")  # it cannot be installed from the lab's network, where the server starts
    with on_switch(swarm):
        server = S3Server(swarm.directory / "s3", lab_of(swarm.lab.prefix).switch_address)
    page.values["s3://s3.example.org/backups"] = server.url
    with serving_on_switch(swarm.lab, server):
        (swarm.directory / "s3.key").write_text(f"{ACCESS_KEY}:{SECRET_KEY}\n")
        pyswarm(swarm, "secret", "create", "s3key", str(swarm.directory / "s3.key"))
        pyswarm(swarm, "backup", "store", "add", "offsite", server.url, "--secret", "s3key")
        pyswarm(swarm, "secret", "rm", "s3key")
        yield server


@pytest.fixture
def ca(swarm: CreatedSwarm) -> Iterator[Pebble]:
    with acme_ca(swarm, swarm.directory / "pebble", DOMAIN) as server:
        server.resolve(DOMAIN, swarm.lab.ip("h1"))  # h3 is switched off later
        yield server


def on_switch(swarm: CreatedSwarm) -> AbstractContextManager[None]:
    return entered(f"/run/netns/{swarm.lab.netns('sw')}")


def daily_backup(swarm: CreatedSwarm) -> Path:
    """Makes a backup with the command of the daily timer, and returns its file."""
    unit, directory = (ROOT / "deploy/pyswarm-backup.service").read_text(), swarm.directory / "daily"
    (arguments,) = re.findall(r"^ExecStart=\S+/pyswarm (.+) /var/backups/pyswarm$", unit, re.MULTILINE)
    directory.mkdir()
    pyswarm(swarm, *arguments.split(), str(directory))
    (file,) = directory.iterdir()
    return file


def newest_in(swarm: CreatedSwarm, store: BackupStore, recovery_key: str) -> Cluster:
    """Returns the swarm's keys from the newest backup in an S3 store. Raises PyswarmError if that is refused."""
    with on_switch(swarm):
        content = swarm_backups.load_newest(S3Store(store), recovery_key).content
    return state_of(decode_backup(content, "backup"), SystemClock())[1]


def store_status(swarm: CreatedSwarm) -> str:
    return pyswarm(swarm, "backup", "store", "ls", "--format", "{{.Status}}")


def delete_s3_key(swarm: CreatedSwarm, s3: S3Server) -> None:
    """Does what the page asks for at the provider, and checks that the page asks for it before any command."""
    before_commands = (RUNBOOKS_DIR / "compromise.md").read_text().partition("\n$ ")[0]
    assert "**Delete the key of each S3 store at its provider.**" in before_commands
    s3.secret_key = "another-secret"
    with on_switch(swarm):
        s3.restart()


def test_the_keys_of_a_manager_and_of_a_daily_backup_open_nothing_new(
    swarm: CreatedSwarm, page: Runbook, s3: S3Server, ca: Pebble
) -> None:
    lab, password = swarm.lab, swarm.directory / "password.txt"
    swarm.deploy()
    swarm.write("copied")
    password.write_text("stolen")
    pyswarm(swarm, "secret", "create", "db_password", str(password))
    uses = ("--secret", "db_password", "--domain", DOMAIN, "--domain", PRIVATE_DOMAIN, "--domain-port", "80")
    pyswarm(swarm, "service", "create", "-d", "--name", "site", *uses, "busybox:latest", "httpd", "-f")
    wait_until(lambda: "Pebble" in pyswarm(swarm, "domain", "ls"), 120, "the domain has a certificate from ACME")
    old_private = wait_until(lambda: served(swarm, PRIVATE_DOMAIN), 60, "the private domain is served")
    pyswarm(swarm, "user", "create", "ann", "--role", "admin", "-o", str(swarm.directory / "ann"))
    certificate_of_ann = (swarm.directory / "ann/cert.pem").read_text()
    page.run("pyswarm user update")
    assert (swarm.directory / "ann/cert.pem").read_text() != certificate_of_ann
    stolen = decrypt_backup(daily_backup(swarm).read_bytes(), pyswarm(swarm, "backup", "key", "-q").strip())
    view, held = state_of(decode_backup(stolen, "backup"), SystemClock())
    (old_store,), recovery_key = held.backup_stores.stores, held.backup_stores.recovery_key
    old_chain = view.domain_certificates.find(DOMAIN).issued.chain
    assert newest_in(swarm, old_store, recovery_key).join_tokens == held.join_tokens, "the file opens the store"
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
    delete_s3_key(swarm, s3)
    wait_until(lambda: swarm.leader() in ("h1", "h2"), 60, "another manager leads")
    page.run("pyswarm node demote")
    page.run("pyswarm node rm")
    assert answer_to(swarm, own) == "refused"
    assert answer_to(swarm, of_old_ca) == "accepted", "which is why the removal alone is not enough"
    pyswarm(swarm, "volume", "failover", "--force", "h3/shop_data")
    assert inside(swarm, "shop_db", "cat /data/orders.csv") == "copied"

    assert " h3 " not in page.run("pyswarm node ls")
    assert "ann" in page.run("pyswarm user ls")
    assert "site" in page.run("pyswarm service ls")
    assert s3.url in page.run("pyswarm backup store ls")
    page.run("pyswarm swarm join-token")
    page.run("pyswarm swarm join-token")
    page.run("pyswarm swarm ca")
    page.run("pyswarm user ca")
    assert answer_to(swarm, of_old_ca) == "refused"
    assert answer_to(swarm, TLSIdentity.load(lab.datadir / "h2/pyswarm/certs")) == "accepted"
    assert pyswarm(swarm, "user", "ca").encode() != held.access.ca_cert.strip()
    expiry = ("user", "ls", "--format", "{{.ExpiresAt}}")
    assert pyswarm(swarm, *expiry) == "revoked"
    page.run("pyswarm user update")
    assert pyswarm(swarm, *expiry) != "revoked"

    unchanged = newest_in(swarm, s3.store(secret_key=s3.secret_key), recovery_key)
    assert unchanged.join_tokens == held.join_tokens, "nothing new was saved while the old S3 key was in use"
    (swarm.directory / "s3.key").write_text(f"{ACCESS_KEY}:{s3.secret_key}\n")
    page.run("pyswarm secret create")
    page.run("pyswarm backup store add")
    page.run("pyswarm secret rm")
    password.write_text("changed")
    page.run("pyswarm secret update")
    assert inside(swarm, "site", "cat /run/secrets/db_password") == "changed"
    assert ca.revocation_reason(old_chain) is None
    old_account_key = held.https_keys.acme_account_key
    with on_switch(swarm):
        account = account_of(ca, old_account_key)
        assert order_with(ca, old_account_key, DOMAIN), "until now, the backup's key gets certificates"
    page.run("pyswarm domain revoke")
    with on_switch(swarm):
        assert account_of(ca, old_account_key) is None
        with pytest.raises(AcmeError, match="key authorization"):
            order_with(ca, old_account_key, DOMAIN)
    assert ca.revocation_reason(old_chain) == KEY_COMPROMISE
    assert [ca.revocation_reason(served(swarm, DOMAIN, host)) for host in ("h1", "h2")] == [None, None]
    successor = served(swarm, DOMAIN)
    pyswarm(swarm, "domain", "renew", DOMAIN)
    wait_until(lambda: served(swarm, DOMAIN) not in (b"", successor), 60, "the new account key renews")
    page.run("pyswarm domain renew")
    wait_until(lambda: served(swarm, PRIVATE_DOMAIN) not in (b"", old_private), 60, "the domain has a new key")
    (swarm.directory / "passphrase.txt").write_text("a new passphrase")
    page.run("pyswarm swarm backup")
    renewed = decrypt_backup((swarm.directory / "swarm.backup").read_bytes(), "a new passphrase")
    _, saved = state_of(decode_backup(renewed, "backup"), SystemClock())
    assert saved.root_ca_key != held.root_ca_key
    with on_switch(swarm):
        assert account_of(ca, saved.https_keys.acme_account_key) == account

    wait_until(lambda: store_status(swarm) == "up to date", 120, "the store has the new keys", 1.0)
    with pytest.raises(PyswarmError, match="refuses the S3 key"):
        newest_in(swarm, old_store, recovery_key)
    # The page names these keys as those that the attacker keeps.
    assert newest_in(swarm, saved.backup_stores.stores[0], recovery_key).join_tokens == saved.join_tokens
    assert saved.https_keys.ca_key == held.https_keys.ca_key

    lab.heal("h3")
    lab.sh("h3", "pyswarm", "swarm", "leave", "--force")
    join = ("pyswarm", "swarm", "join", f"{lab.ip('h1')}:2377", "--token")
    for token in (held.join_tokens.manager, held.join_tokens.worker):
        assert lab.sh("h3", *join, token, check=False).returncode != 0
    lab.sh("h3", *join, pyswarm(swarm, "swarm", "join-token", "-q", "manager"))
    swarm.wait_ready()

    pyswarm(swarm, "swarm", "update", "--autolock")
    unlock_key = pyswarm(swarm, "swarm", "unlock-key", "-q")
    page.run("pyswarm swarm unlock-key")
    assert pyswarm(swarm, "swarm", "unlock-key", "-q") != unlock_key

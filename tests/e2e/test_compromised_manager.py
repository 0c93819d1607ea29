"""The steps of docs/security.md, "A compromised manager", leave nothing valid of what that manager held."""

import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import wait_until

from pyswarm.common.backup_file import decode_backup
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.daemon.membership.restore import state_of
from pyswarm.manager.ca import sign_node_certificate

pytestmark = [pytest.mark.e2e, pytest.mark.long]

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


def test_nothing_that_a_compromised_manager_held_stays_valid(tmp_path: Path) -> None:
    with Cluster.on_a_new_lab("e2ec", hosts=3, managers=3) as cluster:
        lab, addr = cluster.lab, f"{cluster.lab.ip('h1')}:2377"

        def pyswarm(*args: str) -> str:
            return lab.sh("h1", "pyswarm", *args, timeout_s=400).stdout.strip()

        def answer_to(identity: TLSIdentity) -> str:
            # The present root is public, so only the manager's check of the client is tested.
            trusted = pyswarm("swarm", "ca").encode() + b"\n"
            TLSIdentity(trusted, identity.cert_pem, identity.key_pem).save(tmp_path / "certs")
            return lab.sh("h2", sys.executable, "-c", LIST_NODES, str(tmp_path / "certs"), addr).stdout.strip()

        cluster.wait_etcd()
        pyswarm("user", "create", "ann", "--role", "admin", "-o", str(tmp_path / "ann"))
        pyswarm("swarm", "backup", str(tmp_path / "backup"))
        view, held = state_of(decode_backup((tmp_path / "backup").read_bytes(), "backup"), SystemClock())
        own = TLSIdentity.load(lab.datadir / "h3" / "pyswarm" / "certs")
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
        assert answer_to(own) == "accepted"
        refused = lab.sh("h1", "pyswarm", "node", "rm", "--force", "h3", check=False)
        assert "must be demoted" in refused.stderr

        lab.cut("h3")
        wait_until(lambda: cluster.leader() in ("h1", "h2"), 60, "another manager leads")
        pyswarm("node", "demote", "h3")
        pyswarm("node", "rm", "--force", "h3")
        assert answer_to(own) == "refused"
        assert answer_to(of_old_ca) == "accepted", "which is why the removal alone is not enough"

        for role in ("manager", "worker"):
            pyswarm("swarm", "join-token", "--rotate", role)
        pyswarm("swarm", "ca", "--rotate")
        pyswarm("user", "ca", "--rotate")
        assert answer_to(of_old_ca) == "refused"
        assert answer_to(TLSIdentity.load(lab.datadir / "h2" / "pyswarm" / "certs")) == "accepted"
        assert pyswarm("user", "ca").encode() != held.access.ca_cert.strip()
        assert pyswarm("user", "ls", "--format", "{{.Name}} {{.ExpiresAt}}") == "ann revoked"

        lab.heal("h3")
        lab.sh("h3", "pyswarm", "swarm", "leave", "--force")
        join = ("pyswarm", "swarm", "join", addr, "--token")
        assert lab.sh("h3", *join, held.join_tokens.manager, check=False).returncode != 0
        lab.sh("h3", *join, pyswarm("swarm", "join-token", "-q", "manager"))
        cluster.wait_ready()

"""Both clients show the swarm's root certificate, and follow its replacement."""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.clients import docker, pyswarm
from support.gateway_fakes import Rig, running_gateway

from pyswarm.common.security.credentials import Credentials, with_credentials
from pyswarm.common.security.roots import root_ids
from pyswarm.common.types import Cluster, ExternalCA, NodeState, NodeStatus, RootRotation
from pyswarm.manager.ca.authority import create_root

OLD, _ = create_root("cluster1")
NEW, NEW_KEY = create_root("cluster1", serial="second")
LATER_S = 4_000_000_000

Client = Callable[..., Awaitable[str]]
both = pytest.mark.parametrize("client", [pyswarm, docker], ids=["pyswarm", "docker"])


class Swarm:
    """A manager h1 and a worker h2, which have certificates of the old root."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.control = rig, rig.control
        self.rotating = asyncio.Event()
        self.control.cluster = replace(self.control.cluster, root_ca_cert=OLD)
        self.control.on_updated = self._updated
        for hostname in ("h1", "h2"):
            self.certify(hostname, OLD)

    def certify(self, hostname: str, *roots: bytes) -> None:
        """Gives a node a certificate of the first root, and has it trust all of them."""
        ids = tuple(found for root in roots for found in root_ids(root))
        (node,) = (each for each in self.control.nodes.values() if each.description.hostname == hostname)
        plain = replace(node.description, engine=replace(node.description.engine, plugins=()))
        described = with_credentials(plain, Credentials("key", ids[0], ids, LATER_S))
        self.control.nodes[node.id] = replace(node, description=described)

    def _updated(self, cluster: Cluster) -> Cluster:
        if not cluster.spec.ca.force_rotate and not any(self.control.given_roots[-1]):
            return cluster
        self.rotating.set()
        return replace(cluster, root_rotation=RootRotation(old_cert=OLD, new_cert=NEW))

    async def rotate(self, *, away: str = "") -> None:
        """Has all nodes but one follow once a client asks for a new root."""
        await self.rotating.wait()
        for roots in ((OLD, NEW), (NEW, OLD), (NEW,)):
            for hostname in {"h1", "h2"} - {away}:
                self.certify(hostname, *roots)
                await asyncio.sleep(0.1)
        self.control.cluster = replace(self.control.cluster, root_ca_cert=NEW, root_rotation=None)


@pytest.fixture
async def swarm(tmp_path: Path) -> AsyncIterator[Swarm]:
    async with running_gateway(tmp_path) as rig:
        rig.node.become("manager")
        rig.control.add_node("h2")
        yield Swarm(rig)


@both
async def test_the_root_certificate_is_printed(swarm: Swarm, client: Client) -> None:
    assert await client(swarm.rig, "swarm", "ca") == OLD.decode()


@both
async def test_a_client_waits_until_the_root_is_replaced_and_prints_the_new_one(
    swarm: Swarm, client: Client
) -> None:
    out, _ = await asyncio.gather(client(swarm.rig, "swarm", "ca", "--rotate"), swarm.rotate())
    assert out.endswith(NEW.decode())
    assert swarm.control.cluster.spec.ca.force_rotate == 1


async def test_nodes_that_are_away_are_named_and_not_waited_for(swarm: Swarm) -> None:
    (away,) = (node for node in swarm.control.nodes.values() if node.description.hostname == "h2")
    swarm.control.nodes[away.id] = replace(away, status=NodeStatus(state=NodeState.DOWN))
    out, _ = await asyncio.gather(pyswarm(swarm.rig, "swarm", "ca", "--rotate"), swarm.rotate(away="h2"))
    assert "rotated TLS certificates: 1/2 nodes\n" in out
    assert "Nodes that are down follow when they return: h2\n" in out
    shown = "{{.Hostname}}: {{.TLSStatus}}"
    assert await pyswarm(swarm.rig, "node", "ls", "--format", shown) == "h1: Ready\nh2: Needs Rotation\n"
    assert await docker(swarm.rig, "node", "ls", "--format", shown) == "h1: Ready\nh2: Needs Rotation\n"


@both
async def test_a_root_of_ones_own_is_sent_and_never_shown(swarm: Swarm, client: Client, tmp_path: Path) -> None:
    cert, key = tmp_path / "root.crt", tmp_path / "root.key"
    cert.write_bytes(NEW)
    key.write_bytes(NEW_KEY)
    given = ("--ca-cert", str(cert), "--ca-key", str(key), "--cert-expiry", "720h")
    assert await client(swarm.rig, "swarm", "ca", "--rotate", "--detach", *given) == ""
    assert swarm.control.given_roots == [(NEW, NEW_KEY)]
    assert swarm.control.cluster.spec.node_cert_expiry_ns == 720 * 3600 * 10**9
    assert "PRIVATE" not in await pyswarm(swarm.rig, "info", "--format", "{{json .Swarm}}")


async def test_a_replacement_is_undone_with_the_present_certificate_alone(swarm: Swarm, tmp_path: Path) -> None:
    swarm.control.cluster = replace(swarm.control.cluster, root_rotation=RootRotation(old_cert=OLD, new_cert=NEW))
    (tmp_path / "root.crt").write_text(await pyswarm(swarm.rig, "swarm", "ca"))
    await pyswarm(swarm.rig, "swarm", "ca", "--rotate", "--detach", "--ca-cert", str(tmp_path / "root.crt"))
    assert swarm.control.given_roots == [(OLD, b"")]


@both
async def test_an_external_ca_is_set_and_kept(swarm: Swarm, client: Client) -> None:
    url = "https://192.0.2.1:8888/api/v1/cfssl/authsign"
    await client(swarm.rig, "swarm", "update", "--external-ca", f"protocol=cfssl,url={url}")
    await client(swarm.rig, "swarm", "update", "--task-history-limit", "3")
    (ca,) = swarm.control.cluster.spec.ca.external_cas
    # The stock client names the present root.
    assert replace(ca, ca_cert="") == ExternalCA(protocol="cfssl", url=url)
    assert ca.ca_cert in ("", OLD.decode())


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (("--rotate", "--ca-key", "/dev/null"), "/dev/null is not a file in PEM format"),
        (("--cert-expiry", "1h"), "`--cert-expiry` flag requires the `--rotate` flag to update the CA"),
        (("--rotate", "--ca-cert", "CERT"), "requires that a --ca-key flag and/or --external-ca flag"),
        (("--rotate", "--external-ca", "protocol=cfssl,url=https://a"), "requires the `--ca-cert` flag"),
        (("--rotate", "--external-ca", "protocol=acme,url=https://a"), "unrecognized external CA protocol acme"),
        (("--rotate", "--external-ca", "protocol=cfssl"), "needs a url= parameter"),
    ],
)
async def test_options_that_do_not_fit_together_are_refused(
    swarm: Swarm, argv: tuple[str, ...], error: str, tmp_path: Path
) -> None:
    (tmp_path / "CERT").write_bytes(NEW)
    given = [str(tmp_path / "CERT") if part == "CERT" else part for part in argv]
    assert error in await pyswarm(swarm.rig, "swarm", "ca", *given, code=2)
    assert swarm.control.given_roots == []


async def test_a_node_is_readmitted_by_name(swarm: Swarm) -> None:
    said = await pyswarm(swarm.rig, "node", "readmit", "h2")
    assert said == "Node h2 gets a new certificate if it asks within the next hour.\n"
    (node,) = json.loads(await pyswarm(swarm.rig, "node", "inspect", "h2"))
    assert swarm.control.readmitted == [node["ID"]]
    assert "Plugins" not in node["Description"]["Engine"]

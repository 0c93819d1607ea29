"""What users change of the CA: a new root, one of their own, and an external CA."""

from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.cfssl import Json, running_cfssl
from support.managers import TestCluster, running_cluster
from support.pki import Pki

from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.security.credentials import credentials_in, with_credentials
from pyswarm.common.security.roots import root_ids, roots_in, succeeds
from pyswarm.common.types import CASettings, ClusterSpec, ExternalCA, RotationStage
from pyswarm.manager.ca.authority import create_root
from pyswarm.manager.consensus.state import Transaction

ROTATE = ClusterSpec(ca=CASettings(force_rotate=1))
OURS, OUR_KEY = create_root("ours", serial="ours")


@pytest.fixture
async def cluster() -> AsyncIterator[TestCluster]:
    """A manager that has reported its certificate."""
    async with running_cluster() as running:

        def describe(tx: Transaction) -> None:
            for node in tx.view.nodes.values():
                told = with_credentials(node.description, credentials_in(running.managers[0].identity))
                tx.update(replace(node, description=told))

        await running.store.update(describe)
        yield running


async def test_a_new_root_is_made_which_the_old_one_vouches_for(cluster: TestCluster) -> None:
    shown = await cluster.client().update_cluster(spec=ROTATE)
    assert shown.root_rotation is not None
    assert (shown.root_rotation.stage, shown.root_rotation.new_key) == (RotationStage.TRUST, b"")
    (new,) = roots_in(shown.root_rotation.new_cert)
    assert succeeds(new, roots_in(cluster.pki.root_pem), [roots_in(pem)[0] for pem in shown.successors])
    assert shown.root_ca_cert == cluster.pki.root_pem
    stored = cluster.store.view.cluster
    assert stored is not None
    assert stored.root_rotation is not None
    assert stored.root_rotation.new_key
    again = replace(ROTATE, ca=CASettings(force_rotate=2))
    with pytest.raises(FailedPrecondition, match="is being replaced already"):
        await cluster.client().update_cluster(spec=again)


async def test_settings_sent_back_unchanged_replace_no_root(cluster: TestCluster) -> None:
    client = cluster.client()
    for spec in (ClusterSpec(), ClusterSpec(task_history_limit=3)):
        assert (await client.update_cluster(spec=spec)).root_rotation is None


async def test_a_root_of_ones_own_is_taken(cluster: TestCluster) -> None:
    shown = await cluster.client().update_cluster(ca_cert=OURS, ca_key=OUR_KEY)
    assert shown.root_rotation is not None
    assert shown.root_rotation.new_cert == OURS


def short_lived() -> bytes:
    return create_root("ours", datetime.now(UTC) - timedelta(days=20 * 365 - 30))[0]


@pytest.mark.parametrize(
    ("cert", "key", "reason"),
    [
        (b"", OUR_KEY, "the signing CA cert must also be provided"),
        (b"x", OUR_KEY, "cannot be read: it must be in PEM format"),
        (OURS + OURS, OUR_KEY, "cannot contain multiple certificates"),
        (OURS, b"x", "the CA key cannot be read"),
        (OURS, create_root("ours")[1], "the CA key does not belong to the CA certificate"),
        (Pki().identity("manager").cert_pem, OUR_KEY, "is not one of a CA"),
        (short_lived(), OUR_KEY, "must be valid for at least a year"),
        (OURS, b"", "at least one valid, reachable external CA corresponding to the desired CA certificate"),
    ],
)
async def test_a_root_that_nodes_could_not_use_is_refused(
    cluster: TestCluster, cert: bytes, key: bytes, reason: str
) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        await cluster.client().update_cluster(ca_cert=cert, ca_key=key)
    assert cluster.store.view.cluster is not None
    assert cluster.store.view.cluster.root_rotation is None


async def test_a_root_whose_key_an_external_ca_has_is_taken_if_that_signs(
    cluster: TestCluster, tmp_path: Path
) -> None:
    # As in Docker, the CA has to accept the certificates of managers, which are of the old root at first.
    async with running_cfssl(OURS, OUR_KEY, tmp_path, clients=cluster.pki.root_pem) as ca:
        external = ExternalCA(url=ca.url, ca_cert=OURS.decode())
        spec = ClusterSpec(ca=CASettings(external_cas=(external,)))
        shown = await cluster.client().update_cluster(spec=spec, ca_cert=OURS)
        assert shown.root_rotation is not None
        assert root_ids(shown.root_rotation.new_cert) == root_ids(OURS)
        assert shown.spec.ca.external_cas == (replace(external, protocol="cfssl"),)
        ca.refusal = {"success": False, "errors": [{"message": "closed for today"}]}
        # The managers have the key of the present root, though nobody else does.
        back = (await cluster.client().update_cluster(ca_cert=cluster.pki.root_pem)).root_rotation
        assert back is not None
        assert (back.stage, back.new_cert) == (RotationStage.RETIRE, cluster.pki.root_pem)
        assert cluster.store.view.cluster is not None
        assert cluster.store.view.cluster.root_ca_key == cluster.pki.key_pem


async def test_an_external_ca_that_leaves_out_managers_addresses_is_refused(
    cluster: TestCluster, tmp_path: Path
) -> None:
    def leave_out(request: Json) -> None:
        request["hosts"] = [host for host in request["hosts"] if host != "127.0.0.1"]

    async with running_cfssl(OURS, OUR_KEY, tmp_path, clients=cluster.pki.root_pem) as ca:
        ca.distort = leave_out
        spec = ClusterSpec(ca=CASettings(external_cas=(ExternalCA(url=ca.url, ca_cert=OURS.decode()),)))
        with pytest.raises(InvalidArgument, match="its certificate does not have the requested names"):
            await cluster.client().update_cluster(spec=spec, ca_cert=OURS)


async def test_external_cas_are_asked_over_https(cluster: TestCluster) -> None:
    spec = ClusterSpec(ca=CASettings(external_cas=(ExternalCA(url="http://192.0.2.1"),)))
    with pytest.raises(InvalidArgument, match="it must begin with https://"):
        await cluster.client().update_cluster(spec=spec)

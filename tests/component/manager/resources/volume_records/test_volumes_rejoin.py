"""A host that joins again gets its slots back, by its proof or by an admin's choice. The leader's loops run in
virtual time, and the agents' own code answers the queries."""

from collections.abc import AsyncIterator
from datetime import timedelta
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.control_calls import CONTEXT
from support.pki import Pki
from support.rejoining_hosts import OLD, SETTLE_S, Hosts

from pyswarm.common.causes import Caused, NodeCause
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.security.credentials import credentials_in, with_credentials
from pyswarm.common.security.node_proof import sign_proof
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import NodeAvailability, VolumeInfo, timestamp
from pyswarm.common.types.backup import Backup, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.replication import Replication
from pyswarm.daemon.membership.former_nodes import proofs_for, save_proof
from pyswarm.daemon.state import Folders
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.resources.volume_records.outdated import outdated_copies, with_own_copy
from pyswarm.manager.resources.volume_records.start_gate import StartGate
from pyswarm.manager.tasks.dispatcher.liveness import LEFT_MESSAGE, SILENT_MESSAGE
from pyswarm.manager.tasks.scheduler.plan import TaskPlacement
from pyswarm.manager.tasks.scheduler.scheduler import _carry_out, _Outcome
from pyswarm.manager.volume_data.operations.handover import hand_over
from pyswarm.proto.control.base_client import filter_values
from pyswarm.proto.v1 import control_pb2 as pb


@pytest.fixture
async def hosts() -> AsyncIterator[Hosts]:
    hosts = Hosts()
    await hosts.start(nodes=1)
    await hosts.trust(hosts.pki.root_pem)
    yield hosts
    await hosts.stop()


async def test_a_host_that_proves_to_be_the_old_node_gets_its_slot_back(hosts: Hosts) -> None:
    await hosts.database("data")
    proof = hosts.proof()
    await hosts.lose()
    await hosts.clock.advance(3600)
    assert await hosts.places() == {}
    await hosts.join("again", proof)
    assert await hosts.places() == {1: "again"}
    assert await hosts.nodes.remove(OLD, force=False) == []


@pytest.mark.parametrize("has_left", [True, False])
async def test_a_slot_waits_for_the_host_of_a_removed_node(hosts: Hosts, has_left: bool) -> None:
    service = await hosts.database("data")
    await hosts.agents.set_labels(OLD, trusted="yes")
    proof = hosts.proof()
    if has_left:
        await hosts.lose()
        await hosts.clock.advance(3600)
    warning, _ = await hosts.nodes.remove(OLD, force=True)
    hosts.agents.destroy(OLD)
    assert "has the data of db.1 (volume data): these slots wait until its host joins again" in warning
    assert await hosts.places() == {}
    assert "is on h1, which is not in the swarm" in hosts.tasks(service)[-1].status.err
    assert await hosts.shown() == [
        ("h1", "current, but its node was removed", f"pyswarm volume rm --force {OLD}/data")
    ]
    await hosts.join("again", proof)
    assert await hosts.places() == {1: "again"}
    view = hosts.store.view
    assert view.cluster is not None
    assert (OLD in view.cluster.removed_nodes, view.nodes.find("again").spec.labels) == (True, {})
    assert [volume.node_id for volume in view.volumes.values()] == ["node-again"]


async def test_a_host_that_joins_again_after_a_recovery_is_known_to_have_the_outdated_copy(hosts: Hosts) -> None:
    def recover(tx: Transaction) -> None:
        (lost,) = tx.view.volumes.values()
        outdated = with_own_copy(tx, lost)
        tx.update(replace(hand_over(tx, lost, "node-h2", Replication(epoch=1)), outdated=outdated))

    def holders() -> list[str]:
        return [copy.node_id for _, copy in outdated_copies(hosts.store.view)]

    await hosts.database("data")
    proof = hosts.proof()
    await hosts.lose()
    await hosts.nodes.remove(OLD, force=True)
    await hosts.store.update(recover)
    await hosts.join("stranger", sign_proof(Pki("cluster").identity("worker", OLD), proof.left_at))
    assert holders() == [OLD]
    await hosts.join("again", proof)
    assert (holders(), await hosts.places()) == (["node-again"], {1: "h2"})


async def test_a_former_manager_may_have_left_long_before_the_restore(hosts: Hosts) -> None:
    await hosts.database("data")
    proof = hosts.proof()
    await hosts.clock.advance(3600)
    await hosts.lose(Caused("it was a manager before the swarm was restored", NodeCause.NOT_RESTORED))
    await hosts.join("again", proof)
    assert await hosts.places() == {1: "again"}


async def test_a_host_that_does_not_answer_at_first_is_asked_again(hosts: Hosts) -> None:
    await hosts.database("data")
    proof = hosts.proof()
    await hosts.lose()
    hosts.silent.add("node-again")
    await hosts.join("again", proof)
    hosts.silent.clear()
    assert await hosts.places() == {1: "again"}


@pytest.mark.parametrize("is_reported", [True, False])
async def test_after_a_new_root_only_a_key_that_the_node_reported_counts(hosts: Hosts, is_reported: bool) -> None:
    def report(tx: Transaction) -> None:
        node = tx.view.nodes.find(OLD)
        tx.update(replace(node, description=with_credentials(node.description, credentials_in(hosts.identity))))

    await hosts.database("data")
    if is_reported:
        await hosts.store.update(report)
    await hosts.trust(Pki("cluster", serial="2").root_pem)
    proof = hosts.proof()
    await hosts.lose()
    await hosts.join("again", proof)
    assert await hosts.places() == ({1: "again"} if is_reported else {})


async def test_neither_a_name_nor_a_wrong_proof_gets_a_slot(hosts: Hosts) -> None:
    await hosts.database("data")
    proof = hosts.proof()
    await hosts.lose()
    other = hosts.pki.identity("worker", "node-h2")
    # Another member signs the right statement with its own key, which the swarm has certified.
    as_old = replace(
        sign_proof(TLSIdentity(b"", proof.certificate_pem, other.key_pem), proof.left_at),
        certificate_pem=other.cert_pem,
    )
    wrong = (
        as_old,
        replace(as_old, certificate_pem=proof.certificate_pem),
        sign_proof(Pki("cluster").identity("worker", OLD), proof.left_at),
        replace(proof, left_at=proof.left_at + timedelta(seconds=1)),
        replace(proof, certificate_pem=b"damaged"),
    )
    await hosts.join("stranger", *wrong)
    await hosts.join("emptied", proof, volumes=())
    assert await hosts.places() == {}


async def test_a_volume_that_another_slot_has_taken_meanwhile_is_not_shared(hosts: Hosts) -> None:
    await hosts.database("data")
    proof = hosts.proof()
    await hosts.lose()
    await hosts.agents.set_availability("node-h2", NodeAvailability.DRAIN)
    hosts.silent.add("node-again")
    await hosts.join("again", proof)
    await hosts.scale(2)
    hosts.silent.clear()
    await hosts.clock.advance(30)
    assert await hosts.places() == {2: "again"}


async def test_a_clone_that_ran_beside_the_node_gets_no_slot(hosts: Hosts) -> None:
    await hosts.database("data")
    await hosts.join("clone", hosts.proof())
    assert await hosts.places() == {1: "h1"}
    await hosts.lose("heartbeat failure")
    assert await hosts.places() == {}


async def test_a_clone_that_left_before_the_node_was_lost_gets_no_slot(hosts: Hosts) -> None:
    await hosts.database("data")
    proof = hosts.proof()
    await hosts.clock.advance(60)
    await hosts.lose("heartbeat failure")
    await hosts.join("later", proof)
    assert await hosts.places() == {}
    await hosts.nodes.remove(OLD, force=True)
    await hosts.join("last", proof)
    assert await hosts.places() == {}


async def test_a_slot_that_has_run_elsewhere_goes_back_only_by_command(hosts: Hosts) -> None:
    await hosts.database("data")
    proof = hosts.proof()
    await hosts.lose()
    await hosts.nodes.remove(OLD, force=True)
    await hosts.removal.remove(pb.VolumesRequest(name="data", node="h1", force=True), CONTEXT)
    assert await hosts.places() == {1: "h2"}
    hosts.has("node-h2", "data")
    await hosts.join("again", proof)
    assert await hosts.places() == {1: "h2"}
    assert await hosts.shown() == [
        ("h2", "current", ""),
        ("again", "not in use", "pyswarm volume adopt again/data db.1"),
    ]
    assert await hosts.adopt("data", "again", "db.1") == [
        "h2/data is no longer used; 'pyswarm volume rm' deletes it"
    ]
    assert await hosts.places() == {1: "again"}
    assert hosts.agents.most_running["db"] == 1
    assert await hosts.adopt("data", "again", "db") == [], "a repeated request changes nothing"


async def test_a_host_without_a_proof_keeps_its_copy_until_an_admin_chooses_it(hosts: Hosts) -> None:
    await hosts.database("data", "wal")
    await hosts.lose()
    await hosts.join("again", volumes=("data", "junk"))
    assert await hosts.places() == {}
    assert (await hosts.shown())[:2] == [
        ("h1", "current, but its node left the swarm", f"pyswarm volume rm --force {OLD}/data"),
        ("again", "not in use", "pyswarm volume adopt again/data db.1"),
    ]
    reply = await hosts.removal.prune(pb.VolumesRequest(filters=filter_values({"all": ["true"]})), CONTEXT)
    pruned = [msgspec.msgpack.decode(each, type=VolumeInfo) for each in reply.objects]
    assert [volume.name for volume in pruned] == ["junk"]
    with pytest.raises(FailedPrecondition, match="again has no volume wal, which is used together with data"):
        await hosts.adopt("data", "again", "db")
    hosts.has("node-again", "wal")
    await hosts.adopt("data", "", "db")
    assert await hosts.places() == {1: "again"}
    assert {volume.node_id for volume in hosts.store.view.volumes.values()} == {"node-again"}


@pytest.mark.parametrize("old_node", ["left", "down", "removed"])
async def test_a_host_that_is_back_without_its_data_is_not_told_to_join(hosts: Hosts, old_node: str) -> None:
    service = await hosts.database("data")

    async def advice() -> list[tuple[str, str]]:
        return [(copy.text, copy.hint) for copy in await hosts.copies.of(service, None)]

    await hosts.lose(SILENT_MESSAGE if old_node == "down" else LEFT_MESSAGE)
    if old_node == "removed":
        await hosts.nodes.remove(OLD, force=True)
    give_up = f"to start without this data: pyswarm volume rm --force {OLD}/data"
    assert [hint for _, hint in await advice()] == (
        [] if old_node == "down" else [f"join its host again, or {give_up}"]
    )

    await hosts.agents.add_node("again", hostname="h1")
    lost = "current, but the new node with its hostname lacks it"
    assert await advice() == [(lost, give_up)]

    def back_up(tx: Transaction) -> None:
        (volume,) = tx.view.volumes.values()
        tx.update(replace(volume, uid="uid"))
        tx.create(Backup(id="b", snapshot=Snapshot(id="0" * 64), repository=Repository("", "node-h2", "uid")))

    await hosts.store.update(back_up)
    restore = f"to restore its backup: pyswarm node failover {OLD}"
    look = f"to see what can continue from its copies: pyswarm node failover --dry-run {OLD}"
    assert await advice() == [(lost, restore if old_node == "removed" else look)]

    hosts.has("node-again", "data")
    assert [hint for _, hint in await advice()] == [
        give_up,
        "to use this data: pyswarm volume adopt node-again/data db.1",
    ]


async def test_an_unclear_or_harmful_choice_is_refused(hosts: Hosts) -> None:
    await hosts.database("data")
    await hosts.scale(2)
    assert await hosts.places() == {1: "h1", 2: "h2"}
    hosts.has("node-h2", "data")
    assert await hosts.shown() == [], "the volume of another slot is no copy"
    for asked, error, text in (
        (("data", "h2", "db.1"), FailedPrecondition, "h2/data holds the data of db.2"),
        (("data", "h2", "db"), InvalidArgument, "2 slots have a volume data: name one, as in db.1"),
        (("data", "", "db.1"), InvalidArgument, "volume data is on 2 nodes: name one, as in h1/data"),
        (("data", "h2", "db.7"), NotFound, "db.7 keeps no data in a volume called data"),
        (("other", "h2", "db.1"), NotFound, "get other: no such volume"),
    ):
        with pytest.raises(error, match=text):
            await hosts.adopt(*asked)


async def test_a_copy_on_a_node_where_the_slot_cannot_start_is_refused(hosts: Hosts) -> None:
    await hosts.database("data")
    hosts.has("node-h2", "data")
    await hosts.agents.set_availability("node-h2", NodeAvailability.DRAIN)
    with pytest.raises(FailedPrecondition, match="h2 takes no new tasks, so db could not start there"):
        await hosts.adopt("data", "h2", "db")
    assert await hosts.places() == {1: "h1"}


async def test_the_slot_of_an_adopted_volume_keeps_its_number(hosts: Hosts) -> None:
    await hosts.database("data")
    await hosts.scale(2)
    await hosts.agents.set_availability(OLD, NodeAvailability.DRAIN)
    await hosts.clock.advance(SETTLE_S)
    await hosts.scale(1)
    assert await hosts.places() == {2: "h2"}
    await hosts.join("h3")
    await hosts.adopt("data", "h3", "db.2")
    assert await hosts.places() == {2: "h3"}


async def test_a_placement_that_was_planned_before_the_claims_moved_is_not_stored(hosts: Hosts) -> None:
    service = await hosts.database("data")
    await hosts.agents.set_availability(OLD, NodeAvailability.DRAIN)
    assert await hosts.places() == {}
    await hosts.depose()
    (waiting,) = (task for task in hosts.tasks(service) if task.is_wanted)
    planned = TaskPlacement(waiting, OLD, node=hosts.store.view.nodes.find(OLD))
    hosts.has("node-h2", "data")
    await hosts.adopt("data", "h2", "db")
    assert await hosts.store.update(lambda tx: _carry_out(tx, planned, StartGate(tx.view))) is _Outcome.WAITS


@pytest.mark.parametrize("rejoins", [True, False])
async def test_a_service_that_is_created_again_finds_the_data_of_a_removed_node(
    hosts: Hosts, rejoins: bool
) -> None:
    service, proof = await hosts.database("data"), hosts.proof()
    await hosts.lose()
    await hosts.nodes.remove(OLD, force=True)
    await ServiceChanges(hosts.store, hosts.clock).remove("db")
    if rejoins:
        await hosts.join("later", proof)
    again = replace(service, id="db2")
    await hosts.store.update(lambda tx: tx.create(again))
    await hosts.clock.advance(SETTLE_S)
    assert [task.node_id for task in hosts.running(again)] == ["node-later"] * rejoins


def test_a_host_keeps_its_proofs_but_no_key_and_shows_them_to_their_swarm_only(tmp_path: Path) -> None:
    folders = Folders(str(tmp_path / "data"), str(tmp_path / "run"))
    folders.create()
    folders.former_nodes.write_bytes(b"damaged")
    for cluster_id, node_id in (("one", "n1"), ("other", "n2"), ("one", "n3")):
        Pki(cluster_id).identity("manager", node_id).save(folders.certs)
        assert save_proof(folders, timestamp(0)) == ""
        folders.forget_membership()
    assert [proof.node_id for proof in proofs_for(folders, "one")] == ["n1", "n3"]
    assert list(folders.data.iterdir()) == [folders.former_nodes]
    assert b"PRIVATE KEY" not in folders.former_nodes.read_bytes()
    assert "could not be stored" in save_proof(folders, timestamp(0))

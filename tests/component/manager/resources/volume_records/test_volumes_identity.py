"""Once a volume has been used, a task gets that data or waits. The leader's loops run in virtual time."""

import re
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.control_calls import CONTEXT
from support.rejoining_hosts import OLD, SETTLE_S, Hosts
from support.swarm import service_spec

from pyswarm.common.docker.labels import PROJECT_LABEL, VOLUME_LABEL
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import (
    NodeAvailability,
    Service,
    ServiceExtras,
    Volume,
    VolumeClaim,
    VolumeInfo,
    VolumeSpec,
)
from pyswarm.common.types.backup import Backup, BackupSpec, Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.container import Mount
from pyswarm.common.types.service import Placement
from pyswarm.common.types.status import Severity
from pyswarm.manager.consensus.state import StoreLoop, Transaction, entry
from pyswarm.manager.consensus.state.loop import Slices
from pyswarm.manager.control.services import ServiceChanges
from pyswarm.manager.monitoring.status.missing_volumes import missing_volumes
from pyswarm.manager.resources.volume_records import note_created, volume_id
from pyswarm.manager.resources.volume_records.claims import with_history
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.presence import INTERVAL_S, PresenceWatcher
from pyswarm.manager.tasks.scheduler.scheduler import take_snapshot
from pyswarm.manager.tasks.scheduler.why import why_task
from pyswarm.proto.v1 import control_pb2 as pb

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "missing_volume_v4.hex"
BACKUP_ID = "b" * 25


class Swarm(Hosts):
    def loops(self) -> list[StoreLoop]:
        broker: Any = self
        return [*super().loops(), PresenceWatcher(self.store, self.clock, broker)]

    async def up(self, name: str = "db", replicas: int = 1, *, project: bool = True, **more: Any) -> None:
        """Creates a service that mounts ``data``, and lets its hosts make that."""
        spec = service_spec(name, replicas, **more)
        mounts = (Mount(type="volume", source="data", target="/data"),)
        container = replace(spec.task_template.container_spec, mounts=mounts)
        template = replace(spec.task_template, container_spec=container)
        spec = replace(spec, task_template=template, labels={PROJECT_LABEL: "app"} if project else {})
        service = Service(id=f"{name}-{self.clock.monotonic()}", spec=spec)
        await self.store.update(lambda tx: tx.create(service))
        await self.clock.advance(SETTLE_S)
        for task in self.running(service):
            self.has(task.node_id, "data")
            await self.store.update(lambda tx, task=task: note_created(tx, task))

    async def down(self, name: str = "db") -> None:
        await ServiceChanges(self.store, self.clock).remove(name)
        await self.clock.advance(SETTLE_S)

    def hosts_of(self, name: str = "db") -> list[str]:
        return sorted(t.node_id.removeprefix("node-") for t in self.running(self.store.view.services.find(name)))

    def error(self, name: str = "db") -> str:
        (task,) = (task for task in self.tasks(self.store.view.services.find(name)) if task.is_wanted)
        return task.status.err

    def volume(self, node_id: str = OLD) -> Volume:
        return self.store.view.volumes.find(volume_id(node_id, "data"))

    async def back_up(self) -> None:
        repository = Repository(node_id="node-h2", volume_id=self.volume().uid)
        backup = Backup(id=BACKUP_ID, snapshot=Snapshot(id="0" * 64), repository=repository, is_default=True)
        await self.store.update(lambda tx: tx.create(backup))

    async def delete_on_host(self) -> None:
        del self.engines[OLD].stored["data"]
        await self.clock.advance(INTERVAL_S + SETTLE_S)

    async def give_up(self) -> list[str]:
        reply = await self.removal.remove(pb.VolumesRequest(name="data", node=OLD, force=True), CONTEXT)
        await self.clock.advance(SETTLE_S)
        return list(reply.warnings)


@pytest.fixture
async def swarm() -> AsyncIterator[Swarm]:
    swarm = Swarm()
    await swarm.start(nodes=1)
    await swarm.trust(swarm.pki.root_pem)
    yield swarm
    await swarm.stop()


async def used(swarm: Swarm, **more: Any) -> None:
    """A removed service has left its data on h1, and h2 is empty."""
    await swarm.up(**more)
    await swarm.agents.add_node("h2")
    await swarm.down()


async def test_all_services_and_replicas_of_a_project_go_to_its_one_volume(swarm: Swarm) -> None:
    await swarm.agents.add_node("h2")
    await swarm.up(replicas=3)
    await swarm.up("worker")
    assert len({*swarm.hosts_of(), *swarm.hosts_of("worker")}) == 1
    assert len(swarm.hosts_of()) == 3


async def test_replicas_that_ask_for_several_hosts_have_a_volume_on_each(swarm: Swarm) -> None:
    await swarm.agents.add_node("h2")
    await swarm.up(replicas=2, placement=Placement(max_replicas=1))
    assert swarm.hosts_of() == ["h1", "h2"]


@pytest.mark.parametrize("name", ["db", "renamed"])
async def test_after_down_a_project_waits_for_the_host_with_its_data(swarm: Swarm, name: str) -> None:
    await used(swarm)
    uid = swarm.volume().uid
    await swarm.agents.set_availability(OLD, NodeAvailability.PAUSE)
    await swarm.up(name)
    assert swarm.hosts_of(name) == []
    view = swarm.store.view
    (task,) = swarm.tasks(view.services.find(name))
    why = why_task(task, await take_snapshot(view, view, Slices(swarm.clock)))
    assert re.search(
        r"'pyswarm volume move h1/data h\d', or start empty with 'pyswarm volume rm h1/data'$", why.text
    )
    await swarm.agents.set_availability(OLD, NodeAvailability.ACTIVE)
    await swarm.clock.advance(SETTLE_S)
    assert (swarm.hosts_of(name), swarm.volume().uid) == (["h1"], uid)


async def test_a_free_service_does_not_wait_for_a_deleted_volume(swarm: Swarm) -> None:
    await swarm.up(pyswarm=ServiceExtras(volume_placement="free"))
    await swarm.scale(0)
    await swarm.delete_on_host()
    await swarm.scale(1)
    assert (swarm.hosts_of(), list(missing_volumes(swarm.store.view))) == (["h1"], [])


async def test_a_volume_that_was_deleted_after_down_is_reported_and_awaited(swarm: Swarm) -> None:
    await used(swarm)
    await swarm.back_up()
    await swarm.delete_on_host()
    ((_, problem),) = missing_volumes(swarm.store.view)
    restore = f"pyswarm volume restore --replace {BACKUP_ID} h1/data"
    assert (problem.severity, problem.commands) == (Severity.WARNING, (restore,))
    await swarm.up()
    assert swarm.hosts_of() == []
    assert "volume data is missing on h1: continue from its newest backup (which loses the" in swarm.error()
    assert f" UTC) with '{restore}'" in swarm.error()
    assert "start empty with 'pyswarm volume rm h1/data'" in swarm.error()
    swarm.engines[OLD].stored["data"] = VolumeInfo(name="data", driver="local", labels={VOLUME_LABEL: ""})
    await swarm.clock.advance(2 * SETTLE_S)
    assert swarm.hosts_of() == ["h1"]


async def test_only_a_removal_lets_a_project_start_without_a_removed_host(swarm: Swarm) -> None:
    await used(swarm)
    await swarm.back_up()
    uid = swarm.volume().uid
    await swarm.lose()
    notes = await swarm.nodes.remove(OLD, force=False)
    assert f"'pyswarm node failover {OLD}', or start empty with 'pyswarm volume rm --force {OLD}/data'" in notes[1]
    await swarm.up()
    assert swarm.hosts_of() == []
    assert notes[1].removeprefix("volume data: ") in swarm.error()
    (note,) = await swarm.give_up()
    assert f"had the data of db; its newest backup stays: 'pyswarm volume restore {BACKUP_ID} data'" in note
    assert swarm.hosts_of() == ["h2"]
    assert swarm.volume("node-h2").uid not in ("", uid)
    assert not swarm.store.view.backups.find(BACKUP_ID).is_default, "the last backup must not expire"


async def test_the_removal_of_a_lost_volume_keeps_its_backup_in_the_newest_set(swarm: Swarm) -> None:
    await used(swarm)
    uid = swarm.volume().uid
    for day, members in enumerate(((uid, "wal"), (uid, "wal"), (uid,), (uid,)), 1):
        at = datetime(2020, 1, day, tzinfo=UTC)
        for member in members:
            backup = Backup(
                id=f"{'data' if member == uid else member}-{day}",
                snapshot=Snapshot(id=str(day) * 64),
                repository=Repository(node_id="node-h2", volume_id=member),
                started_at=at,
                is_default=True,
                backup_set=dict.fromkeys(members, at) if len(members) > 1 else {},
            )
            await swarm.store.update(lambda tx, backup=backup: tx.create(backup))
    await swarm.lose()
    await swarm.give_up()
    assert {each.id for each in swarm.store.view.backups.values() if not each.is_default} == {"data-2", "data-4"}


async def test_a_host_that_joins_again_after_down_and_its_removal_brings_the_same_volume(swarm: Swarm) -> None:
    await used(swarm)
    uid, proof = swarm.volume().uid, swarm.proof()
    await swarm.lose()
    await swarm.nodes.remove(OLD, force=False)
    await swarm.up()
    await swarm.join("again", proof)
    assert (swarm.hosts_of(), swarm.volume("node-again").uid) == (["again"], uid)


async def test_a_node_with_the_last_backup_of_a_lost_volume_is_removed_only_with_force(swarm: Swarm) -> None:
    await used(swarm)
    await swarm.back_up()
    await swarm.delete_on_host()
    await swarm.agents.lose("node-h2")
    with pytest.raises(FailedPrecondition, match="has the last standby or backup of the lost volume h1/data"):
        await swarm.nodes.remove("node-h2", force=False)
    assert "node-h2" in swarm.store.view.nodes


async def test_a_removed_volume_that_is_restored_under_its_name_has_its_backups_again(swarm: Swarm) -> None:
    await used(swarm)
    await swarm.back_up()
    backup = replace(swarm.store.view.backups.find(BACKUP_ID), spec=BackupSpec(name="data"))

    async def copies_after_restore(name: str) -> int:
        new = Volume(id="new", spec=VolumeSpec(name=name))
        return await swarm.store.update(lambda tx: len(Dataset(with_history(tx, new, backup)).copies(tx.view)))

    assert await copies_after_restore("data") == 0, "the original still exists"
    await swarm.give_up()
    assert [await copies_after_restore(name) for name in ("data", "other")] == [1, 0]


async def earlier_release(swarm: Swarm, **claims: str) -> None:
    """Stores a plain volume as release 0.3 did, on each host with the claim of that removed service, if any."""
    await swarm.agents.add_node("h2")

    def build(tx: Transaction) -> None:
        for host, service in claims.items():
            node_id, left = f"node-{host}", (VolumeClaim(service_name=service, slot=1),) if service else ()
            swarm.has(node_id, "data")
            tx.create(
                Volume(id=volume_id(node_id, "data"), spec=VolumeSpec(name="data"), node_id=node_id, claims=left)
            )

    await swarm.store.update(build)
    await swarm.clock.advance(SETTLE_S)


async def test_a_plain_volume_of_the_last_release_gets_an_identity(swarm: Swarm) -> None:
    await earlier_release(swarm, h1="db")
    assert (bool(swarm.volume().uid), swarm.volume().has_data) == (True, True)


@pytest.mark.parametrize("other", ["", "worker"])
async def test_of_two_volumes_of_the_last_release_a_service_keeps_the_one_it_had(swarm: Swarm, other: str) -> None:
    await earlier_release(swarm, h1=other, h2="db")
    await swarm.up()
    assert swarm.hosts_of() == ["h2"]


async def test_a_new_service_does_not_guess_between_two_volumes(swarm: Swarm) -> None:
    await earlier_release(swarm, h1="one", h2="two")
    await swarm.up()
    assert "there is a volume data on each of h1, h2" in swarm.error()
    await swarm.give_up()
    assert swarm.hosts_of() == ["h2"]


def test_the_encoding_of_a_missing_volume_has_not_changed() -> None:
    volume = entry.decode_object("volume", msgspec.Raw(bytes.fromhex(GOLDEN.read_text())))
    assert volume == Volume(id="v", is_missing=True)


def test_the_encoding_of_a_found_volume_has_not_changed() -> None:
    golden = GOLDEN.with_name("found_volume_v4.hex").read_text()
    volume = entry.decode_object("volume", msgspec.Raw(bytes.fromhex(golden)))
    assert volume == Volume(id="v", is_missing=True, found_on=("n",))

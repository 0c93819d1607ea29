"""The managers' list of backups follows the stores, which are directories here."""

import asyncio
import hashlib
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.managers import eventually
from support.state_objects import add
from support.store import local_store

from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.backupstores.keys import new_recovery_key, swarm_id
from pyswarm.common.backupstores.record_files import encode_record, record_name
from pyswarm.common.backupstores.requests import StoreRequest, execute
from pyswarm.common.errors import Unavailable
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.types import Cluster, Node, NodeState, NodeStatus
from pyswarm.common.types.backup import Backup, BackupSpec, BackupState, Snapshot
from pyswarm.common.types.backup_store import BackupStore, BackupStores, Repository, RepositoryAccess
from pyswarm.common.types.operation import OperationSpec, OperationState
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.conversion import Conversion
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping.catalog import BackupCatalog
from pyswarm.manager.volume_data.backups.verifying import damage
from pyswarm.manager.volume_data.operations import steps

KEY = new_recovery_key()
ON_DISK, IN_S3 = Repository(node_id="h2", volume_id="u"), Repository(store="offsite", volume_id="u")


def node(node_id: str, state: NodeState = NodeState.READY) -> Node:
    return Node(id=node_id, status=NodeStatus(state=state))


class Stores:
    """A directory for each store."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.away: set[str] = set()

    async def send(self, repository: Repository, request: StoreRequest, body: bytes) -> bytes:
        name = repository.store or repository.node_id
        if name in self.away:
            raise Unavailable(f"cannot reach {name}")
        disk = DiskStore(self.directory / name, name, lambda: 2**30)
        return execute(disk, repository.directory, RepositoryAccess.DELETE, request, body)

    def snapshot(self, backup: Backup) -> Path:
        where = backup.repository
        repository = self.directory / (where.store or where.node_id) / "volumes" / where.directory
        return repository / "snapshots" / backup.snapshot.id

    def records(self, name: str) -> list[Path]:
        return sorted((self.directory / name).glob("records/*/*"))

    def write(self, name: str, repository: Repository = ON_DISK) -> Backup:
        """Leaves what restic would, and returns its backup."""
        snapshot = Snapshot(id=hashlib.sha256(name.encode()).hexdigest())
        backup = Backup(id=name, snapshot=snapshot, spec=BackupSpec(name="ledger"), repository=repository)
        path = self.snapshot(backup)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(name)
        (path.parents[1] / "config").write_text("config")
        return backup

    @asynccontextmanager
    async def swarm(self, *objects: Stored) -> AsyncIterator[Store]:
        """A leader that knows these objects, once it has read the stores."""
        store, _ = local_store(SystemClock())
        stores = BackupStores(recovery_key=KEY, stores=(BackupStore(name="offsite"),))
        await add(store, Cluster(id="c", backup_stores=stores), *objects)
        await Conversion(store, SystemClock()).before_loops()
        self.catalog = BackupCatalog(store, SystemClock(), self.send)
        running = asyncio.create_task(self.catalog.run())
        try:
            await self.read()
            yield store
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)

    async def read(self) -> tuple[str, ...]:
        async with asyncio.timeout(30):
            while True:
                try:
                    return await self.catalog.wait_until_read()
                except Unavailable:
                    await asyncio.sleep(0)


@pytest.fixture
def stores(tmp_path: Path) -> Stores:
    return Stores(tmp_path)


def states(store: Store) -> dict[str, str]:
    return {backup.id: backup.state.value for backup in records.listed(store.view)}


@pytest.mark.parametrize("repository", [ON_DISK, IN_S3])
async def test_a_restored_swarm_learns_what_has_happened_since(stores: Stores, repository: Repository) -> None:
    place = repository.store or repository.node_id
    earlier = [stores.write(name, repository) for name in ("kept", "pruned", "removed", "damaged")]
    async with stores.swarm(node("h2"), *earlier) as store:
        assert len(stores.records(place)) == 4
        assert not any(b"ledger" in path.read_bytes() for path in stores.records(place))
        before = set(stores.records(place))
        unknown = stores.write("unknown", replace(repository, volume_id="new"))

        def go_on(tx: Transaction) -> None:
            tx.create(stores.write("newer", replace(repository, generation=1)))
            tx.create(unknown)
            stores.snapshot(earlier[1]).unlink()
            tx.delete(tx.view.backups.find("pruned"))
            tx.update(replace(tx.view.backups.find("removed"), is_removed=True))
            tx.update(damage.marked(tx.view.backups.find("damaged"), BackupState.DAMAGED, tx.now))

        await store.update(go_on)
        await eventually(lambda: len(before.intersection(stores.records(place))) == 1, "records are replaced")

    async with stores.swarm(node("h2"), *earlier) as store:
        assert states(store) == {"kept": "good", "newer": "good", "unknown": "good", "damaged": "damaged"}
        assert store.view.backups.find("newer").repository == replace(repository, generation=1)
        assert store.view.backups.find("removed").is_removed


async def test_a_host_that_returns_later_brings_its_backups(stores: Stores) -> None:
    async with stores.swarm(node("h2"), stores.write("a")):
        pass
    async with stores.swarm(node("h2", state=NodeState.DOWN)) as store:
        assert states(store) == {}
        ready = NodeStatus(state=NodeState.READY)
        await store.update(lambda tx: tx.update(replace(tx.view.nodes.find("h2"), status=ready)))
        await eventually(lambda: states(store) == {"a": "good"}, "the backup is found")


async def test_a_host_that_joins_again_is_known_by_its_records(stores: Stores) -> None:
    async with stores.swarm(node("h2"), stores.write("newer")):
        pass
    (stores.directory / "h2").rename(stores.directory / "rejoined")
    pruned = Backup(id="pruned", snapshot=Snapshot(id="a" * 64), repository=ON_DISK)
    async with stores.swarm(node("h2", state=NodeState.DOWN), pruned) as store:
        await add(store, node("rejoined"))
        await eventually(lambda: states(store) == {"newer": "good"}, "the list follows the disk")
        assert store.view.backups.find("newer").repository.node_id == "rejoined"


async def test_backups_without_records_go_to_the_new_node_that_has_their_snapshot(stores: Stores) -> None:
    backups = [stores.write("a"), stores.write("b")]
    for name in ("reader", "other", "rejoined"):
        shutil.copytree(stores.directory / "h2", stores.directory / name)
    for path in stores.directory.glob("other/volumes/u/snapshots/*"):
        path.write_text("something else")
    async with stores.swarm(node("reader"), *backups) as store:
        await add(store, node("empty"), node("other"))
        await stores.read()
        assert {backup.repository.node_id for backup in store.view.backups.values()} == {"h2"}
        await add(store, node("rejoined"))
        await eventually(lambda: len(stores.records("rejoined")) == 2, "they get records")
        assert {backup.repository.node_id for backup in store.view.backups.values()} == {"rejoined"}


async def test_only_an_unchanged_record_of_this_swarm_counts_and_only_for_its_volume(stores: Stores) -> None:
    directory = stores.directory / "h2" / "records" / swarm_id(KEY)
    directory.mkdir(parents=True)
    foreign, altered, empty, moved, true = map(stores.write, ("foreign", "altered", "empty", "moved", "true"))
    content = encode_record(KEY, altered)
    stores.write("moved", replace(ON_DISK, volume_id="other"))
    stores.snapshot(moved).unlink()
    for backup, data in (
        (foreign, encode_record(new_recovery_key(), foreign)),
        (altered, content[:-1] + bytes([content[-1] ^ 1])),
        (empty, b""),
        (moved, encode_record(KEY, moved)),
        (true, encode_record(KEY, true)),
    ):
        (directory / record_name(KEY, backup)).write_bytes(data)
    async with stores.swarm(node("h2")) as store:
        assert states(store) == {"true": "good"}


async def test_an_old_record_does_not_make_a_damaged_backup_good(stores: Stores) -> None:
    backup = stores.write("a")
    async with stores.swarm(node("h2"), backup) as store:
        (old,), now = stores.records("h2"), store.view.backups.find("a").created_at
    async with stores.swarm(node("h2"), damage.marked(backup, BackupState.DAMAGED, now)) as store:
        assert states(store) == {"a": "damaged"}
        assert old not in stores.records("h2")


@pytest.mark.parametrize("lost", ["volumes/u/snapshots", "volumes", "."])
async def test_a_backup_whose_files_are_gone_is_missing_until_they_return(stores: Stores, lost: str) -> None:
    backup = stores.write("a")
    async with stores.swarm(node("h2"), backup):
        shutil.rmtree(stores.directory / "h2" / lost)
    async with stores.swarm(node("h2"), backup) as store:
        assert states(store) == {"a": "missing"}
        backup = store.view.backups.find("a")
    stores.write("a")
    async with stores.swarm(node("h2"), backup) as store:
        assert states(store) == {"a": "suspect"}


async def test_a_store_that_is_away_changes_nothing_and_holds_no_backup_up(stores: Stores) -> None:
    stores.away.add("h2")
    async with stores.swarm(node("h2")) as store:

        def back_up(tx: Transaction) -> str:
            tx.create(stores.write("a"))
            op = steps.begin(
                tx, OperationSpec(kind=records.BACKUP), records.RepositoryUser(repository=ON_DISK), ""
            )
            tx.update(replace(op, is_committed=True))
            return op.id

        op_id = await store.update(back_up)
        await eventually(lambda: store.view.operations.find(op_id).state is OperationState.COMPLETED, "it ends")
        assert "cannot reach h2" in store.view.operations.find(op_id).warnings[0]
        assert states(store) == {"a": "good"}
        assert await stores.read() == ("h2",)
        stores.away.clear()
        await eventually(lambda: len(stores.records("h2")) == 1, "the record is written later")
        assert await stores.read() == ()

"""An operator of one stack reaches only that stack's backups, through the real gateway and manager."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from support.stack_world import MINE, StackWorld, labels, stack_world

from pyswarm.common.types.backup import Backup, BackupSpec, ForeignBackup, Snapshot
from pyswarm.common.types.backup_store import BackupStore, Repository
from pyswarm.manager.consensus.state import Transaction

OWN, FOREIGN, MISSING = "a" * 25, "b" * 25, "c" * 25


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[StackWorld]:
    def create(tx: Transaction) -> None:
        for backup_id, stack in ((OWN, MINE), (FOREIGN, "blog")):
            spec = BackupSpec(name=f"{stack}_data", hostname="h1", labels=labels(stack))
            repository = Repository(store="offsite", volume_id=backup_id)
            tx.create(Backup(id=backup_id, snapshot=Snapshot(id="0" * 64), spec=spec, repository=repository))

    async with stack_world(tmp_path) as made:
        await made.store.update(create)
        yield made


async def test_the_backups_of_other_stacks_do_not_exist(world: StackWorld) -> None:
    assert [backup["ID"] for backup in (await world.operator("GET", "/pyswarm/backups")).json] == [OWN]
    for method, path in (
        ("POST", "/pyswarm/backups/@/verify"),
        ("POST", "/pyswarm/backups/@/download"),
        ("POST", "/pyswarm/volumes/shop_copy/restore?backup=@"),
        ("DELETE", "/pyswarm/backups/@"),
    ):
        foreign, missing = [await world.operator(method, path.replace("@", ref), {}) for ref in (FOREIGN, MISSING)]
        assert (foreign.status, foreign.text.replace(FOREIGN, MISSING)) == (404, missing.text)

    download = (await world.admin("POST", f"/pyswarm/backups/{FOREIGN}/download")).json
    for method in ("GET", "PUT"):
        path = f"/pyswarm/operations/{download['ID']}/archive?node={download['NodeID']}"
        assert (await world.operator(method, path)).status == 404

    assert (await world.operator("POST", f"/pyswarm/volumes/blog_copy/restore?backup={OWN}", {})).status == 403
    assert (await world.operator("DELETE", f"/pyswarm/backups/{OWN}")).status == 204
    assert [backup["ID"] for backup in (await world.admin("GET", "/pyswarm/backups")).json] == [FOREIGN]


async def test_the_backups_of_other_stacks_in_a_read_only_store_do_not_exist(world: StackWorld) -> None:
    def move_to_other_swarm(tx: Transaction) -> None:
        assert tx.view.cluster is not None
        stores = replace(tx.view.cluster.backup_stores, read_only=(BackupStore("offsite", recovery_key="key"),))
        tx.update(replace(tx.view.cluster, backup_stores=stores))
        for backup in list(tx.view.backups.values()):
            tx.delete(backup)
            tx.create(ForeignBackup(id=f"offsite/{backup.id}", backup=replace(backup, is_foreign=True)))

    await world.store.update(move_to_other_swarm)
    assert [backup["ID"] for backup in (await world.operator("GET", "/pyswarm/backups")).json] == [OWN]
    assert (await world.operator("POST", f"/pyswarm/backups/{FOREIGN}/download")).status == 404
    assert "ID" in (await world.operator("POST", f"/pyswarm/backups/{OWN}/download")).json

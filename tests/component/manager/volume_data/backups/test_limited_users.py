"""An operator of one stack reaches only that stack's backups, through the real gateway and manager."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.stack_world import MINE, StackWorld, labels, stack_world

from pyswarm.common.types.backup import Backup, BackupSpec, Snapshot
from pyswarm.common.types.backup_store import Repository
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

"""Backups of a swarm's log, and managers on other hosts that are restored from them."""

import socket
import tarfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from fuzz.recorded import VERSIONS, archive_of
from msgspec.structs import replace
from support.raft_cluster import Network as RaftNetwork
from support.raft_cluster import Sender, eventually
from support.state_objects import add, service
from support.store import local_store
from support.stored_data import PASSPHRASE

from pyswarm.agent.engine import ContainerInfo
from pyswarm.common.backups.swarm_file import SwarmBackupFile, decode_backup, encode_backup
from pyswarm.common.errors import FailedPrecondition, InvalidArgument
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.encrypted_backup import decrypt_backup
from pyswarm.common.types import Node, NodeAvailability, NodeDescription, NodeRole, NodeState, VolumeInfo
from pyswarm.common.types import Volume as KeptVolume
from pyswarm.common.types.backup import Backup as VolumeBackup
from pyswarm.common.types.backup import Snapshot
from pyswarm.common.types.backup_store import Repository
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.volume import VolumeSpec
from pyswarm.daemon.cleaning import _refuse_manager
from pyswarm.daemon.membership.manager_folder import finish_put_aside, put_aside, refuse_data
from pyswarm.daemon.membership.new_cluster import new_cluster
from pyswarm.daemon.membership.restore import (
    FormerNode,
    find_former_node,
    managers_elsewhere,
    refuse_second_swarm,
    restored_node,
    state_of,
    write_manager,
)
from pyswarm.daemon.state import Folders, Membership, load_membership
from pyswarm.manager.cluster.membership.rescue import RESTORED_GRACE_S, carry_out, grace_left_s
from pyswarm.manager.consensus.raft import Keyring, Member, RaftConfig, RaftNode
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.control.swarm_backups import backup_of_folder, make_backup

CLOCK = SystemClock()
ADDR, LISTEN = "192.0.2.1", "0.0.0.0:2377"
H1 = NodeDescription(hostname="h1")


@asynccontextmanager
async def manager(folders: Folders, me: Membership, order_id: str = "") -> AsyncIterator[tuple[Store, RaftNode]]:
    """The store and log of a manager that leads."""
    store = Store(CLOCK)
    config = RaftConfig(
        str(folders.raft), me.node_id, me.manager_addr, cluster_id=me.cluster_id, force_new_cluster=order_id
    )
    initial = None if folders.raft.exists() else [Member(me.node_id, me.manager_addr)]
    raft = RaftNode(config, store, Sender(RaftNetwork(), me.node_id), initial_members=initial)
    store.bind(raft.propose)
    await raft.start()
    try:
        await eventually(lambda: raft.is_leader)
        yield store, raft
    finally:
        await raft.stop()
        await store.close()


@pytest.fixture
async def saved(tmp_path: Path) -> tuple[Folders, SwarmBackupFile]:
    """A swarm of h1, which is gone, and h2; the folder of its manager, and a backup."""
    folders = Folders(str(tmp_path / "old"), str(tmp_path / "old-run"))
    me, _, first = new_cluster(ADDR, LISTEN, NodeAvailability.ACTIVE, (), 0, 4789, H1, InitOptions())
    async with manager(folders, me) as (store, raft):
        h2 = Node(id="n2", description=NodeDescription(hostname="h2"), mesh_index=2)
        await add(store, first.cluster, replace(first.node, mesh_index=1), h2, service("s1", "web"))
        return folders, decode_backup(encode_backup(await make_backup(store, raft, CLOCK)))


async def test_a_restored_swarm_goes_on_with_a_new_manager(
    saved: tuple[Folders, SwarmBackupFile], tmp_path: Path
) -> None:
    _, backup = saved
    view, cluster = state_of(backup, CLOCK)
    me, identity, order = await restored_node(cluster, None, ADDR, LISTEN, H1)
    folders = Folders(str(tmp_path / "new"), str(tmp_path / "new-run"))
    write_manager(folders, backup, me, order, Keyring(folders.raft, Disk()))
    async with manager(folders, me, order.id) as (store, raft):
        # The swarm may have had many leaders after the backup.
        assert raft.term > backup.head.term + 10_000
        await carry_out(store, folders.rescue_order, me.node_id, me.manager_addr)
        nodes = {node.id: node for node in store.view.nodes.values()}
        assert [node.id for node in store.view.nodes.managers()] == [me.node_id]
        assert nodes[me.node_id].mesh_index == 3
        (old,) = (node for node in view.nodes.values() if node.description.hostname == "h1")
        # The new host has the old one's address, so the old node is marked as down at once.
        assert (nodes[old.id].status.state, nodes[old.id].spec.role) == (NodeState.DOWN, NodeRole.WORKER)
        assert nodes["n2"].status.state is NodeState.UNKNOWN
        await add(store, service("s2", "later"))
    # The swarm's other nodes accept this one's certificate.
    assert identity.ca_pem == cluster.root_ca_cert
    assert (identity.node_id, identity.role, identity.cluster_id) == (me.node_id, "manager", cluster.id)
    async with manager(folders, me, order.id) as (store, _):
        assert {each.spec.name for each in store.view.services.values()} == {"web", "later"}


@pytest.mark.parametrize("version", VERSIONS)
async def test_the_recorded_backup_of_each_release_is_restored(version: str, tmp_path: Path) -> None:
    with tarfile.open(archive_of(version)) as archive:
        file = archive.extractfile("./swarm.backup")
        assert file is not None
        await check_restore(file.read(), tmp_path)


async def test_a_backup_in_the_first_format_is_restored(tmp_path: Path) -> None:
    """Release 0.1 made no backups. A leader of 0.2 has made this one while the other manager ran 0.1."""
    await check_restore((Path(__file__).parents[3] / "golden" / "format_1.backup").read_bytes(), tmp_path)


async def check_restore(content: bytes, tmp_path: Path) -> None:
    """Asserts that a new manager has the services and secrets of an encrypted backup, and stores changes."""
    backup = decode_backup(decrypt_backup(content, PASSPHRASE, "swarm.backup"))
    view, cluster = state_of(backup, CLOCK)
    me, _, order = await restored_node(cluster, None, ADDR, LISTEN, H1)
    folders = Folders(str(tmp_path / "new"), str(tmp_path / "new-run"))
    write_manager(folders, backup, me, order, Keyring(folders.raft, Disk()))
    async with manager(folders, me, order.id) as (store, _):
        await carry_out(store, folders.rescue_order, me.node_id, me.manager_addr)
        await add(store, service("s2", "later"))
    async with manager(folders, me, order.id) as (store, _):
        assert [node.id for node in store.view.nodes.managers()] == [me.node_id]
        specs = {found.id: found.spec for found in view.services.values()}
        assert specs
        assert {found.id: found.spec for found in store.view.services.values() if found.id != "s2"} == specs
        assert list(store.view.secrets.values()) == list(view.secrets.values())
        assert store.view.services.get("s2") is not None


async def test_a_swarm_is_not_restored_while_a_manager_answers(saved: tuple[Folders, SwarmBackupFile]) -> None:
    view, _ = state_of(saved[1], CLOCK)
    assert managers_elsewhere(view, {ADDR}) == {}
    assert managers_elsewhere(view, {"192.0.2.7"}) == {f"{ADDR}:2377": "h1"}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        addr = "{}:{}".format(*listener.getsockname())
        with pytest.raises(FailedPrecondition, match=rf"h1 \({addr}\), a manager of this swarm, still answers"):
            await refuse_second_swarm({addr: "h1"})
    await refuse_second_swarm({addr: "h1"})


async def test_workers_of_a_restored_swarm_get_time(
    saved: tuple[Folders, SwarmBackupFile], tmp_path: Path
) -> None:
    assert grace_left_s(tmp_path / "restored", 0.0) == 0.0
    _, backup = saved
    me, _, order = await restored_node(state_of(backup, CLOCK)[1], None, ADDR, LISTEN, H1)
    folders = Folders(str(tmp_path / "new"), str(tmp_path / "new-run"))
    write_manager(folders, backup, me, order, Keyring(folders.raft, Disk()))
    left_s = grace_left_s(folders.manager / "restored", CLOCK.now())
    assert RESTORED_GRACE_S - 60 < left_s <= RESTORED_GRACE_S
    assert grace_left_s(folders.manager / "restored", CLOCK.now() + RESTORED_GRACE_S) <= 0
    assert grace_left_s(folders.manager / "restored", CLOCK.now() - 7200) == RESTORED_GRACE_S


async def test_a_backup_is_made_from_the_folder_of_a_lost_manager(saved: tuple[Folders, SwarmBackupFile]) -> None:
    folders, backup = saved
    found, _ = state_of(backup_of_folder(folders.raft, CLOCK), CLOCK)
    view, _ = state_of(backup, CLOCK)
    for kind in ("nodes", "services", "clusters"):
        assert list(getattr(found, kind).values()) == list(getattr(view, kind).values())
    with pytest.raises(FailedPrecondition, match="holds a manager's data, and this host is in no swarm"):
        refuse_data(folders)


def test_a_backup_without_a_swarm_is_refused(saved: tuple[Folders, SwarmBackupFile]) -> None:
    _, backup = saved
    with pytest.raises(InvalidArgument, match="holds no swarm"):
        state_of(SwarmBackupFile(backup.head, Store(CLOCK).snapshot()()), CLOCK)


class Contents:
    """An engine's containers, by the node that they were made for, and its volumes."""

    def __init__(self, containers: dict[str, int], *volumes: str) -> None:
        self._containers, self._volumes = containers, volumes

    async def all_of_ours(self) -> list[ContainerInfo]:
        return [ContainerInfo(id=node, name="", task_id="") for node in self._containers]

    async def containers(self, node_id: str) -> list[ContainerInfo]:
        return [
            ContainerInfo(id=str(each), name="", task_id="") for each in range(self._containers.get(node_id, 0))
        ]

    async def volumes(self, _name: str = "") -> list[VolumeInfo]:
        return [VolumeInfo(name=name) for name in self._volumes]


async def test_a_host_is_recognised_as_a_node_by_its_containers_or_data(
    saved: tuple[Folders, SwarmBackupFile],
) -> None:
    _, backup = saved
    store, proposer = local_store(CLOCK)
    store.restore(backup.state, backup.head.index)
    proposer.index = backup.head.index
    view = store.view
    h2 = view.nodes.find("n2")
    assert await find_former_node(Contents({"n2": 1, "else": 1}), view, "renamed") == FormerNode(
        h2, has_containers=True
    )
    # A worker without data may still run, under the same name.
    assert await find_former_node(Contents({"else": 1}), view, "h2") == FormerNode(None, has_containers=False)
    assert (await find_former_node(Contents({}), view, "h1")).node in view.nodes.managers()
    assert await find_former_node(Contents({}), view, "h3") == FormerNode(None, has_containers=False)
    await add(store, KeptVolume(id="v1", spec=VolumeSpec(name="data"), node_id="n2"))
    assert (await find_former_node(Contents({}, "data", "more"), view, "h2")).node == h2
    # A new host with the old name would start databases without their data.
    assert (await find_former_node(Contents({}, "more"), view, "h2")).node is None
    # That a path has files does not show that they are the node's.
    await add(store, KeptVolume(id="v2", spec=VolumeSpec(name=str(Path(__file__).parent)), node_id="n2"))
    assert (await find_former_node(Contents({}, "data"), view, "h2")).node is None


@pytest.mark.parametrize("copy", ["standby", "backup"])
async def test_a_new_host_does_not_become_the_manager_that_kept_copies_of_volumes(
    saved: tuple[Folders, SwarmBackupFile], copy: str
) -> None:
    _, backup = saved
    store, proposer = local_store(CLOCK)
    store.restore(backup.state, backup.head.index)
    proposer.index = backup.head.index
    h1 = store.view.nodes.find("h1")
    if copy == "standby":
        standby = Replication(standby_node_id=h1.id)
        await add(store, KeptVolume(id="v1", spec=VolumeSpec(name="data"), node_id="n2", replication=standby))
    else:
        on_disk = Repository(node_id=h1.id, volume_id="v1")
        await add(store, VolumeBackup(id="b1", snapshot=Snapshot(id="0" * 64), repository=on_disk))
    assert (await find_former_node(Contents({}), store.view, "h1")).node is None


def test_folders_that_were_moved_aside_are_put_back_after_a_failure_or_a_crash(tmp_path: Path) -> None:
    folder = tmp_path / "manager"

    def fill(text: str) -> None:
        folder.mkdir()
        (folder / "file").write_text(text)

    fill("old")
    with suppress(ZeroDivisionError), put_aside(folder):
        fill("new")
        raise ZeroDivisionError
    assert (folder / "file").read_text() == "old"
    with put_aside(folder):
        fill("new")
    assert [path.name for path in tmp_path.iterdir()] == ["manager"]
    for done, left in ((False, "old"), (True, "new")):
        (folder / "file").write_text("old")
        folder.rename(tmp_path / "manager.before")
        fill("new")
        finish_put_aside(folder, done=done)
        assert (folder / "file").read_text() == left
        assert [path.name for path in tmp_path.iterdir()] == ["manager"]


async def test_a_restored_managers_folder_is_not_cleaned_away(
    saved: tuple[Folders, SwarmBackupFile],
) -> None:
    folders, _ = saved
    assert load_membership(folders) is None
    with pytest.raises(FailedPrecondition, match="whose state may be lost with it"):
        _refuse_manager(folders)

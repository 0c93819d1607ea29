"""On a simulated swarm: a deletion goes into the trash, and the command that it prints brings the volume back."""

import re
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.agents import IMAGE_PATHS
from support.simulated.host import Directory, Host
from support.simulated.world import PROJECT, World

from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.errors import AlreadyExists, Unavailable
from pyswarm.common.types import Volume, VolumeQuery
from pyswarm.common.types.copies import SetAside, SetAsideReason, Undeletion

pytestmark = pytest.mark.slow

NAME, WAL = f"{PROJECT}_data", f"{PROJECT}_wal"
OLD, NEW = (1, 2), (7,)
SIZED = {"driver_opts": {"size": "1G"}}


def run(world: World, command: str, *, is_ok: bool = True) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(5)
    return outcome.output


def advice(output: str, verb: str = "undelete") -> str:
    (command,) = re.findall(rf"'pyswarm (volume {verb} [^']*)'", output)
    return str(command)


def up(world: World, writes: tuple[int, ...] | None, on: str = "", **volumes: dict[str, Any]) -> Host:
    """Deploys a database with these volumes, gives them the ``writes``, and returns its host."""
    volumes = volumes or {"data": {}}
    service: dict[str, Any] = {"image": "db", "pull_policy": "never"}
    service["volumes"] = [f"{key}:/{key}" for key in volumes]
    if on:
        service["deploy"] = {"placement": {"constraints": [f"node.hostname=={on}"]}}
    world.write_project({"db": service}, volumes)
    run(world, "compose up -d")
    (host,) = (host for host in world.hosts if host.users(NAME))
    if writes is not None:
        for key in volumes:
            host.volumes[f"{PROJECT}_{key}"].data = writes
    return host


def record(world: World, name: str = NAME) -> Volume:
    (volume,) = world.store.view.volumes.named(name)
    return volume


def all_data(host: Host) -> list[tuple[int, ...]]:
    return sorted(directory.data for directory in host.volumes.values())


def test_one_printed_command_undoes_down_and_the_volumes_keep_their_identity(world: World) -> None:
    volumes: dict[str, Any] = {"data": {"driver_opts": {"size": "1G", "standby": "1"}}, "wal": {}}
    host = up(world, OLD, **volumes)
    run(world, f"volume update {NAME} --backup-every 1h")
    world.wait(60)
    before = [record(world, name) for name in (NAME, WAL)]
    undo = advice(run(world, "compose down -v"))
    world.wait(60)
    assert not host.volumes
    assert not any(other.standbys for other in world.hosts)
    assert run(world, undo).split() == [f"{host.name}/{NAME}", f"{host.name}/{WAL}"]
    assert up(world, None, **volumes) is host
    world.wait(60)
    assert all_data(host) == [OLD, OLD]
    for former in before:
        volume = record(world, former.spec.name)
        assert (volume.uid, volume.settings, volume.provenance) == (former.uid, former.settings, former.provenance)
    assert record(world).replication.copied_at is not None
    assert all(backup.expires_at is None for backup in world.store.view.backups.values())
    run(world, "compose down -v")
    assert not host.volumes


def test_the_printed_undo_means_its_own_deletion(world: World) -> None:
    host = up(world, OLD, "h1")
    first = advice(run(world, "compose down -v"))
    up(world, NEW, "h1")
    run(world, "compose down -v")
    assert "the trash has 2 volumes" in run(world, f"volume undelete {NAME}", is_ok=False)
    run(world, first)
    assert all_data(host) == [OLD]
    assert "--replace" in run(world, f"volume undelete h1/{NAME}", is_ok=False)


@pytest.mark.parametrize(
    ("new_host", "declaration"),
    [("h1", {}), ("h2", {}), ("h1", SIZED)],
    ids=["in place", "other host", "other kind"],
)
def test_a_volume_whose_place_is_taken_is_swapped_in_once(
    world: World, new_host: str, declaration: dict[str, Any]
) -> None:
    former = up(world, OLD, "h1", data={}, wal={})
    undo = advice(run(world, "compose down -v"))
    host = up(world, NEW, new_host, data=declaration, wal={})
    swap = advice(run(world, undo, is_ok=False))
    assert len(former.trash) == 2
    for _ in range(2):
        assert f"{new_host}/{NAME}\n{new_host}/{WAL}\n" in run(world, swap)
        assert [host.volumes[name].data for name in (NAME, WAL)] == [OLD, OLD]
        assert host.users(NAME)
        kept = [directory for directory in host.volumes.values() if directory.data == NEW]
        assert [directory.set_aside is not None for directory in kept] == [True, True]
    run(world, "compose down -v")
    assert all_data(host).count(NEW) == 2


def test_a_swap_that_was_not_begun_is_finished_by_repeating_the_command(world: World) -> None:
    host = up(world, OLD, "h1")
    undo = advice(run(world, "compose down -v"))
    up(world, NEW, "h1")
    swap = advice(run(world, undo, is_ok=False))
    with mock.patch("pyswarm.cli.commands.volume.undelete._swap"):
        run(world, swap)
    world.run(world.elect())
    assert advice(run(world, undo, is_ok=False)) == swap
    run(world, swap)
    assert (host.volumes[NAME].data, all_data(host)) == (OLD, [OLD, NEW])


@pytest.mark.parametrize("is_done", [False, True], ids=["order lost", "answer lost"])
def test_an_interrupted_undeletion_starts_no_task_empty_and_can_be_repeated(world: World, is_done: bool) -> None:
    # A volume of Docker Compose lacks the label by which the swarm would recognize it unasked.
    world.hosts[1].volumes[NAME] = Directory(labels={COMPOSE_PROJECT_LABEL: PROJECT}, is_foreign=True)
    host = up(world, OLD)
    undo, undelete = advice(run(world, "compose down -v")), host.undelete_volume

    def fail(order: Undeletion) -> None:
        if is_done:
            undelete(order)
        raise Unavailable("the connection broke")

    with mock.patch.object(host, "undelete_volume", fail):
        run(world, undo, is_ok=False)
    world.run(world.elect())
    world.pyswarm("compose", "up", "-d")
    assert all(data == OLD for other in world.hosts for data in all_data(other))
    run(world, undo)
    assert up(world, None) is host
    assert all_data(host) == [OLD]


def test_a_refused_undeletion_leaves_no_record(world: World) -> None:
    host = up(world, OLD)
    uid, undo = record(world).uid, advice(run(world, "compose down -v"))
    with mock.patch.object(host, "undelete_volume", side_effect=AlreadyExists("a standby has that name")):
        run(world, undo, is_ok=False)
    assert not world.store.view.volumes
    run(world, undo)
    assert record(world).uid == uid


def test_a_volume_is_undeleted_although_the_swarm_has_forgotten_it(world: World) -> None:
    host = up(world, OLD, data=SIZED)
    before, undo = record(world), advice(run(world, "compose down -v"))
    world.run(world.store.update(lambda tx: tx.update(replace(tx.view.cluster, removed_volumes=()))))
    run(world, undo)
    assert (record(world).uid, record(world).settings) == (before.uid, before.settings)
    assert up(world, None, data=SIZED) is host


def test_a_volume_that_was_deleted_on_its_host_returns_to_its_record(world: World) -> None:
    host = up(world, OLD)
    uid = record(world).uid
    run(world, "compose down")
    host.remove_volume(VolumeQuery(name=NAME))
    world.wait(70)
    run(world, advice(run(world, "volume ls")))
    assert up(world, None) is host
    assert (record(world).uid, all_data(host)) == (uid, [OLD])


def test_a_stopped_service_finds_its_undeleted_volume(world: World) -> None:
    run(world, "service create -d --no-resolve-image --name db --mount src=data,dst=/data db")
    (host,) = (host for host in world.hosts if host.users("data"))
    host.volumes["data"].data = OLD
    run(world, "service scale -d db=0")
    world.wait(30)
    run(world, advice(run(world, "volume rm data")))
    assert "data" not in run(world, "volume prune -af")
    run(world, "service scale -d db=1")
    assert host.users("data")
    assert all_data(host) == [OLD]


@pytest.mark.parametrize("is_written", [True, False], ids=["written", "unwritten"])
@pytest.mark.parametrize("verb", ["undelete", "restore"])
def test_the_advice_for_the_volume_of_an_image_reaches_the_service_after_another_up(
    world: World, verb: str, is_written: bool
) -> None:
    image = "pg:17"
    world.describe_image(image, {"Volumes": {IMAGE_PATHS[image]: {}}})
    world.write_project({"db": {"image": image, "pull_policy": "never"}}, {})

    def mounted(writes: tuple[int, ...] = ()) -> tuple[int, ...]:
        ((host, container),) = ((host, found) for host in world.hosts for found in host.containers.values())
        (mount,) = container.task.spec.container_spec.mounts
        if writes:
            host.volumes[mount.source].data, container.written[mount.target] = writes, mount.source
            world.wait(2)
        return host.volumes[mount.source].data

    run(world, "compose up -d")
    mounted(OLD)
    run(world, "compose backup")
    if verb == "restore":
        run(world, "swarm update --volume-trash 0")
    command = advice(run(world, "compose down -v"), verb)
    run(world, "compose up -d")
    if is_written:
        mounted(NEW)
        command = advice(run(world, command, is_ok=False), verb)
    run(world, command)
    assert mounted() == OLD


def test_volumes_of_one_name_return_to_their_hosts(world: World) -> None:
    for host in world.hosts[1:]:
        host.volumes["data"] = Directory(data=OLD, is_foreign=True)
    run(world, advice(run(world, "volume prune -af")))
    assert [all_data(host) for host in world.hosts[1:]] == [[OLD]] * 3
    assert not world.store.view.volumes


def test_a_copy_that_was_set_aside_is_spared_and_returns_set_aside(world: World) -> None:
    host, mark = world.hosts[1], SetAside(reason=SetAsideReason.UNSENT, name=NAME)
    host.volumes["kept"] = Directory(data=OLD, labels={"com.docker.stack.namespace": PROJECT}, set_aside=mark)
    up(world, NEW)
    assert "stays, because it is the data that a failover has left behind" in run(world, "compose down -v")
    run(world, "volume prune -af")
    run(world, advice(run(world, "volume rm kept")))
    form = "{{.Pyswarm.State}},{{.Pyswarm.SetAside.Reason}}"
    assert run(world, f"volume inspect -f {form} kept").strip() == "set-aside,unsent"


def test_removing_a_deleted_volume_spares_the_live_one(world: World) -> None:
    up(world, OLD, "h1")
    run(world, "compose down -v")
    host = up(world, NEW, "h1")
    run(world, "compose down")
    (ref,) = run(world, "volume ls --deleted -q").split()
    assert ref.startswith(f"h1/{NAME}@")
    run(world, f"volume rm --deleted {NAME}")
    assert "the trash has no volume" in run(world, f"volume rm --deleted {NAME}", is_ok=False)
    assert (host.trash, all_data(host)) == ({}, [NEW])


@pytest.mark.parametrize("command", [f"volume rm {NAME}", "volume prune -af", f"volume rm --purge {NAME}"])
def test_a_cache_and_a_purged_volume_skip_the_trash(world: World, command: str) -> None:
    host = up(world, OLD)
    if "--purge" not in command:
        run(world, f"volume update {NAME} --cache true")
    run(world, "compose down")
    assert not re.search("undelete|undone", run(world, command))
    assert (host.volumes, host.trash) == ({}, {})


def test_the_short_form_is_advised_only_while_the_trash_has_all_of_the_data(world: World) -> None:
    service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data", "wal:/wal", "/extra"]}
    world.write_project({"db": service}, {"data": {}, "wal": {}})
    run(world, "compose up -d")
    run(world, "compose backup")
    run(world, "compose restore --force")
    short = advice(run(world, "compose down -v")).split()[-1]

    def listed(key: str) -> set[str | None]:
        with mock.patch("pyswarm.cli.commands.volume.undelete.warn") as warn:  # It gets the API's answer.
            run(world, "volume ls --deleted")
        return {entry.get(key) for entry in warn.call_args.args[0]["Entries"]}

    assert listed("Deletion") == {short}
    assert listed("DisplayName") == {None, f"{PROJECT}_db: /extra"}
    run(world, f"volume rm --deleted {WAL}")
    assert listed("Deletion") == {None}
    undo = advice(run(world, "compose up -d"))
    assert f"{NAME}@" in undo
    assert undo.count("@") == 2

"""On a simulated swarm: what the commands say about deleted data is true, and their advice gets the right data."""

import re
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.agents import IMAGE_PATH, IMAGE_WITH_VOLUME
from support.simulated.host import Directory, Host
from support.simulated.world import World

from pyswarm.common.types import VolumeInfo, VolumeQuery, timestamp
from pyswarm.common.types.copies import SetAside, SetAsideReason

pytestmark = pytest.mark.slow

NAME = "app_data"
OLD, NEW = (1,), (2,)
CREATE = "service create -d --no-resolve-image --name db --mount src=data,dst=/data --constraint node.hostname=="


def run(world: World, command: str, *, is_ok: bool = True) -> str:
    outcome = world.pyswarm(*command.split())
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(8)
    return " ".join(outcome.output.split())


def advice(output: str, verb: str = "undelete") -> str:
    return str(re.findall(rf"'pyswarm (volume {verb} [^']*)'", output)[0])


def up(world: World, writes: tuple[int, ...]) -> Host:
    world.write_project({"db": {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}}, {"data": {}})
    run(world, "compose up -d")
    (host,) = (host for host in world.hosts if host.users(NAME))
    host.volumes[NAME].data = writes
    return host


def replace_after_deletion(world: World) -> tuple[Host, str]:
    """Deletes a volume with ``OLD``, and deploys one with ``NEW``. Returns its host, and the command to swap."""
    host = up(world, OLD)
    undo = advice(run(world, "compose down -v"))
    for other in world.hosts:
        if other is not host:
            run(world, f"node update --availability pause {other.name}")
    assert up(world, NEW) is host
    return host, advice(run(world, undo, is_ok=False))


@pytest.mark.parametrize("command", [f"volume rm {NAME}", "compose down -v", "volume prune -af"])
def test_a_volume_stays_if_its_trash_no_longer_keeps_it_as_announced(world: World, command: str) -> None:
    host = up(world, OLD)
    run(world, "compose down")
    # The trash changes after the client's last listing, and `down -v` lists the volume twice.
    answers = iter([3600] * (2 if "down" in command else 1))
    with mock.patch.object(host, "_trash_s_for", side_effect=lambda _: next(answers, 0)):
        output = run(world, command, is_ok="prune" in command)
    assert host.volumes[NAME].data == OLD
    run(world, advice(output, "rm --purge"))
    assert not host.volumes


def test_a_prune_counts_no_space_that_the_trash_still_takes(world: World) -> None:
    host = world.host("h1")
    host.volumes["old"] = Directory(data=OLD)
    listed = [replace(volume, size_bytes=1024) for volume in host.list_volumes(VolumeQuery())]
    with mock.patch.object(host, "list_volumes", return_value=listed):
        assert "h1/old Total reclaimed space: 0B" in run(world, "volume prune -af")


def test_a_removal_whose_result_is_unknown_does_not_claim_a_deletion(world: World) -> None:
    up(world, OLD)
    with mock.patch("pyswarm.cli.deploy.storage.trash._entries", return_value=None):
        assert "if anything was deleted" in run(world, f"volume rm {NAME}", is_ok=False)


def test_an_entry_that_is_older_than_a_lost_volume_is_not_its_data(world: World) -> None:
    for host in world.hosts:
        host.volumes[NAME] = Directory(data=OLD, is_foreign=True)
        host.remove_volume(VolumeQuery(name=NAME))
    world.wait(60)
    host = up(world, NEW)
    run(world, "compose down")
    del host.volumes[NAME]
    world.wait(70)
    assert "undelete" not in run(world, "volume ls")
    assert "--replace" in run(world, f"volume undelete {host.name}/{NAME}", is_ok=False)


def test_a_volume_that_was_deleted_on_a_worker_and_forgotten_gets_its_record_back(world: World) -> None:
    run(world, f"{CREATE}h1 db")
    (before,) = world.store.view.volumes.named("data")
    run(world, "service rm db")
    world.host("h1").remove_volume(VolumeQuery(name="data"))
    world.wait(70)
    run(world, "volume rm h1/data")
    run(world, "volume undelete data")
    assert [volume.uid for volume in world.store.view.volumes.named("data")] == [before.uid]
    run(world, f"{CREATE}h2 db")
    assert not world.host("h2").volumes


def test_an_earlier_undeletion_does_not_count_for_data_that_is_gone(world: World) -> None:
    _, swap = replace_after_deletion(world)
    run(world, swap)
    assert "the trash has no volume" in run(world, f"volume undelete --replace {NAME}", is_ok=False)
    run(world, "compose down")
    run(world, f"volume rm --purge {NAME}")
    for command in (swap, f"volume undelete {NAME}"):
        run(world, command, is_ok=False)


def test_an_undeletion_does_not_count_once_its_host_has_lost_the_volume(world: World) -> None:
    host = up(world, OLD)
    undo = advice(run(world, "compose down -v"))
    run(world, undo)
    del host.volumes[NAME]
    assert "has been deleted since" in run(world, undo, is_ok=False)


def test_undeleted_data_that_was_swapped_out_again_is_named(world: World) -> None:
    host, swap = replace_after_deletion(world)
    run(world, advice(run(world, swap), "restore"))
    assert host.volumes[NAME].data == NEW
    run(world, advice(run(world, swap, is_ok=False), "restore"))
    assert host.volumes[NAME].data == OLD


def test_the_data_of_an_interrupted_swap_is_called_deleted_and_can_still_return(world: World) -> None:
    host, swap = replace_after_deletion(world)
    with mock.patch("pyswarm.cli.commands.volume.undelete._swap"):
        run(world, swap)
    assert "stays, because it is the data of a deleted volume" in run(world, "compose down -v")
    run(world, advice(run(world, swap, is_ok=False), "backup"))
    up(world, (3,))
    run(world, swap)
    assert host.volumes[NAME].data == OLD


@pytest.mark.parametrize("has_rejoined", [False, True], ids=["down", "rejoined"])
def test_up_names_the_trash_of_a_host_that_was_lost(world: World, has_rejoined: bool) -> None:
    host = up(world, OLD)
    run(world, "compose down -v")
    world.run(world.lose(host))
    world.wait(60)
    if has_rejoined:
        run(world, f"node rm --force {host.name}")
        world.bring_back(host)
        world.wait(60)
    command = advice(run(world, "compose up -d"))
    if not has_rejoined:
        world.bring_back(host)
        world.wait(60)
    run(world, command)
    assert [each.volumes[NAME].data for each in world.hosts if each.users(NAME)] == [OLD]


@pytest.mark.parametrize(
    ("field", "title"),
    [("is_unsheltered", "would delete the copy old"), ("is_name_taken", "cannot mount the copy old")],
)
def test_status_names_a_copy_that_its_host_cannot_keep_safe_or_usable(
    world: World, field: str, title: str
) -> None:
    host = up(world, OLD)
    host.volumes["old"] = Directory(data=OLD, set_aside=SetAside(reason=SetAsideReason.REPLACED))

    observer = world.status._observer

    def described(**fields: Any) -> VolumeInfo:
        return VolumeInfo(**{**fields, field: fields["name"] == "old"})

    with mock.patch("support.simulated.host.VolumeInfo", described):
        world.run(observer.observe())
        assert title in run(world, "status")
        assert ("has taken the name" in run(world, "volume ls")) is (field == "is_name_taken")
    world.run(observer.observe())
    assert title not in run(world, "status")


def test_stack_deploy_starts_no_database_beside_its_orphan(world: World) -> None:
    def deploy(name: str, on: str, flags: str = "", *, is_ok: bool = True) -> str:
        service: dict[str, Any] = {"image": "db", "volumes": ["data:/var/lib/postgresql/data"]}
        service["deploy"] = {"placement": {"constraints": [f"node.hostname=={on}"]}}
        file = world.write_stack({name: service}, {"data": {}})
        return run(world, f"stack deploy -d --resolve-image never {flags} -c {file} s", is_ok=is_ok)

    deploy("db", "h1")
    assert "repeat the command with --prune" in deploy("pg", "h1", is_ok=False)
    deploy("pg", "h1", "--prune")
    world.wait(30)
    assert [container.task.service_name for container in world.host("h1").users("s_data")] == ["s_pg"]
    deploy("replica", "h2")


def test_a_restore_to_a_time_names_the_backup_of_an_image_volume_that_is_not_written_yet(world: World) -> None:
    def mounted() -> Directory:
        ((host, container),) = ((host, each) for host in world.hosts for each in host.containers.values())
        (name,) = container.volumes.values()
        container.written[IMAGE_PATH] = name
        return host.volumes[name]

    world.write_project({"db": {"image": IMAGE_WITH_VOLUME, "pull_policy": "never"}}, {})
    run(world, "compose up -d")
    mounted().data = OLD
    world.wait(5)
    run(world, "compose backup")
    at = timestamp(world.loop.now()).isoformat()
    world.wait(2)
    run(world, "compose down -v")
    run(world, "compose up -d")
    run(world, advice(run(world, f"compose restore --force --at {at}", is_ok=False), "restore"))
    assert mounted().data == OLD

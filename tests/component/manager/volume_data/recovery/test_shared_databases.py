"""On a simulated swarm: a known database on a file server gets no second writer while its host is silent."""

import json
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.simulated.host import Container, Directory, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.labels import AUTO_FAILOVER_LABEL
from pyswarm.common.types import ReplicatedMode, ServiceMode
from pyswarm.common.types.hosts import PathInfo
from pyswarm.common.types.node import PluginDescription
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.orchestrator import plan_reaper

DATA = "/var/lib/postgresql/data"
NFS = "volume-opt=type=nfs,volume-opt=device=:/db,volume-opt=o=addr=192.0.2.20"
ON_NFS = f"--mount src=data,dst={DATA},{NFS}"
ON_PATH = f"--volume-placement free --mount type=bind,src=/mnt/nas/db,dst={DATA}"
MOUNTS = {
    "nfs": ON_NFS,
    "cifs": f"--mount src=data,dst={DATA},volume-opt=type=cifs,volume-opt=device=//nas/db",
    "plugin": f"--mount src=data,dst={DATA},volume-driver=rexray",
    "path": ON_PATH,
}
CREATE = "service create -d --no-resolve-image"


@pytest.fixture
def world(tmp_path: Path) -> Iterator[World]:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as made:
        run(made, "node update --availability pause m1")
        run(made, "swarm update --allow network-host --allow bind")
        made.run(made.store.update(install_plugin))
        for host in made.hosts:
            host.volumes["/mnt/nas/db"] = Directory()
            host.share = "nas:/export"
        made.later(0, made.status.run)
        made.later(0, made.status.losses.run)
        yield made


def install_plugin(tx: Transaction) -> None:
    for node in list(tx.view.nodes.values()):
        engine = node.description.engine
        engine = replace(engine, plugins=(*engine.plugins, PluginDescription(type="Volume", name="rexray")))
        tx.update(replace(node, description=replace(node.description, engine=engine)))


def run(world: World, command: str, *, is_ok: bool = True) -> str:
    outcome = world.pyswarm(*shlex.split(command.removeprefix("pyswarm ")))
    assert outcome.is_ok is is_ok, outcome.output
    world.wait(15)
    return outcome.output


def without_file_server(world: World) -> None:
    for host in world.hosts:
        host.share = ""


def running(host: Host) -> list[Container]:
    return [container for container in host.containers.values() if container.is_running]


def hosts_in_use(world: World) -> list[Host]:
    return [host for host in world.hosts for _ in running(host)]


def cut_off(world: World, host: Host) -> Host:
    world.run(world.lose(host))
    world.wait(30)
    return host


def silent_database(world: World, options: str = ON_NFS) -> Host:
    """Creates the service ``db``, and returns its host after it was cut off."""
    run(world, f"{CREATE} --name db {options} db")
    (host,) = hosts_in_use(world)
    return cut_off(world, host)


def problem_of(world: World, name: str) -> Any:
    problems = json.loads(world.pyswarm("status", "--format", "json").output)["Problems"]
    return next(problem for problem in problems if problem["Name"] == name)


def release(world: World, lost: Host, name: str = "db") -> None:
    """Checks that the service waits for the lost host, and that the command in the status makes it run."""
    world.wait(90)
    assert hosts_in_use(world) == [lost]
    problem = problem_of(world, name)
    assert (problem["Severity"], problem["Commands"][0]) == ("error", f"pyswarm node failover {lost.name}")
    assert "second writer" in world.pyswarm("node", "failover", "--dry-run", lost.name).output
    assert f"Switch {lost.name} off first" in run(world, f"{problem['Commands'][0]} --force")
    assert len([host for host in hosts_in_use(world) if host is not lost]) == 1


@pytest.mark.parametrize("kind", MOUNTS)
def test_the_replacement_waits_for_the_command_that_the_status_names(world: World, kind: str) -> None:
    release(world, silent_database(world, MOUNTS[kind]))


def test_a_path_whose_host_has_not_told_its_disk_counts_as_on_a_file_server(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Host, "inspect_paths", lambda _host, paths: [PathInfo(is_silent=True) for _ in paths])
    release(world, silent_database(world, ON_PATH))


def test_the_plan_and_the_advice_name_the_failover(world: World) -> None:
    run(world, f"{CREATE} --name db {ON_NFS} db")
    (host,) = hosts_in_use(world)
    assert "after a failover; its database may be on" in run(world, f"node failover --dry-run {host.name}")
    cut_off(world, host)
    command = f"pyswarm node failover {host.name}"
    assert f"run '{command}' to continue db elsewhere" in run(world, "service why db")
    assert f"switch it off and run '{command}'" in run(world, "service ps --no-trunc db")
    assert problem_of(world, host.name)["Commands"] == [command]


def test_the_database_keeps_running_if_its_host_returns(world: World) -> None:
    lost = silent_database(world)
    (before,) = running(lost)
    world.bring_back(lost)
    world.wait(60)
    assert (hosts_in_use(world), running(lost)[0].task.id) == ([lost], before.task.id)


@pytest.mark.parametrize(
    "commands",
    [
        ["service update -d --env-add A=1 db"],
        ["service update -d --env-add A=1 db", "service rollback -d db"],
        ["node update --availability drain HOST"],
        ["service scale -d db=0", "service scale -d db=1"],
        ["service rm db", f"{CREATE} --name db {ON_NFS} db"],
    ],
    ids=["update", "rollback", "drain", "scale", "redeploy"],
)
def test_no_change_starts_a_second_writer(world: World, commands: list[str]) -> None:
    lost = silent_database(world)
    for command in commands:
        run(world, command.replace("HOST", lost.name))
    release(world, lost)


@pytest.mark.parametrize("mount", [ON_NFS, ON_PATH], ids=["nfs", "path"])
def test_a_service_of_another_name_waits_on_the_same_data(world: World, mount: str) -> None:
    lost = silent_database(world, mount)
    run(world, "service rm db")
    run(world, f"{CREATE} --name new {mount.replace('src=data', 'src=new')} db")
    release(world, lost, "new")


def test_a_service_of_the_same_name_waits_whatever_its_volume_is_called(world: World) -> None:
    mount = MOUNTS["plugin"].replace("src=data", "src={{.Service.Name}}")
    lost = silent_database(world, mount)
    run(world, "service rm db")
    run(world, f"{CREATE} --name db {mount} db")
    release(world, lost)


def test_a_further_replica_waits(world: World) -> None:
    lost = silent_database(world)
    service, two = world.store.view.services.find("db"), ServiceMode(replicated=ReplicatedMode(replicas=2))
    # Only an earlier release accepts a second replica.
    world.run(world.store.update(lambda tx: tx.update(replace(service, spec=replace(service.spec, mode=two)))))
    world.wait(15)
    assert hosts_in_use(world) == [lost]


def test_a_global_database_waits_on_its_next_host(world: World) -> None:
    lost = silent_database(world, f"--mode global --constraint node.hostname==h1 {ON_NFS}")
    run(world, "service update -d --constraint-rm node.hostname==h1 --constraint-add node.hostname==h2 db")
    release(world, lost)


def test_neither_a_day_nor_a_new_leader_releases_it(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan_reaper, "ORPHAN_AFTER_S", 20.0)
    lost = silent_database(world)
    world.run(world.elect())
    world.wait(90)
    assert hosts_in_use(world) == [lost]


def test_the_failover_of_another_volume_does_not_release_it(world: World) -> None:
    run(world, f"{CREATE} --name db {ON_NFS} --mount src=logs,dst=/logs db")
    (lost,) = hosts_in_use(world)
    run(world, "volume backup logs")
    cut_off(world, lost)
    (backup_id,) = run(world, "backup ls -q logs").split()
    run(world, f"volume restore -d --replace {backup_id} logs")
    release(world, lost)


def test_one_failover_moves_the_volumes_and_releases_it(world: World) -> None:
    run(world, f"{CREATE} --name db {ON_NFS} --mount src=logs,dst=/logs db")
    (lost,) = hosts_in_use(world)
    run(world, "volume backup logs")
    cut_off(world, lost)
    assert "db: 1/1 running" in run(world, f"node failover --force {lost.name}")


def test_the_removal_of_the_node_releases_it(world: World) -> None:
    lost = silent_database(world)
    assert "the database of db may now start on another node" in run(world, f"node rm {lost.name}")
    assert len(hosts_in_use(world)) == 2


@pytest.mark.parametrize(
    "options",
    [
        f"--label {AUTO_FAILOVER_LABEL}=true {ON_NFS}",
        f"--container-label {AUTO_FAILOVER_LABEL}=true {ON_NFS}",
        f"--label pyswarm.image-volumes=cache {ON_PATH}",
        ON_NFS.replace(DATA, "/uploads"),
        f"{ON_NFS},readonly",
    ],
    ids=["label", "container label", "cache", "no database", "read-only"],
)
def test_other_services_are_replaced_at_once(world: World, options: str) -> None:
    without_file_server(world)
    run(world, f"{CREATE} --name db {options} db")
    (host,) = hosts_in_use(world)
    assert "by itself" in run(world, f"node failover --dry-run {host.name}")
    cut_off(world, host)
    assert len(hosts_in_use(world)) == 2


def test_the_label_releases_a_replacement_that_waits(world: World) -> None:
    silent_database(world)
    assert "true" in run(world, f"service update -d --label-add {AUTO_FAILOVER_LABEL}=yes db", is_ok=False)
    run(world, f"service update -d --label-add {AUTO_FAILOVER_LABEL}=true db")
    assert len(hosts_in_use(world)) == 2


@pytest.mark.parametrize("change", [(":/db", ":/other"), ("192.0.2.20", "192.0.2.21")], ids=["export", "server"])
def test_a_database_with_other_data_starts(world: World, change: tuple[str, str]) -> None:
    silent_database(world)
    run(world, f"{CREATE} --name other {ON_NFS.replace('src=data', 'src=other').replace(*change)} db")
    assert len(hosts_in_use(world)) == 2


def test_a_database_with_a_path_on_each_host_restarts_on_the_other_hosts(world: World) -> None:
    without_file_server(world)
    run(world, f"{CREATE} --name db --mode global --update-parallelism 0 {ON_PATH} db")
    cut_off(world, world.host("h1"))
    run(world, "service update -d --env-add A=1 db")
    assert [container.task.spec.container_spec.env for container in running(world.host("h2"))] == [("A=1",)]


def test_a_free_database_on_its_hosts_own_disk_is_replaced_at_once(world: World) -> None:
    without_file_server(world)
    lost = silent_database(world, ON_PATH)
    assert len([host for host in hosts_in_use(world) if host is not lost]) == 1


def test_a_file_server_is_recognized_behind_a_volume_that_was_created_by_hand(world: World) -> None:
    for host in world.hosts:
        host.volumes["data"] = Directory(options={"type": "nfs", "device": ":/db", "o": "addr=192.0.2.20"})
    lost = silent_database(world, f"--volume-placement free --mount src=data,dst={DATA}")
    world.wait(90)
    assert hosts_in_use(world) == [lost]
    run(world, f"{problem_of(world, lost.name)['Commands'][0]} --force")
    assert len(hosts_in_use(world)) == 2

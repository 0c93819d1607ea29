"""On a simulated swarm: volumes that take the place of removed ones, and swarms that are restored from before."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.simulated.admin import Admin
from support.simulated.host import Data, Directory, Host
from support.simulated.model import Model
from support.simulated.world import World, simulated_swarm

from pyswarm.common.ids import new_id
from pyswarm.common.types import Cluster, Task, Volume, VolumeClaim, timestamp
from pyswarm.common.types.volume import RemovedVolume, TaskVolume
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.resources.volume_records.successors import succeeded_by, succeeds, successor_uid

STANDBY = {"pyswarm.size": "1G", "pyswarm.standby": "1"}
NAME = "app_data"


class Project:
    """Has the one service ``db``."""

    def __init__(self, world: World, model: Model) -> None:
        self.world, self.model, self.log = world, model, list[str]()
        self.admin = Admin(world, model, self.log)

    def run(self, command: str) -> None:
        assert self.admin.run(*command.split()), self.log
        self.world.wait(5)

    def up(self, labels: dict[str, str]) -> Host:
        service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
        self.world.write_project({"db": service}, {"data": {"labels": labels}})
        self.run("compose up -d")
        return self.write()

    def running_on(self) -> list[Host]:
        return [host for host in self.world.hosts if host.is_up and host.containers]

    def write(self) -> Host:
        (host,) = self.running_on()
        self.model.write(host, *host.containers.values())
        self.world.wait(40)
        return host

    def data(self) -> Data:
        (host,) = self.running_on()
        return host.volumes[NAME].data

    def lose(self, host: Host) -> None:
        self.world.run(self.world.lose(host))
        self.world.wait(10)

    def give_up(self, host: Host) -> Host:
        """Returns the host on which the service has started again."""
        self.lose(host)
        assert self.admin.remove(*self.admin.volumes(), "--force")
        self.world.wait(10)
        return self.write()

    def restore_swarm(self) -> None:
        self.admin.restore_swarm()
        self.world.wait(20)

    def fail_over(self, host: Host) -> None:
        assert self.admin.fail_over_node(host.node_id), "\n".join(self.log)

    def follow_advice(self) -> None:
        (task,) = (task for task in self.world.store.view.tasks.values() if task.is_wanted and not task.is_placed)
        self.admin.follow_advice(task)
        self.world.wait(20)


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    model = Model()
    with simulated_swarm(tmp_path, 0, model) as world:
        model.hosts = world.hosts
        yield Project(world, model)
    assert not model.violations


def test_a_uid_tells_its_predecessors() -> None:
    first = new_id()[:12] + "zzzz" + new_id()[16:]
    third = successor_uid(second := successor_uid(first))
    assert (succeeds(second, first), succeeds(third, first), succeeds(third, second)) == (True, True, True)
    assert not any(succeeds(uid, second) for uid in (first, second, successor_uid(first), new_id(), "", "?" * 25))


def test_a_restored_swarm_finds_the_failover_of_a_successor(project: Project) -> None:
    first = project.up(STANDBY)
    project.admin.back_up_swarm()
    assert project.admin.remove_project()
    assert project.up(STANDBY) is first
    project.lose(first)
    assert project.admin.fail_over(*project.admin.volumes())
    project.world.wait(10)
    project.write()
    newest = project.data()

    project.restore_swarm()
    project.world.bring_back(first)
    project.world.wait(20)

    assert not project.running_on()
    project.follow_advice()
    assert project.data() == newest


def test_a_restored_swarm_continues_with_a_plain_successor_on_another_host(project: Project) -> None:
    first = project.up({})
    project.run(f"volume backup {NAME}")
    project.admin.back_up_swarm()
    second = project.give_up(first)
    newest = project.data()

    project.restore_swarm()
    project.follow_advice()

    assert (project.running_on(), project.data()) == ([second], newest)


def test_a_restored_swarm_continues_with_a_removed_volume_that_was_restored(project: Project) -> None:
    first = project.up({})
    project.run(f"volume backup {NAME}")
    project.admin.back_up_swarm()
    project.run("compose down")
    project.lose(first)
    assert project.admin.remove(*project.admin.volumes(), "--force")
    assert project.admin.restore(*project.admin.backups())
    project.up({})
    newest = project.data()

    project.restore_swarm()
    project.follow_advice()

    assert project.data() == newest


@pytest.mark.parametrize("labels", [{}, STANDBY], ids=["backup", "standby"])
def test_a_restored_swarm_recovers_a_lost_successor(project: Project, labels: dict[str, str]) -> None:
    first = project.up(labels)
    project.run(f"volume backup {NAME}")
    project.admin.back_up_swarm()
    second = project.give_up(first)
    if not labels:
        project.run(f"volume backup {NAME}")
    newest = project.data()
    project.lose(second)

    project.restore_swarm()
    project.fail_over(first)

    assert project.data() == newest


def test_only_a_restored_swarm_believes_in_a_successor(project: Project) -> None:
    project.up({})
    (volume,) = project.admin.volumes()
    assert succeeded_by(project.world.store.view, successor_uid(volume.uid), NAME) is None


def test_a_recovery_renames_the_volume_that_was_given_up_on_its_target(project: Project) -> None:
    first = project.up({})
    second = project.give_up(first)
    project.run(f"volume backup {NAME}")
    newest = project.data()
    project.world.bring_back(first)
    project.world.wait(20)
    given_up = first.volumes[NAME].data
    for other in (host for host in project.world.hosts if host not in (first, second)):
        project.run(f"node update --availability pause {other.name}")
    project.lose(second)

    project.fail_over(second)

    assert (project.running_on(), project.data()) == ([first], newest)
    assert first.volumes[f"{NAME}-unsent"].data == given_up


@pytest.mark.parametrize("is_down", [False, True])
def test_no_task_starts_on_a_volume_that_was_just_deleted_and_made_again(project: Project, is_down: bool) -> None:
    host = project.up({})
    if is_down:
        project.run("compose down")
    host.remove_containers(NAME)
    host.volumes[NAME] = Directory(is_foreign=True)
    project.admin.run("compose", "up", "-d")
    project.world.wait(70)
    assert not project.running_on()

    assert project.admin.adopt(f"{host.name}/{NAME}")
    project.world.wait(70)
    assert project.running_on() == [host]


REMOVED = RemovedVolume(uid="u", epoch=2, claims=(VolumeClaim(service_name="db", slot=1),), given_up_on="n")
RECORDS = {
    "cluster": Cluster(id="c", removed_volumes=(REMOVED,), restored_at=timestamp(1_800_000_000)),
    "volume": Volume(id="v", is_labelled=True, is_shadowed=True),
    "task": Task(id="t", volumes=(TaskVolume(name="a", is_labelled=True), TaskVolume(name="b", uid="u", epoch=1))),
}


@pytest.mark.parametrize("kind", RECORDS)
def test_the_encoding_has_not_changed(kind: str) -> None:
    golden = Path(__file__).parents[3] / "golden" / "state" / f"successor_{kind}_v4.hex"
    assert entry.decode_object(kind, msgspec.Raw(bytes.fromhex(golden.read_text()))) == RECORDS[kind]

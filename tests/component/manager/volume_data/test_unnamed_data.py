"""On a simulated swarm: what a service outside Compose projects keeps in its image's volume and bind mounts."""

import re
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from support.encodings import is_encoded_as
from support.simulated.agents import IMAGE_PATHS, IMAGE_WITH_FILES
from support.simulated.host import Container, Data, Directory, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.compatibility import previous_release
from pyswarm.common.docker.image_volumes import added_volumes
from pyswarm.common.types import Task, Volume
from pyswarm.common.types.task import UnnamedVolumes
from pyswarm.common.types.timeline import TimelineEntry, TimelineKind
from pyswarm.manager.consensus.state import entry

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[3] / "golden/state/unnamed_volumes_v11.hex"
VOLUME, PATH = IMAGE_PATHS["queue:1"], "/srv/uploads"
BIND = f"--mount type=bind,source={PATH},target=/uploads"
ON_H2 = "--constraint node.hostname==h2"
CACHE = "pyswarm.image-volumes=cache"
MEMORY_BYTES = 2**30
SETTLE_S = 12

both_kinds = pytest.mark.parametrize(("mount", "image"), [("", "queue:1"), (BIND, "web")], ids=["image", "bind"])


class Admin:
    """Runs commands for the service ``app``. Each task that starts adds the next number to its data."""

    world: World
    #: False makes the tasks write only when they stop.
    writes_at_start = True

    def started(self, host: Host, container: Container) -> None:
        if self.writes_at_start:
            self._write(host, container)

    def stopping(self, host: Host, container: Container) -> None:
        if not self.writes_at_start:
            self._write(host, container)

    def _write(self, host: Host, container: Container) -> None:
        container.written = added_volumes(container.task.spec)
        for name in container.volumes.values():
            directory = host.volumes[name]
            directory.data = (*directory.data, len(directory.data) + 1)

    def deleted(self, host: Host, data: Data, is_backup: bool) -> None:
        assert is_backup or not data

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        self.world.wait(SETTLE_S)
        return outcome.output

    def create(self, options: str = "", image: str = "queue:1") -> str:
        return self.run(f"service create -d --no-resolve-image --name app {options} {image}")

    def update(self, options: str = "--force") -> str:
        return self.run(f"service update -d --no-resolve-image {options} app")

    def crowd(self) -> Host:
        """Makes the service's host the last that the scheduler would choose, and returns that host."""
        home = self.home()
        self.run(f"service create -d --no-resolve-image --replicas 2 --constraint node.id=={home.node_id} busy")
        return home

    def crash(self) -> None:
        (task,) = self.running()
        del self.home().containers[task.id]
        self.world.wait(SETTLE_S)

    def tasks(self) -> list[Task]:
        return [task for task in self.world.store.view.tasks.values() if task.service_name == "app"]

    def running(self) -> list[Task]:
        return [task for task in self.tasks() if task.is_serving]

    def home(self) -> Host:
        (task,) = self.running()
        return self.world.host(task.node_id)

    def data(self) -> Data:
        """Returns what the running task has in its image's volume, or else in its only mount."""
        (task,) = self.running()
        volumes = self.home().containers[task.id].volumes
        return self.home().volumes[volumes.get(f"app.1:{VOLUME}") or next(iter(volumes.values()))].data

    def trash(self) -> list[Data]:
        return [trashed.directory.data for host in self.world.hosts for trashed in host.trash.values()]

    def told(self) -> list[TimelineEntry]:
        return [line for line in self.world.store.timeline.entries() if line.kind == TimelineKind.LEFT_DATA]

    def records(self) -> list[Volume]:
        return list(self.world.store.view.volumes.values())

    def backed_up(self) -> set[str]:
        self.world.wait(200)
        return {backup.spec.name for backup in self.world.store.view.backups.values()}


@pytest.fixture
def admin(tmp_path: Path) -> Iterator[Admin]:
    admin = Admin()
    with simulated_swarm(tmp_path, 0, admin, workers=0) as admin.world:
        for _ in range(3):
            admin.world.add_host(MEMORY_BYTES)
        admin.run("swarm update --volume-trash 7d --volume-backup-every 1h")
        yield admin


@both_kinds
@pytest.mark.parametrize("history", [0, 5])
def test_a_replica_keeps_its_host_and_its_data_through_updates_and_restarts(
    admin: Admin, mount: str, image: str, history: int
) -> None:
    admin.run(f"swarm update --task-history-limit {history}")
    admin.create(f"{mount} --reserve-memory 600M", image)
    home = admin.crowd()
    admin.update()
    admin.crash()
    admin.update(f"--image {image.replace(':1', ':2')} --env-add A=b")
    assert (admin.home(), admin.data()) == (home, (1, 2, 3, 4))
    assert (admin.trash(), admin.told(), admin.records()) == ([], [], [])
    assert len(admin.tasks()) == (4 if history else 1)


def test_a_replica_without_data_goes_to_the_emptiest_host(admin: Admin) -> None:
    admin.writes_at_start = False
    admin.create()
    home = admin.crowd()
    admin.crash()
    assert admin.home() is not home


def test_a_replica_that_first_writes_when_it_stops_keeps_its_data(admin: Admin) -> None:
    admin.writes_at_start = False
    admin.create()
    home = admin.crowd()
    admin.update()
    assert (admin.home(), admin.data()) == (home, (1,))


@pytest.mark.parametrize(
    ("options", "image"),
    [
        (f"--label {CACHE}", "queue:1"),
        (f"{BIND} --container-label {CACHE}", "web"),
        (f"{BIND} --label pyswarm.path./uploads=cache=true", "web"),
        (f"{BIND} --volume-placement free", "web"),
        (f"{BIND},readonly", "web"),
        ("--mount type=bind,source=/var/run/docker.sock,target=/var/run/docker.sock", "web"),
        ("--mount type=bind,source=/,target=/host", "web"),
        ("--mount type=bind,source=/srv/{{.Task.Slot}},target=/uploads", "web"),
    ],
)
def test_a_cache_and_a_path_without_data_keep_no_replica_on_its_host(
    admin: Admin, options: str, image: str
) -> None:
    admin.create(options, image)
    home = admin.crowd()
    admin.update()
    assert (admin.home() is home, admin.trash()) == (False, [])


@both_kinds
def test_a_replica_does_not_wait_for_its_host_and_then_stays_on_the_next(
    admin: Admin, mount: str, image: str
) -> None:
    admin.create(mount, image)
    first = admin.home()
    admin.run(f"node update --availability drain {first.name}")
    second = admin.crowd()
    admin.run(f"node update --availability active {first.name}")
    admin.update()
    assert (second is first, admin.home(), admin.data()) == (False, second, (1, 2))


def test_the_timeline_leads_to_the_data_that_a_replica_has_left_on_a_lost_host(admin: Admin) -> None:
    admin.create()
    admin.update()
    home = admin.home()
    admin.world.run(admin.world.lose(home))
    admin.world.wait(SETTLE_S)
    assert (admin.home() is home, admin.data(), len(admin.told())) == (False, (1,), 1)
    admin.world.bring_back(home)
    admin.world.wait(SETTLE_S)
    assert admin.trash() == [(1, 2)]

    assert f"Replica 1 has started without its data in {VOLUME}" in admin.run("timeline app")
    (name,) = re.findall(rf"'pyswarm volume undelete {home.name}/(\w+)'", admin.told()[0].text)
    admin.run(f"volume undelete {home.name}/{name}")
    admin.update(f"--mount-add source={name},target={VOLUME}")
    assert (admin.home(), admin.data()) == (home, (1, 2, 3))


def test_a_volume_that_the_service_mounts_by_its_name_does_not_go_into_the_trash(admin: Admin) -> None:
    admin.create()
    (name,) = admin.home().volumes
    admin.update(f"--mount-add source={name},target={VOLUME}")
    admin.run("service rm app")
    assert (admin.trash(), admin.told()) == ([], [])


def test_a_removed_replica_leaves_its_data_in_the_trash(admin: Admin) -> None:
    admin.create()
    admin.update()
    admin.run("service scale -d app=0")
    assert (admin.trash(), len(admin.told())) == ([(1, 2)], 1)


@pytest.mark.parametrize(
    ("options", "update", "is_kept"),
    [
        ("--update-order start-first", "--force", False),
        ("", f"--image {IMAGE_WITH_FILES}", False),
        (f"--mount source=content,target={VOLUME}/content", "--image queue:2", False),
        (f"--mount source=content,target={VOLUME}/content", "--force", True),
        (f"--mount source=content,target={VOLUME}-content", "--image queue:2", True),
    ],
    ids=["start-first", "files", "new-image-around-a-mount", "same-image-around-a-mount", "mount-beside"],
)
def test_a_task_gets_a_new_volume_where_the_old_volume_would_do_harm(
    admin: Admin, options: str, update: str, is_kept: bool
) -> None:
    admin.create(options)
    home = admin.crowd()
    admin.update(update)
    expected = ((1, 2), [], 0) if is_kept else ((1,), [(1,)], 1)
    assert (admin.home(), admin.data(), admin.trash(), len(admin.told())) == (home, *expected)


def test_the_task_after_three_failed_starts_on_a_reused_volume_gets_a_new_volume(admin: Admin) -> None:
    admin.create()
    home = admin.crowd()
    for _ in range(3):
        admin.crash()
    assert (admin.data(), admin.trash()) == ((1, 2, 3, 4), [])
    admin.crash()
    assert (admin.home(), admin.data(), admin.trash()) == (home, (1,), [(1, 2, 3, 4)])
    for _ in range(4):
        admin.crash()
    assert [line.count for line in admin.told()] == [2]


def test_crashes_of_tasks_that_have_run_for_long_cost_no_data(admin: Admin) -> None:
    admin.create()
    for _ in range(5):
        admin.world.wait(60)
        admin.crash()
    assert admin.data() == (1, 2, 3, 4, 5, 6)


def test_an_update_after_three_failed_starts_gets_the_data(admin: Admin) -> None:
    admin.create("--restart-max-attempts 3")
    for _ in range(4):
        admin.crash()
    assert not admin.running()
    admin.update("--env-add FIXED=1")
    assert admin.data() == (1, 2, 3, 4, 5)


def test_a_replica_leaves_a_host_that_rejects_its_tasks(admin: Admin) -> None:
    admin.create()
    home = admin.home()
    home.rejects_tasks = True
    admin.crash()
    admin.world.wait(60)
    assert (admin.home() is home, admin.trash()) == (False, [(1,)])


@pytest.mark.parametrize("options", ["", "--reserve-memory 600M"], ids=["fits", "needs-its-room"])
def test_a_task_waits_for_its_former_task_on_a_host_that_has_returned(admin: Admin, options: str) -> None:
    admin.create(options)
    home = admin.home()
    others = [host for host in admin.world.hosts[1:] if host is not home]
    for host in (*others, home):
        admin.world.run(admin.world.lose(host))
    admin.world.wait(SETTLE_S)
    admin.update()
    home.stop_s = 8
    admin.world.bring_back(home)
    admin.world.wait(2)
    admin.world.bring_back(others[0])
    admin.world.wait(SETTLE_S)
    assert (admin.home(), admin.data()) == (home, (1, 2))


def test_nothing_is_noted_while_a_manager_runs_the_previous_release(
    admin: Admin, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = admin.world.store
    with monkeypatch.context() as patched:
        patched.setattr(store, "can_store", lambda number: number <= previous_release.FORMAT)
        admin.create()
        assert [task.unnamed_volumes for task in admin.running()] == [None]
    admin.world.wait(SETTLE_S)
    admin.update()
    assert admin.data() == (1, 2)


def test_the_volumes_of_a_task_are_stored_in_format_11() -> None:
    volumes = UnnamedVolumes(names={"/data": "v"}, is_reused=True, failed_starts=2, is_left_behind=True)
    task, golden = Task(id="t", unnamed_volumes=volumes), GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(task), golden)
    assert entry.decode_object("task", msgspec.Raw(bytes.fromhex(golden))) == task


def test_a_path_on_a_named_host_is_backed_up_and_fails_over(admin: Admin) -> None:
    admin.create(f"{BIND} {ON_H2}", "web")
    assert admin.backed_up() == {PATH}
    admin.world.run(admin.world.lose(admin.home()))
    admin.update("--constraint-rm node.hostname==h2")
    assert f"the data of volume {PATH}" in admin.run("service why app")
    admin.run("node failover --force h2")
    assert (admin.home().name != "h2", admin.data()) == (True, (1, 2))


def test_a_stack_has_its_paths_recorded_by_their_labels(admin: Admin) -> None:
    mounts = ["/srv/app/db:/db", "/srv/app:/app", "/srv/fonts:/fonts:ro", "/srv/icons:/icons:ro", "/srv/tv:/tv"]
    labels = {"pyswarm.path./fonts": "include", "pyswarm.path./tv": "exclude"}
    deploy = {"placement": {"constraints": ["node.hostname == h2"]}, "labels": labels}
    service = {"image": "web", "volumes": [*mounts, "/var/log/app:/logs"], "deploy": deploy}
    command = "stack deploy -c stack.yml --detach=true --resolve-image never shop"
    admin.world.write_stack({"web": service}, {})
    admin.run(command)
    assert admin.backed_up() == {"/srv/app", "/srv/fonts"} == {record.spec.name for record in admin.records()}

    labels |= {"pyswarm.path./fonts": "exclude", "pyswarm.path./app": "backup-keep=3"}
    admin.world.write_stack({"web": service}, {})
    admin.run(command)
    assert [(record.spec.name, record.settings.backup_keep) for record in admin.records()] == [("/srv/app", "3")]


@pytest.mark.parametrize(
    "options",
    [
        "--constraint node.hostname!=h2",
        "--constraint node.role==worker",
        f"{ON_H2} --label {CACHE}",
        f"{ON_H2} --mode global",
        f"{ON_H2} --mode replicated-job",
        f"{ON_H2} --replicas 2 --replicas-max-per-node 1",
    ],
)
def test_no_other_service_has_its_path_recorded(admin: Admin, options: str) -> None:
    admin.create(f"{BIND} {options}", "web")
    assert not admin.records()


@pytest.mark.parametrize("obstacle", ["share", "link"])
def test_a_path_that_its_host_rules_out_is_not_recorded(admin: Admin, obstacle: str) -> None:
    host = admin.world.host("h2")
    if obstacle == "share":
        host.share = "nas:/export"
    else:
        host.links[PATH] = "/etc/app"
    admin.create(f"{BIND} {ON_H2}", "web")
    assert (admin.home(), admin.records()) == (host, [])


@pytest.mark.parametrize("is_copied", [False, True], ids=["move", "adopt"])
def test_a_service_that_names_another_host_waits_until_its_path_is_there(admin: Admin, is_copied: bool) -> None:
    admin.create(f"{BIND} {ON_H2}", "web")
    admin.update("--constraint-rm node.hostname==h2 --constraint-add node.hostname==h3")
    assert (admin.home().name, "volume move" in admin.run("service why app")) == ("h2", True)
    if is_copied:
        admin.run("service scale -d app=0")
        admin.world.host("h3").volumes[PATH] = Directory((1,))
        admin.run(f"volume adopt h3:{PATH}")
        admin.run("service scale -d app=1")
    else:
        admin.run(f"volume move -q h2:{PATH} h3")
    assert (admin.home().name, admin.data()) == ("h3", (1, 2))


def test_the_host_that_a_service_leaves_for_a_named_host_gets_no_record(admin: Admin) -> None:
    admin.create(f"{BIND} --constraint node.hostname!=h2", "web")
    admin.world.host("h2").can_start = False
    admin.update("--constraint-rm node.hostname!=h2 --constraint-add node.hostname==h2 --update-order start-first")
    assert (admin.home().name != "h2", admin.records()) == (True, [])


@pytest.mark.parametrize("lost_slot", [1, 2])
def test_a_replica_whose_host_is_lost_does_not_take_the_room_of_another(admin: Admin, lost_slot: int) -> None:
    admin.create("--replicas 3 --reserve-memory 600M --constraint node.role==worker")
    homes = {task.slot: admin.world.host(task.node_id) for task in admin.running()}
    for host in homes.values():
        admin.world.run(admin.world.lose(host))
    admin.world.wait(SETTLE_S)
    del homes[lost_slot]
    for host in homes.values():
        host.containers.clear()
        admin.world.bring_back(host)
    admin.world.wait(SETTLE_S)
    hosts = {task.slot: admin.world.host(task.node_id) for task in admin.running()}
    assert ({slot: host for slot, host in hosts.items() if host.is_up}, admin.trash()) == (homes, [])


def test_a_replica_that_gives_up_its_volume_leaves_a_host_on_which_it_keeps_crashing(admin: Admin) -> None:
    admin.create()
    home = admin.crowd()
    for _ in range(7):
        admin.crash()
    assert admin.home() is home
    admin.crash()
    assert admin.home() is not home


def test_a_crash_loop_gets_one_line_although_the_history_is_short(admin: Admin) -> None:
    admin.run("swarm update --task-history-limit 1")
    admin.create(ON_H2)
    for _ in range(12):
        admin.crash()
    assert [line.count for line in admin.told()] == [3]


def test_a_path_keeps_the_settings_that_a_user_has_given_it(admin: Admin) -> None:
    admin.create(f"{BIND} {ON_H2}", "web")
    admin.run(f"volume update h2:{PATH} --backup-keep 3")
    admin.update()
    admin.run("service rm app")
    admin.create(f"{BIND} {ON_H2}", "web")
    assert [record.settings.backup_keep for record in admin.records()] == ["3"]


@pytest.mark.parametrize(
    ("option", "warnings"),
    [
        ("--label pyswarm.path./uploads=exclude", []),
        ("--container-label pyswarm.path./uploads/=backup-keep=3", []),
        ("--label pyswarm.path./uploads=exlude", ['invalid value "exlude"']),
        (f"--label pyswarm.path.{PATH}=exclude", ["end it with the target of a bind mount"]),
    ],
)
def test_only_a_path_label_without_effect_draws_a_warning(admin: Admin, option: str, warnings: list[str]) -> None:
    assert re.findall(r"has no effect: ([^:\n]*)", admin.create(f"{BIND} {ON_H2} {option}", "web")) == warnings

"""On a simulated swarm: a known database outside Compose projects keeps its image's volume and its bind mount."""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.simulated.agents import IMAGE_PATHS
from support.simulated.host import Container, Data, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.docker.image_volumes import added_volumes, without_volumes
from pyswarm.common.types import Task, TaskState, TaskStatus, Volume
from pyswarm.manager.consensus.state import Transaction, entry

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[3] / "golden/state/discarded_volume_v10.hex"
PGDATA, PATH = IMAGE_PATHS["pg:17"], "/srv/db"
BIND = f"--mount type=bind,source={PATH},target={PGDATA}"
CACHE = "pyswarm.image-volumes=cache"
SETTLE_S = 20

both_mounts = pytest.mark.parametrize("mount", ["", BIND], ids=["image", "bind"])


class Admin:
    """Runs commands for the service ``db``. Each task that starts adds the next number to its data."""

    world: World

    def started(self, host: Host, container: Container) -> None:
        container.written = added_volumes(container.task.spec)
        for name in container.volumes.values():
            directory = host.volumes[name]
            directory.data = (*directory.data, len(directory.data) + 1)

    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        self.world.wait(SETTLE_S)
        return outcome.output

    def create(self, options: str, image: str = "pg:17") -> str:
        return self.run(f"service create -d --no-resolve-image --name db {options} {image}")

    def running(self) -> list[Task]:
        tasks = self.world.store.view.tasks.values()
        return [task for task in tasks if task.service_name == "db" and task.is_serving]

    def home(self) -> Host:
        (task,) = self.running()
        return self.world.host(task.node_id)

    def data(self) -> Data:
        """Returns what the running task has in its volume or path."""
        (task,) = self.running()
        (name,) = set(self.home().containers[task.id].volumes.values())
        return self.home().volumes[name].data

    def records(self) -> list[Volume]:
        return list(self.world.store.view.volumes.values())

    def lose(self, host: Host) -> None:
        self.world.run(self.world.lose(host))
        self.world.wait(SETTLE_S)


@pytest.fixture
def admin(tmp_path: Path) -> Iterator[Admin]:
    admin = Admin()
    with simulated_swarm(tmp_path, 0, admin, workers=3) as admin.world:
        yield admin


@both_mounts
def test_a_database_stays_with_its_data_and_fails_over_from_its_default_backup(admin: Admin, mount: str) -> None:
    admin.run("swarm update --volume-backup-every 1h")
    admin.create(mount)
    home = admin.home()
    admin.run(f"node update --availability drain {home.name}")
    assert not admin.running()
    admin.run(f"node update --availability active {home.name}")
    admin.run("service update -d --force db")
    assert (admin.home(), admin.data()) == (home, (1, 2, 3))

    admin.world.wait(3700)
    admin.lose(home)
    admin.run(f"node failover --force {home.name}")
    assert (admin.home() is not home, admin.data()) == (True, (1, 2, 3, 4))


@both_mounts
@pytest.mark.parametrize(
    "options",
    [f"--label {CACHE}", f"--container-label {CACHE}", "--mode global", "--mode replicated-job"],
    ids=["label", "container-label", "global", "job"],
)
def test_a_cache_a_global_service_and_a_job_get_no_record(admin: Admin, mount: str, options: str) -> None:
    admin.create(f"{mount} {options}")
    assert not admin.records()


def test_a_service_without_a_known_database_gets_no_record(admin: Admin) -> None:
    admin.create(f"--mount type=bind,source={PATH},target=/uploads", "app:1")
    assert admin.running()
    assert not admin.records()


def test_a_path_on_a_file_server_is_not_recorded(admin: Admin) -> None:
    for host in admin.world.hosts:
        host.share = "nas:/export"
    admin.create(BIND)
    assert admin.running()
    assert not admin.records()


@pytest.mark.parametrize("source", ["/var/db/pg", "/home/ada/.local/pg", "/srv/db-{{.Task.Slot}}"])
def test_a_database_stays_with_a_system_path_and_with_a_template(admin: Admin, source: str) -> None:
    admin.create(f"--mount type=bind,source={source},target={PGDATA}")
    home = admin.home()
    admin.run(f"node update --availability drain {home.name}")
    assert not admin.running()
    admin.run(f"node update --availability active {home.name}")
    assert (admin.home(), admin.data()) == (home, (1, 2))


def test_a_path_that_is_left_out_gets_no_backup_and_the_advice_releases_its_database(admin: Admin) -> None:
    admin.run("swarm update --volume-backup-every 1h")
    admin.create(f"--mount type=bind,source=/var/db/pg,target={PGDATA}")
    home = admin.home()
    admin.world.wait(3700)
    assert not admin.world.store.view.backups
    other = next(host for host in admin.world.hosts[1:] if host is not home)
    refused = admin.world.pyswarm("volume", "move", f"{home.name}:/var/db/pg", other.name)
    assert (refused.is_ok, "belongs to the system" in refused.output) == (False, True), refused.output
    assert admin.home() is home

    admin.run(f"node update --availability drain {home.name}")
    release = "service update --volume-placement free --constraint-add node.hostname==NODE db"
    assert f"'pyswarm {release}'" in admin.run("service why db")
    admin.run(release.replace("NODE", other.name))
    assert admin.home() is other


def test_a_path_is_recorded_only_once_its_host_has_answered(admin: Admin) -> None:
    for host in admin.world.hosts:
        host.inspection_s = 100
    admin.create(BIND)
    assert not admin.records()
    admin.home().inspection_s = 0
    admin.world.wait(SETTLE_S)
    assert [record.spec.name for record in admin.records()] == [PATH]


@both_mounts
def test_a_successor_that_was_created_without_knowing_the_record_never_starts(admin: Admin, mount: str) -> None:
    """The transactions that store the record and the successor change different objects, so both can commit."""
    admin.create(mount)
    (old,), home = admin.running(), admin.home()
    elsewhere = next(host for host in admin.world.hosts[1:] if host is not home)
    successor = replace(old, id="next", node_id=elsewhere.node_id, status=TaskStatus(state=TaskState.ASSIGNED))
    successor = replace(successor, spec=without_volumes(old.spec), paths=(), desired_state=TaskState.READY)

    def hand_over(tx: Transaction) -> None:
        tx.create(replace(successor, replaces=old.id))
        tx.update(replace(tx.view.tasks.find(old.id), desired_state=TaskState.SHUTDOWN))

    home.stop_s = 1
    admin.world.run(admin.world.store.update(hand_over))
    admin.world.wait(SETTLE_S)
    assert admin.world.store.view.tasks.find(successor.id).status.running_since is None
    assert (admin.home(), admin.data()) == (home, (1, 2))


def test_a_new_replica_is_not_sent_to_the_path_of_another_replica(admin: Admin) -> None:
    admin.create(f"{BIND} --replicas-max-per-node 1")
    admin.run("service scale -d db=3")
    homes = {task.slot: task.node_id for task in admin.running()}
    admin.run("service update -d --force --update-parallelism 0 db")
    assert (len(homes), {task.slot: task.node_id for task in admin.running()}) == (3, homes)


def test_the_label_for_caches_releases_a_recorded_path(admin: Admin) -> None:
    admin.create(BIND)
    home = admin.home()
    admin.run(f"service update -d --label-add {CACHE} db")
    assert (admin.records(), home.volumes[PATH].data) == ([], (1,))
    admin.run(f"node update --availability drain {home.name}")
    assert admin.home() is not home


def test_a_path_outlasts_its_service(admin: Admin) -> None:
    admin.create(BIND)
    home = admin.home()
    admin.run("service rm db")
    admin.run(f"service create -d --no-resolve-image --name busy --constraint node.id=={home.node_id} app")
    admin.create(BIND)
    assert (admin.home(), admin.data()) == (home, (1, 2))


def test_the_volume_of_a_removed_service_goes_into_the_trash_and_can_be_undeleted(admin: Admin) -> None:
    admin.run("swarm update --volume-trash 7d")
    admin.create("")
    home, (record,) = admin.home(), admin.records()
    admin.lose(home)
    admin.run("service rm db")
    admin.create("")
    assert admin.data() == (1,)
    admin.world.bring_back(home)
    admin.world.wait(SETTLE_S)
    assert record.spec.name not in home.volumes

    admin.run(f"volume undelete {record.spec.name}")
    admin.run("service rm db")
    admin.create(f"--mount source={record.spec.name},target={PGDATA}")
    assert (admin.home(), admin.data()) == (home, (1, 2))


def test_an_image_that_moves_its_volume_pauses_the_update(admin: Admin) -> None:
    admin.create("")
    (old,), (record,) = admin.running(), admin.records()
    admin.run("service update -d --no-resolve-image --image pg:18 db")
    status = admin.world.store.view.services.find("db").update_status
    assert status is not None
    assert (status.state, [task.id for task in admin.running()]) == ("paused", [old.id])
    assert f"mount the volume {record.spec.name}" in admin.run("service ps --no-trunc db")

    admin.run(f"service update -d --mount-add source={record.spec.name},target={IMAGE_PATHS['pg:18']} db")
    assert admin.data() == (1, 2)
    admin.run("service rm db")
    assert [other.uid for other in admin.records()] == [record.uid], "a volume that is mounted by its name stays"


@pytest.mark.parametrize("mount", [BIND, f"--mount source=data,target={PGDATA}"], ids=["bind", "named"])
def test_an_image_that_passes_the_mounted_data_over_pauses_the_update(admin: Admin, mount: str) -> None:
    admin.create(mount)
    (old,) = admin.running()
    admin.run("service update -d --no-resolve-image --image pg:18 db")
    assert [task.id for task in admin.running()] == [old.id]
    assert "where the image expects the data" in admin.run("service ps --no-trunc db")
    admin.run(f"service update -d --env-add PGDATA={PGDATA} db")
    assert [task.spec.container_spec.image for task in admin.running()] == ["pg:18"]


def test_a_new_mount_may_not_hide_the_recorded_volume(admin: Admin) -> None:
    admin.create("")
    (record,) = admin.records()
    refused = admin.world.pyswarm("service", "update", "-d", "--mount-add", f"source=new,target={PGDATA}", "db")
    assert (refused.is_ok, record.spec.name in refused.output) == (False, True)
    admin.run(f"service update -d --mount-add source={record.spec.name},target={PGDATA} db")
    assert admin.data() == (1, 2)


def test_the_commands_that_are_suggested_for_a_path_on_a_drained_host_work(admin: Admin) -> None:
    admin.create(BIND)
    home = admin.home()
    admin.run(f"node update --availability drain {home.name}")
    advice = admin.run("service why db")
    assert ("volume move" in advice, "volume rm" in advice) == (True, False)
    assert "'pyswarm service rm db'" in admin.world.pyswarm("volume", "rm", f"{home.name}:{PATH}").output
    admin.run("service rm db")
    admin.run(f"volume rm {home.name}:{PATH}")
    assert not admin.records()


def test_the_mark_of_a_discarded_volume_is_stored_in_format_10() -> None:
    volume, golden = Volume(id="v", is_discarded=True), GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(volume), golden)
    assert entry.decode_object(entry.kind_of(volume), msgspec.Raw(bytes.fromhex(golden))) == volume

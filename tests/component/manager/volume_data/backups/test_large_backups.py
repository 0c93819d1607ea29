"""On a simulated swarm: the default schedule backs up a library of any size that fits, as a guest, and nothing
else waits for that backup or for its restore."""

import re
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.pages import ROOT
from support.simulated.host import Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types.backup import Backup
from pyswarm.common.types.backup_store import BackupStoreStatus
from pyswarm.common.types.node import VolumeSpace
from pyswarm.common.types.operation import Operation, OperationState
from pyswarm.manager.control.backup_stores import BackupStoreControl
from pyswarm.manager.volume_data.backups import large, rates, records, sets
from pyswarm.manager.volume_data.backups.keeping import first_backups, prune
from pyswarm.manager.volume_data.recovery.node_failover import MAX_RESTORES
from pyswarm.proto.control.calls import LIST_BACKUP_STORES

pytestmark = pytest.mark.slow

GB = 10**9
DATABASE, LIBRARY = "app_db", "app_media"
#: A first backup is due a minute after the tasks are healthy.
SOON_S = 150
INTERVAL_S = 300
#: How long the first backup of a library takes.
LARGE_S = 900


class Site:
    """A project on the host ``home``, in a swarm with a manager and a ``spare`` host."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.manager, self.home, self.spare = world.hosts
        #: The labels of the project's volumes, by name.
        self.labels: dict[str, dict[str, str]] = {}
        self.run(f"swarm update --volume-backup-every {INTERVAL_S}s --large-backups on")

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        return outcome.output

    def status(self) -> str:
        return " ".join(self.world.pyswarm("status").output.split())

    def up(self, image: str = "app", **mounts: list[str]) -> str:
        """Deploys a service for each keyword, or else one that writes to a database and a library."""
        mounts = mounts or {"app": ["db", "media"]}
        services: dict[str, Any] = {}
        for name, sources in mounts.items():
            volumes = [f"{source}:/data/{number}" for number, source in enumerate(sources)]
            services[name] = {"image": image, "pull_policy": "never", "volumes": volumes}
        names = (source for sources in mounts.values() for source in sources if not source.startswith("/"))
        named = {name: {"labels": self.labels.get(name, {})} for name in names}
        self.world.write_project(services, named)
        self.run(f"node update --availability pause {self.spare.name}")
        output = self.run("compose up -d")
        self.world.wait(5)
        self.run(f"node update --availability active {self.spare.name}")
        return output

    def fill(self, name: str = LIBRARY, size_bytes: int = 100 * GB, busy_bytes: int = 0) -> None:
        library = self.home.volumes[name]
        library.used_bytes, library.busy_bytes, library.backup_s = size_bytes, busy_bytes, LARGE_S
        self.write(name)

    def write(self, name: str) -> None:
        self.home.volumes[name].data += (1,)

    def report(self, host: Host, free_gb: int, disk_gb: int = 1000) -> None:
        """Gives the host a disk with that much free space, of which 50 GB are its reserve."""
        space = VolumeSpace(free_bytes=(free_gb - 50) * GB, disk_bytes=disk_gb * GB, reserve_bytes=50 * GB)
        node = self.world.store.view.nodes.find(host.node_id)
        described = replace(node, description=replace(node.description, volume_space=space))
        self.world.run(self.world.store.update(lambda tx: tx.update(described)))

    def backups(self, name: str) -> list[Backup]:
        return [backup for backup in records.listed(self.world.store.view) if backup.spec.name == name]

    def count(self, name: str) -> int:
        return len(records.by_original(self.backups(name)))

    def holders(self, name: str) -> set[str]:
        return {self.world.host(backup.repository.node_id).name for backup in self.backups(name)}

    def large_operations(self) -> list[Operation]:
        return [op for op in self.world.store.view.operations.values() if op.spec.is_large]

    def is_running(self, service: str) -> bool:
        containers = (container for host in (self.manager, self.spare) for container in host.containers.values())
        return any(found.is_running and found.task.service_name == f"app_{service}" for found in containers)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with simulated_swarm(tmp_path, 1, mock.Mock(), workers=2) as world:
        yield Site(world)


def test_a_library_is_backed_up_beside_its_database_and_then_with_it(site: Site) -> None:
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    assert (site.count(DATABASE), site.count(LIBRARY)) == (1, 0)
    site.write(DATABASE)
    site.world.wait(2 * INTERVAL_S)
    assert (site.count(DATABASE), site.count(LIBRARY)) == (2, 0)
    status = site.status()
    assert f"The backup of {site.home.name}/{LIBRARY} is running" in status
    assert "GB of 100GB" in status
    assert "overdue" not in status
    assert "GB of 100GB" in site.run("operation ls")
    began_s = site.world.loop.time()
    with pytest.raises(AssertionError, match=r"nothing was deployed.*in the background.*has no backup"):
        site.up(image="newer")
    assert site.world.loop.time() - began_s < 60
    site.world.wait(LARGE_S - 2 * INTERVAL_S)
    assert sets.is_one_set([site.backups(DATABASE)[-1], site.backups(LIBRARY)[-1]])
    assert len([op for op in site.large_operations() if op.spec.kind == records.BACKUP]) == 1
    site.write(LIBRARY)
    assert "WARNING" not in site.up(image="newer")
    assert site.backups(LIBRARY)[-1].is_for_deployment


def test_a_backup_of_the_last_day_is_enough_for_a_new_image_during_a_large_backup(site: Site) -> None:
    site.up()
    site.world.wait(SOON_S)
    site.fill()
    site.world.wait(2 * INTERVAL_S)
    assert re.search(rf"in the background; the newest backup of \S+{LIBRARY} .* minutes ago", site.up("newer"))


def test_a_large_import_keeps_no_backup_of_the_database_from_a_failover(site: Site) -> None:
    site.up()
    site.write(DATABASE)
    site.world.wait(SOON_S)
    site.fill()
    site.world.wait(INTERVAL_S)
    site.write(DATABASE)
    site.world.wait(INTERVAL_S + 30)
    assert site.count(LIBRARY) == 1
    site.world.run(site.world.lose(site.home))
    site.world.wait(15)
    site.run(f"node failover --force {site.home.name}")
    (restored,) = (host.volumes[DATABASE] for host in (site.manager, site.spare) if DATABASE in host.volumes)
    assert restored.data == site.home.volumes[DATABASE].data


def test_the_database_does_not_wait_for_a_library_whose_files_were_replaced(site: Site) -> None:
    site.up()
    site.fill()
    site.world.wait(SOON_S + LARGE_S + 60)
    count = site.count(DATABASE)
    site.home.volumes[LIBRARY].backed_up_bytes.clear()
    site.write(LIBRARY)
    for _ in range(2):
        site.write(DATABASE)
        site.world.wait(INTERVAL_S)
    assert site.count(DATABASE) == count + 2
    assert f"The backup of {site.home.name}/{LIBRARY} is running" in site.status()
    assert "has failed" not in site.status()
    site.world.wait(LARGE_S)
    assert sets.is_one_set([site.backups(DATABASE)[-1], site.backups(LIBRARY)[-1]])


def test_the_database_does_not_wait_while_a_new_host_reads_the_library(site: Site) -> None:
    site.up()
    site.fill()
    site.world.wait(SOON_S + LARGE_S + 60)
    site.world.run(site.world.lose(site.home))
    site.world.wait(15)
    site.run(f"node failover --force {site.home.name}")
    site.home = site.spare
    site.world.wait(SOON_S)
    count = site.count(DATABASE)
    site.write(DATABASE)
    site.world.wait(INTERVAL_S + 30)
    assert site.count(DATABASE) == count + 1
    assert f"The backup of {site.spare.name}/{LIBRARY} is running" in site.status()


def test_a_host_refuses_data_that_has_become_large_since_it_was_measured(site: Site) -> None:
    site.up()
    site.world.wait(SOON_S)
    site.fill()
    site.home.volumes[LIBRARY].survey_s = LARGE_S
    site.up(image="newer")
    site.world.wait(LARGE_S / 2)
    assert "too many new files" in site.run("operation ls --no-trunc")
    assert site.count(LIBRARY) == 1


def test_a_database_inside_a_library_s_path_does_not_wait(site: Site) -> None:
    site.up(app=["/srv/app"], db=["/srv/app/db"])
    site.fill("/srv/app")
    site.world.wait(2 * SOON_S)
    assert (site.count("/srv/app/db"), site.count("/srv/app")) == (1, 0)
    site.world.wait(LARGE_S + INTERVAL_S)
    assert site.count("/srv/app")
    assert [volume.spec.name for volume in site.world.store.view.volumes.values()] == ["/srv/app"]


def test_nothing_large_is_copied_until_the_command_that_the_status_names(site: Site) -> None:
    site.run("swarm update --large-backups off")
    site.up(app=["/srv/media"])
    site.fill("/srv/media")
    site.world.wait(SOON_S)
    assert not site.large_operations()
    assert "pyswarm swarm update --large-backups on" in site.status()
    site.run("swarm update --large-backups on")
    site.world.wait(10)
    assert site.large_operations()


def test_a_fifth_of_each_disk_stays_free(site: Site) -> None:
    site.report(site.manager, 270)
    site.report(site.spare, 290)
    site.report(site.home, 60)
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    assert f"10GB more must be free on {site.spare.name} for its backup" in site.status()
    assert not site.large_operations()
    assert len(site.holders(DATABASE)) == 2
    site.report(site.spare, 300)
    site.world.wait(LARGE_S + SOON_S)
    assert site.holders(LIBRARY) == {site.spare.name}
    assert f"For a second copy, 30GB more must be free on {site.manager.name}" in site.status()
    site.report(site.manager, 300)
    site.world.wait(SOON_S)
    assert site.holders(LIBRARY) == {site.spare.name, site.manager.name}
    assert "must be free" not in site.status()


def test_no_large_backup_goes_to_a_disk_of_unknown_size(site: Site) -> None:
    site.report(site.manager, 60)
    site.report(site.spare, 900, disk_gb=0)
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    assert not site.large_operations()
    site.report(site.spare, 900)
    site.world.wait(5)
    assert site.large_operations()


def test_a_large_backup_displaces_no_second_copy(site: Site) -> None:
    site.up()
    site.fill(DATABASE, 15 * GB)
    site.home.volumes[DATABASE].backup_s = 0
    site.world.wait(SOON_S)
    before = site.backups(DATABASE)
    assert len(before) == 2
    for host in (site.manager, site.spare):
        site.report(host, 140)
    site.fill()
    site.world.wait(2 * INTERVAL_S)
    assert {backup.id for backup in before} <= {backup.id for backup in site.backups(DATABASE)}


def test_an_interrupted_backup_continues_where_it_has_begun(site: Site) -> None:
    site.report(site.manager, 200)
    site.report(site.spare, 310)
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    site.report(site.spare, 230)
    site.report(site.manager, 900)
    site.run(f"operation cancel {site.large_operations()[0].id}")
    site.world.wait(INTERVAL_S + LARGE_S + 30)
    originals = [backup for backup in site.backups(LIBRARY) if not backup.copy_of]
    assert [backup.repository.node_id for backup in originals] == [site.spare.node_id]


def test_a_large_backup_stops_while_other_programs_take_the_fifth(site: Site) -> None:
    site.report(site.manager, 100)
    site.report(site.spare, 310)
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    site.report(site.spare, 190)
    site.world.wait(LARGE_S)
    assert [op.state for op in site.large_operations()] == [OperationState.CANCELLED]
    assert f"10GB more must be free on {site.spare.name}" in site.status()
    site.report(site.spare, 310)
    site.world.wait(INTERVAL_S + LARGE_S)
    assert site.spare.name in site.holders(LIBRARY)


def test_a_drain_of_the_store_does_not_wait_for_a_large_backup(site: Site) -> None:
    site.report(site.home, 60)
    site.run(f"node update --availability pause {site.manager.name}")
    site.report(site.manager, 100)
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    site.report(site.manager, 900)
    site.run(f"node update --availability drain --move-data {site.spare.name}")
    site.world.wait(INTERVAL_S + LARGE_S + 30)
    assert [b.repository.node_id for b in site.backups(LIBRARY) if not b.copy_of] == [site.manager.node_id]


def test_a_large_second_copy_stops_at_the_fifth(site: Site) -> None:
    site.manager.bytes_per_s = GB // 100
    site.report(site.home, 60)
    site.up(app=["media"])
    site.fill()
    site.world.wait(SOON_S + LARGE_S)
    site.report(site.manager, 190)
    site.world.wait(SOON_S)
    assert [op.state for op in site.large_operations() if op.spec.kind == records.COPY] == [
        OperationState.CANCELLED
    ]


@pytest.mark.parametrize("ending", ["given up", "disk full", "finished"])
def test_the_data_of_an_interrupted_first_backup_is_kept_only_while_it_may_continue(
    site: Site, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    def prunings() -> list[Operation]:
        operations = site.world.store.view.operations.values()
        return [op for op in operations if op.spec.kind == records.PRUNE and LIBRARY in op.spec.name]

    monkeypatch.setattr(first_backups, "KEEP_FOR", timedelta(seconds=2 * LARGE_S))
    site.report(site.manager, 100)
    site.report(site.spare, 900)
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    if ending != "finished":
        site.run("swarm update --large-backups off")
    for op in site.large_operations():
        site.world.pyswarm("operation", "cancel", op.id)
    site.world.wait(SOON_S)
    assert not prunings()
    assert LIBRARY not in site.run("backup ls")
    if ending == "disk full":
        site.report(site.spare, 50)
    site.world.wait({"given up": 2 * LARGE_S, "disk full": SOON_S, "finished": INTERVAL_S + LARGE_S}[ending])
    assert [prune.node_of(op.spec.volumes[0]) for op in prunings()] == [site.spare.node_id]
    assert not any(backup.is_removed for backup in site.world.store.view.backups.values())
    assert site.count(LIBRARY) == (ending == "finished")


def test_a_large_database_is_left_out(site: Site) -> None:
    site.up()
    site.fill(DATABASE, 30 * GB, busy_bytes=25 * GB)
    site.world.wait(SOON_S)
    assert (site.count(DATABASE), site.count(LIBRARY)) == (0, 1)
    assert "as in a large database" in site.status()
    (guide,) = re.findall(r"docs/\S+\.md", site.status())
    assert "pg_basebackup" in (ROOT / guide).read_text()


def test_a_large_second_copy_delays_no_other(site: Site) -> None:
    site.manager.bytes_per_s = GB // 100
    site.up(app=["media"])
    site.fill()
    site.world.wait(SOON_S + LARGE_S)
    site.up(app=["media"], db=["db"])
    site.world.wait(SOON_S)
    assert (len(site.holders(LIBRARY)), len(site.holders(DATABASE))) == (1, 2)
    assert f"The copy of backups of {LIBRARY}" in site.status()


def test_the_plan_tells_the_time_of_a_large_restore_for_which_others_do_not_wait(site: Site) -> None:
    libraries = {f"a{number}": [f"a{number}"] for number in range(MAX_RESTORES)}
    # The worker ties the database to a library, which only the worker needs.
    site.up(**libraries, worker=["a0", "shared"], db=["shared"], web=["web"])
    for name in libraries:
        site.fill(f"app_{name}")
        site.home.volumes[f"app_{name}"].backup_s = 200
    site.world.wait(SOON_S + MAX_RESTORES * 200)
    plan = site.run(f"node failover --dry-run {site.home.name}")
    rows = {line.split()[0]: line for line in plan.splitlines() if line}
    assert "the restore of app_a0 (100GB) takes about 4 minutes" in rows["app"].partition("a0, worker: each")[2]
    assert "takes about" not in rows["app_web"] + rows["app_db"]

    site.manager.bytes_per_s = site.spare.bytes_per_s = GB // 4
    site.world.run(site.world.lose(site.home))
    site.world.wait(15)
    site.run(f"node failover --force --detach {site.home.name}")
    site.world.wait(60)
    assert [name for name in ("web", "db", "worker", "a1") if site.is_running(name)] == ["web", "db"]
    site.world.wait(450)
    assert site.is_running("worker")
    assert rates.restore_s(site.world.store.view, site.backups("app_a1")[-1]) == pytest.approx(400, abs=10)


def test_a_standby_does_not_wait_for_the_restore_of_a_library_in_its_group(site: Site) -> None:
    site.labels = {"db": {"pyswarm.size": "1G", "pyswarm.standby": "1"}}
    site.up(worker=["media", "db"], db=["db"])
    site.fill()
    site.world.wait(SOON_S + LARGE_S + 60)
    site.manager.bytes_per_s = site.spare.bytes_per_s = GB // 4
    site.world.run(site.world.lose(site.home))
    site.world.wait(15)
    site.run(f"node failover --force --detach {site.home.name}")
    site.world.wait(60)
    assert (site.is_running("db"), site.is_running("worker")) == (True, False)
    site.world.wait(450)
    assert site.is_running("worker")


def add_store(site: Site, *, answer: str | None = None) -> str:
    """Runs ``backup store add`` for a bucket that is never contacted. With an ``answer``, it has a terminal."""
    site.world.answer = "key:secret"
    site.run("secret create s3key -")
    site.world.answer = answer or ""
    statuses = [BackupStoreStatus(name="offsite")]
    with (
        mock.patch.object(BackupStoreControl, "_probe"),
        mock.patch.object(BackupStoreControl, "_check_swarms"),
        mock.patch.object(site.world._servicer._owners[LIST_BACKUP_STORES], "_statuses", return_value=statuses),
        mock.patch("pyswarm.cli.commands.backup.store._is_terminal", return_value=answer is not None),
    ):
        return site.run("backup store add offsite s3+http://127.0.0.1:9/backups --secret s3key")


@pytest.mark.parametrize(
    ("before", "answer", "after"), [("on", None, "on"), ("on", "\n", "on"), ("off", "y", "s3")]
)
def test_a_new_store_names_the_large_data_that_stays_out(
    site: Site, before: str, answer: str | None, after: str
) -> None:
    site.run(f"swarm update --large-backups {before}")
    site.up(photos=["media", "db"], orders=["orders"])
    site.fill()
    site.fill("app_orders", size_bytes=50 * GB, busy_bytes=50 * GB)
    site.world.wait(SOON_S)
    output = add_store(site, answer=answer)
    assert re.search(rf"stays out of S3.*: {site.home.name}/{LIBRARY} \(100GB\)\n", output)
    assert re.search(r"app_orders \(50GB\) is not backed up.*as in a large database", output)
    assert ("[y/N]" in output, "--large-backups s3" in output) == (answer is not None, after != "s3")
    assert large.setting(site.world.store.view).value == after


def test_a_new_store_asks_nothing_about_large_data_that_goes_there(site: Site) -> None:
    site.run("swarm update --large-backups s3")
    site.up()
    site.fill()
    site.world.wait(SOON_S)
    # The output has the recovery key, whose random letters can spell "S3".
    assert " S3" not in add_store(site, answer="n")

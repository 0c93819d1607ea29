"""On a simulated swarm: no command starts a task on the wrong data unasked, and the suggested commands work."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.simulated.agents import IMAGE_PATH, IMAGE_WITH_VOLUME
from support.simulated.host import Container, Data, Directory, Host
from support.simulated.world import World, simulated_swarm

from pyswarm.manager.resources.volume_records.presence import INTERVAL_S

NAMED = {"volumes": [f"data:{IMAGE_PATH}"]}
CACHE = {"labels": {"pyswarm.image-volumes": "cache"}}
STANDBY = {"pyswarm.size": "1G", "pyswarm.standby": "1"}


class User:
    """Has the one service ``db``, whose image has a ``VOLUME``. It writes only when told to."""

    world: World

    def started(self, host: Host, container: Container) -> None: ...
    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str, *, is_ok: bool = True) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok is is_ok, outcome.output
        self.world.wait(15)
        return outcome.output

    def up(self, more: Any = None, *, labels: Any = None, is_ok: bool = True) -> str:
        service = {"image": IMAGE_WITH_VOLUME, "pull_policy": "never", **(more or {})}
        if service.get("volumes"):
            service["image"] = "db"
        self.world.write_project({"db": service}, {"data": {"labels": labels or {}}})
        return self.run("compose up -d", is_ok=is_ok)

    def running(self) -> list[tuple[Host, Container, str]]:
        found = ((host, each) for host in self.world.hosts if host.is_up for each in host.containers.values())
        return [(host, each, name) for host, each in found if each.is_running for name in each.volumes.values()]

    def write(self, *data: int) -> Host:
        ((host, container, name),) = self.running()
        host.volumes[name].data = data
        if name != "app_data":
            container.written[IMAGE_PATH] = name
        self.world.wait(2)
        return host

    def data(self) -> list[Data]:
        return [host.volumes[name].data for host, _, name in self.running()]

    def restore_swarm(self, backup: bytes) -> None:
        self.world.run(self.world.restore_swarm(backup))
        self.world.wait(INTERVAL_S + 15)


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 1, user) as user.world:
        yield user


def suggested(output: str) -> list[str]:
    return re.findall(r"'pyswarm ([^']*)'", output)


def backup_id(output: str) -> str:
    return re.findall(r"^[0-9a-z]{12,25}$", output, re.MULTILINE)[-1]


def first_command(status: str) -> str:
    return re.findall(r"(?<!')pyswarm (volume .*)", status)[0]


def test_a_restored_swarm_starts_no_service_without_the_volume_of_its_image(user: User) -> None:
    backup = user.world.back_up_swarm()
    user.up()
    user.write(1)
    user.restore_swarm(backup)
    adopt, _ = suggested(user.up(is_ok=False))
    user.run(adopt)
    user.up()
    assert user.data() == [(1,)]
    assert "Data: no copy on another host: app_db: /var/cache" in user.up()


def test_a_name_for_the_volume_of_an_image_needs_its_data(user: User) -> None:
    user.up()
    user.write(1)
    down, back_up, restore, _, removal = suggested(user.up(NAMED, is_ok=False))
    user.run(down)
    user.run(restore.replace("BACKUP", backup_id(user.run(back_up))))
    assert f"to delete it, run 'pyswarm {removal}'" in user.up(NAMED)
    assert user.data() == [(1,)]
    user.write(1, 2)
    assert "would go back to the older data" in user.up(is_ok=False)
    user.run("compose down")
    assert "would go back to the older data" in user.up(is_ok=False)
    user.up(NAMED)
    user.run(removal)
    assert user.data() == [(1, 2)]


def test_data_from_before_the_cache_label_returns_only_on_request(user: User) -> None:
    user.up()
    user.write(1)
    assert re.search(r"to delete it, run 'pyswarm -H \S+ compose down db' and 'pyswarm volume rm ", user.up(CACHE))
    down, adoption, *_ = suggested(user.up(is_ok=False))
    user.run(down)
    assert suggested(user.up(is_ok=False))[0] == adoption
    user.run(adoption)
    user.up()
    assert user.data() == [(1,)]


def test_a_volume_that_somebody_has_made_again_is_not_the_data(user: User) -> None:
    user.up(NAMED)
    host = user.write(1)
    user.run("compose down")
    del host.volumes["app_data"]
    user.world.wait(INTERVAL_S + 5)
    user.up(NAMED)
    assert user.run("volume ls --format {{.Copy}}").splitlines().count("none") == 1
    host.volumes["app_data"] = Directory(data=(2,), is_foreign=True)
    user.world.wait(INTERVAL_S + 5)
    assert user.data() == []
    assert "is missing on" in user.run("volume ls")
    user.run(first_command(user.run("status", is_ok=False)))
    assert user.data() == [(2,)]


@pytest.mark.parametrize(
    ("labels", "change", "remedy"),
    [({}, "move -q app_data {}", "adopt"), (STANDBY, "failover --force app_data", "failover")],
)
def test_a_restored_swarm_leads_to_where_a_volume_has_gone(
    user: User, labels: dict[str, str], change: str, remedy: str
) -> None:
    user.up(NAMED, labels=labels)
    host = user.write(1)
    user.run("volume backup app_data")
    backup = user.world.back_up_swarm()
    user.run("volume " + change.format("h1" if host.name != "h1" else "h2"))
    user.write(1, 2)
    user.restore_swarm(backup)
    status = user.run("status", is_ok=False)
    assert "Services 0/1" in status
    assert first_command(status).startswith(f"volume {remedy} ")
    user.run(first_command(status) + " --force" * (remedy == "failover"))
    assert user.data() == [(1, 2)]


def test_a_replacement_needs_its_volume_and_makes_later_backups_history(user: User) -> None:
    user.up(NAMED)
    user.write(1)
    older = backup_id(user.run("volume backup app_data"))
    before = user.run("volume inspect --format {{.Pyswarm.LastBackupAt}} app_data")
    user.write(1, 2)
    user.run("volume backup app_data")
    assert "no volume app_dat to replace" in user.run(f"volume restore --replace {older} app_dat", is_ok=False)
    assert "is of volume" not in user.run(f"volume restore --replace {older} app_data")
    assert user.run("volume inspect --format {{.Pyswarm.LastBackupAt}} app_data") == before
    user.run(f"volume restore {older} other")
    assert "app_data, not of other" in user.run(f"volume restore --replace {older} other")


def test_down_spares_the_writes_that_a_failover_has_left_behind(user: User) -> None:
    user.up(NAMED, labels=STANDBY)
    host = user.write(1)
    user.world.wait(INTERVAL_S)
    user.world.run(user.world.lose(host))
    host.volumes["app_data"].data = (1, 2)
    user.world.wait(15)
    user.run("volume failover --force app_data")
    user.world.bring_back(host)
    user.world.wait(INTERVAL_S)
    assert f"To delete it, run 'pyswarm volume rm {host.name}/app_data-unsent'" in user.run("compose down -v")
    assert {name: each.data for name, each in host.volumes.items()} == {"app_data-unsent": (1, 2)}


def test_the_remedy_for_a_missing_volume_names_the_others_that_lose_writes(user: User) -> None:
    user.world.write_project(
        {"db": {"image": "db", "pull_policy": "never", "volumes": ["data:/data", "files:/files", "logs:/logs"]}},
        {"data": {"labels": STANDBY}, "files": {"labels": STANDBY}, "logs": {}},
    )
    user.run("compose up -d")
    user.world.wait(INTERVAL_S)
    (host,) = (host for host in user.world.hosts if host.containers)
    host.remove_containers("app_data")
    del host.volumes["app_data"]
    user.world.wait(INTERVAL_S + 5)
    status = " ".join(user.run("status", is_ok=False).split())
    assert "together with app_files (which loses the writes that its standby lacks)." in status

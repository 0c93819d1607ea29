"""On a simulated swarm: plans name the secrets that are newer than their data, and a backup follows a rotation."""

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.simulated.host import Host
from support.simulated.world import World, simulated_swarm

from pyswarm.common.types import User
from pyswarm.manager.volume_data.backups import records

pytestmark = pytest.mark.slow

NAMED = "check that the secret app_login still fits"


class Shop:
    """Runs a project with a database, its client, and a service whose data has nothing to do with them."""

    def __init__(self, world: World, folder: Path) -> None:
        self.world, self._file = world, folder / "login"

    def run(self, command: str, *, is_ok: bool = True) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok is is_ok, outcome.output
        self.world.wait(5)
        return " ".join(outcome.output.split())

    def up(self, password: str, *, user: str = "db", source: str = "login", **labels: str) -> None:
        self._file.write_text(password)
        services: dict[str, Any] = {
            "db": {"volumes": ["data:/data"]},
            "web": {"depends_on": ["db"]},
            "files": {"volumes": ["files:/files"]},
        }
        services[user]["secrets"] = [{"source": source, "target": "login"}]
        self.world.write_project(
            {name: {"image": name, "pull_policy": "never", **own} for name, own in services.items()},
            {"data": {"labels": labels}, "files": {}},
            secrets={source: {"file": str(self._file)}},
        )
        self.run("compose up -d")

    def rotate(self, password: str, options: str = "") -> None:
        self._file.write_text(password)
        self.run(f"secret update {options} app_login {self._file}")

    def home(self, name: str = "app_data") -> Host:
        return next(host for host in self.world.hosts if host.is_up and name in host.volumes)

    def write(self, number: int) -> None:
        for name in ("app_data", "app_files"):
            self.home(name).volumes[name].data = (number,)

    def plan(self) -> str:
        return self.run("compose restore", is_ok=False)

    def backup_counts(self) -> Counter[str]:
        view = self.world.store.view
        return Counter(backup.spec.name for backup in records.distinct(view, records.listed(view)))


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated_swarm(tmp_path, 0, mock.Mock()) as world:
        made = Shop(world, tmp_path)
        made.run("swarm update --volume-backup-every 0")
        yield made


def backed_up(shop: Shop, **options: Any) -> None:
    shop.up("first", **options)
    shop.run("compose backup")


@pytest.mark.parametrize("user", ["db", "web"])
def test_the_plan_of_a_restore_names_a_secret_that_was_rotated_since(shop: Shop, user: str) -> None:
    backed_up(shop, user=user)
    assert "secret" not in shop.plan()
    shop.up("second", user=user)
    assert f"{NAMED}, as it is newer than the data for app_data" in shop.plan()
    shop.run("compose backup")
    assert "secret" not in shop.plan()


def test_a_secret_of_another_name_at_the_same_path_is_named(shop: Shop) -> None:
    backed_up(shop)
    shop.up("second", source="login2")
    assert "check that the secret app_login2" in shop.plan()


def test_a_secret_that_has_its_former_content_again_is_not_named(shop: Shop) -> None:
    backed_up(shop)
    shop.up("second")
    shop.up("first")
    assert "secret" not in shop.plan()


@pytest.mark.parametrize("password", ["first", "second"])
def test_after_down_and_up_only_other_content_counts(shop: Shop, password: str) -> None:
    backed_up(shop)
    shop.run("compose down")
    shop.up(password)
    assert (NAMED in shop.plan()) == (password == "second")


def test_a_secret_is_named_when_the_tasks_of_that_time_are_forgotten(shop: Shop) -> None:
    backed_up(shop)
    shop.rotate("second")
    for _ in range(7):
        shop.run("service update --force app_db")
    assert NAMED in shop.plan()


def test_the_restore_of_one_volume_names_the_secret_and_that_of_a_copy_does_not(shop: Shop) -> None:
    backed_up(shop)
    backup_id = shop.run("backup ls -q app_data")
    shop.rotate("second")
    assert "secret" not in shop.run(f"volume restore {backup_id} copy")
    assert shop.run(f"volume restore --replace --force {backup_id} app_data").count(NAMED) == 1


def test_the_return_of_replaced_data_names_the_secret(shop: Shop) -> None:
    backed_up(shop)
    (command,) = re.findall(r"Bring it back: pyswarm (.*? --replaced[ =]\S+)", shop.run("compose restore --force"))
    shop.rotate("second")
    assert NAMED in shop.run(command, is_ok=False)


@pytest.mark.parametrize("is_external", [False, True])
def test_a_rollback_with_data_names_the_secret_that_it_does_not_put_back(
    shop: Shop, tmp_path: Path, is_external: bool
) -> None:
    (login := tmp_path / "login").write_text("first")
    if is_external:
        shop.run(f"secret create app_login {login}")
    secret = {"external": True, "name": "app_login"} if is_external else {"file": str(login)}
    for image in ("db:1", "db:2"):
        service = {"image": image, "pull_policy": "never", "volumes": ["data:/data"], "secrets": ["login"]}
        volumes = {"data": {"labels": {"pyswarm.backup-every": "1h", "pyswarm.backup-max-pause": "5s"}}}
        shop.world.write_project({"db": service}, volumes, secrets={"login": secret})
        shop.run("compose up -d")
        shop.world.wait(60)
        shop.home().volumes["app_data"].data = (1,)
    assert NAMED not in shop.run("compose rollback --data", is_ok=False)
    shop.rotate("second")
    assert (NAMED in shop.run("compose rollback --data --force")) == is_external
    (reference,) = shop.world.store.view.services.find("app_db").spec.task_template.container_spec.secrets
    assert shop.world.store.view.secrets.find(reference.secret_id).spec.data == (
        b"second" if is_external else b"first"
    )


@pytest.mark.parametrize("command", ["node failover", "backup recover"])
def test_the_plans_for_a_lost_host_name_the_secret(shop: Shop, command: str) -> None:
    backed_up(shop)
    shop.rotate("second")
    lost = shop.home()
    shop.world.run(shop.world.lose(lost))
    shop.world.wait(15)
    assert NAMED in shop.run(f"{command} {lost.name}", is_ok=False)


def test_the_plans_of_a_volumes_failover_and_of_the_return_of_its_unsent_data_name_the_secret(shop: Shop) -> None:
    shop.up("first", **{"pyswarm.size": "300M", "pyswarm.standby": "1"})
    shop.world.wait(120)
    lost = shop.world.host(next(iter(shop.world.store.view.volumes.named("app_data"))).node_id)
    assert "secret" not in shop.run("volume failover app_data", is_ok=False)
    shop.world.run(shop.world.lose(lost))
    shop.world.wait(15)
    shop.rotate("second", "--detach")
    assert NAMED in shop.run("volume failover --force app_data")
    shop.world.wait(30)
    shop.rotate("third")
    shop.world.bring_back(lost)
    shop.world.wait(70)
    assert NAMED in shop.run(f"volume restore-unsent {lost.name}/app_data-unsent", is_ok=False)


def test_a_limited_user_learns_of_no_secret_of_another_stack(shop: Shop, tmp_path: Path) -> None:
    backed_up(shop)
    shop.run(f"secret create token {tmp_path / 'login'}")
    there = f"--constraint node.hostname=={shop.home().name} --mount source=app_data,target=/data"
    shop.run(f"service create -d --no-resolve-image --name tool --secret token {there} tool")
    assert "secret token" in shop.run(f"node failover --dry-run {shop.home().name}", is_ok=False)
    backup_id = shop.run("backup ls -q app_data")
    with shop.world.as_user(User(name="ann", role="operator", stacks=("app",))):
        assert "token" not in shop.run(f"volume restore --replace --force {backup_id} app_data")


@pytest.mark.parametrize("user", ["db", "web"])
def test_one_backup_of_the_data_that_goes_with_a_secret_follows_its_rotation(shop: Shop, user: str) -> None:
    shop.run("swarm update --volume-backup-every 1h")
    shop.up("first", user=user)
    shop.world.wait(200)
    before = shop.backup_counts()
    assert before.keys() == {"app_data", "app_files"}
    shop.write(1)
    shop.run(f"service update --force app_{user}")
    shop.world.wait(200)
    assert shop.backup_counts() == before
    shop.rotate("second")
    for number in range(2, 6):
        shop.world.wait(150)
        shop.write(number)
    assert shop.backup_counts() - before == {"app_data": 1}
    assert "data for app_data" not in shop.plan()

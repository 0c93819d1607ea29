"""One story with PostgreSQL for a Compose project, a stack of ``pyswarm stack deploy`` and a stack of Docker's
client: a release breaks the application and is rolled back, and a newer image is rehearsed and deployed.
"""

import json
import re
import shlex
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
import yaml
from support import debian_image, postgres
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.image_registry import ADDRESS, PASSWORD, USER, client_folder, image_registries, publish
from support.volume_commands import IDLE, inside, pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

DB = f"{ADDRESS}/db:15"
#: The services that run the application's image.
RELEASED = ("migrate", "web", "mailer", "indexer", "reporter")
_TIMEOUT_S = 300.0
_PSQL = "/usr/lib/postgresql/15/bin/psql --username=postgres -At"
_MIGRATIONS = {
    "first": "create table if not exists orders (email text)",
    "broken": "drop table if exists orders",
    "newer": "alter table orders add column if not exists note text",
}


class Shop:
    """An application that ``client`` deploys. The client's name is also that of the project or stack."""

    def __init__(self, swarm: Cluster, client: str, folder: Path) -> None:
        self.swarm, self.name, self._file = swarm, client, folder / "compose.yaml"
        self._login = client_folder(folder / "client", PASSWORD)

    def run(self, line: str, exit_code: int = 0) -> str:
        argv = ("env", f"DOCKER_CONFIG={self._login}", *shlex.split(line))
        done = self.swarm.lab.sh("h1", *argv, check=False, timeout_s=_TIMEOUT_S)
        print(f"$ {line}\n{done.stdout}{done.stderr}", flush=True)
        assert done.returncode == exit_code
        return done.stdout + done.stderr

    def command(self, verb: str, exit_code: int = 0) -> str:
        """Runs one of the commands that ``pyswarm compose`` and ``pyswarm stack`` both have."""
        if self.name == "compose":
            return self.run(f"pyswarm compose -p compose -f {self._file} {verb}", exit_code)
        files = f"-c {self._file}" if verb.startswith("diff") else ""
        return self.run(f"pyswarm stack {verb} {files} {self.name}", exit_code)

    def publish(self, tag: str, release: str) -> str:
        image = f"{ADDRESS}/{self.name}:{tag}"
        return publish(self.swarm.lab, self._login, image, debian_image.NAME, MIGRATION=_MIGRATIONS[release])

    def write(self, tag: str) -> None:
        """Writes the file, which gives the application the image with this tag."""

        def service(script: str, image: str = f"{ADDRESS}/{self.name}:{tag}", **deploy: Any) -> dict[str, Any]:
            on_h1 = {"placement": {"constraints": ["node.hostname==h1"]}, "update_config": {"monitor": "1s"}}
            command = ["sh", "-ec", script.replace("$", "$$")]
            return {"image": image, "command": command, "deploy": {**on_h1, **deploy}}

        checked = {"interval": "1s", "timeout": "30s", "start_period": "5m"}
        orders = f"{_PSQL} --host=db -c 'table orders'"
        # A rehearsal watches a service without a health check for a minute.
        services = {name: {**service(IDLE), "healthcheck": {"test": "true", **checked}} for name in RELEASED}
        services["web"]["healthcheck"] = {"test": f"{_PSQL} --host=db -c 'select 1'", **checked}
        services["web"]["deploy"]["labels"] = {"pyswarm.drill.check": f"{orders} | grep ann"}
        migration = f'until {_PSQL} --host=db -c "select 1"; do sleep 1; done; {_PSQL} --host=db -c "$MIGRATION"'
        services["migrate"] = service(migration, restart_policy={"condition": "on-failure"})
        services["db"] = {
            **service(postgres.SERVE_NETWORK, DB),
            "stop_signal": "SIGINT",
            "volumes": ["data:/data"],
            "healthcheck": {"test": "/usr/lib/postgresql/15/bin/pg_isready --host=127.0.0.1", **checked},
        }
        volumes = {"data": {"driver_opts": {"backup-every": "1d", "backup-max-pause": "60s"}}}
        self._file.write_text(yaml.safe_dump({"version": "3.8", "services": services, "volumes": volumes}))

    def deploy(self) -> None:
        if self.name == "compose":
            self.command("up --detach")
        else:
            self.run(f"{self.name} stack deploy --detach -c {self._file} {self.name}")

    def sql(self, statement: str) -> str:
        return inside(self.swarm, f"{self.name}_db", f'{_PSQL} --host=127.0.0.1 -c "{statement}"')

    def history(self) -> list[Any]:
        lines = self.command("history --format json").splitlines()
        return [json.loads(line) for line in lines if line.startswith("{")]

    def wait_healthy(self, number: int) -> None:
        def is_healthy() -> bool:
            return (number, "healthy") in [(row["Number"], row["Status"]) for row in self.history()]

        wait_until(is_healthy, _TIMEOUT_S, f"deployment {number} is healthy", interval_s=3)

    def images(self) -> set[str]:
        specs = (self.swarm.get(f"/services/{self.name}_{name}")["Spec"] for name in RELEASED)
        return {spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in specs}

    def task_ids(self) -> set[str]:
        return set(self.swarm.lab.sh("h1", "pyswarm", "stack", "ps", "-q", self.name).stdout.split())


@pytest.fixture(scope="module")
def swarm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    require_binary("restic", "rsync")
    folder = tmp_path_factory.mktemp("registry")
    with (
        Cluster.on_a_new_lab("rel", hosts=3, managers=3, default_backups=False) as made,
        image_registries(made.lab, made.hosts, folder),
    ):
        pyswarm(made, "login", "-u", USER, "-p", PASSWORD, ADDRESS)
        postgres.import_image(made, ["h1"])
        publish(made.lab, client_folder(folder / "client", PASSWORD), DB, debian_image.NAME, ROLE="database")
        yield made


def change_leader(swarm: Cluster) -> None:
    former = swarm.leader()

    def another_leads() -> bool:
        if (leader := swarm.leader()) == former:
            swarm.lab.kill(former, "manager")
        return leader not in ("", former)

    wait_until(another_leads, 60, "another manager leads", interval_s=1.0)
    swarm.wait_ready()


@pytest.mark.parametrize("client", ["docker", "pyswarm", "compose"])
def test_a_broken_release_is_rolled_back_and_a_rehearsed_one_is_deployed(
    swarm: Cluster, client: str, tmp_path: Path
) -> None:
    shop = Shop(swarm, client, tmp_path)
    first, broken = shop.publish("stable", "first"), shop.publish("next", "broken")
    shop.write("stable")
    shop.deploy()
    shop.wait_healthy(1)
    shop.sql("insert into orders values ('ann')")
    shop.command("backup")
    backed_up_at = datetime.now(UTC).isoformat()
    assert "is up to date" in shop.command("diff --exit-code")

    shop.write("next")
    assert shop.command("diff --exit-code", exit_code=1).count(f"~ Image: {first} -> {broken}") == len(RELEASED)
    shop.deploy()
    if client == "docker":
        change_leader(swarm)
    wait_until(lambda: shop.sql("select to_regclass('orders') is null") == "t", 120, "the release drops the table")
    wait_until(lambda: "(image" in shop.history()[-1]["Changes"], 120, "the release is recorded", interval_s=3)
    _, release = shop.history()
    assert set(re.findall(r"(\w+) \(image", release["Changes"])) == set(RELEASED)

    shop.write("stable")
    if client == "docker":
        # The leader has recorded this release after the fact, so only the backup by hand has the table.
        shop.command("rollback --data --force", exit_code=1)
        shop.command("rollback")
        assert shop.sql("select to_regclass('orders') is null") == "t", "the earlier migration does not run"
        # The first scheduled backup may be newer, and lack the table.
        shop.command(f"restore --force --at {backed_up_at}")
    else:
        assert release["Backup"]
        shop.command("rollback --data --force")
    assert (shop.images(), shop.sql("table orders")) == ({first}, "ann")
    assert "is up to date" in shop.command("diff --exit-code")
    tasks = shop.task_ids()
    shop.deploy()
    shop.wait_healthy(3)

    newer = shop.publish("stable", "newer")
    rehearsal = shop.command("drill --pull")
    assert re.search(rf"{client}_migrate +completed after", rehearsal)
    assert shop.task_ids() <= tasks, "neither the earlier file nor the rehearsal restarts a task"
    update = rehearsal.splitlines()[-1].partition(": ")[2]
    assert update.startswith("pyswarm compose" if client == "compose" else "pyswarm stack update")
    shop.run(update)
    assert (shop.images(), shop.sql("select email from orders where note is null")) == ({newer}, "ann")
    assert [row["Number"] for row in shop.history()] == [1, 2, 3, 4]
    shop.run(f"pyswarm stack rm --detach=false {client}")

"""A database on a simulated swarm, whose host is lost and comes back with unsent writes."""

import json
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support.simulated.host import Container, Data, Host
from support.simulated.world import World, simulated_swarm

DATA, WAL = "/srv/app/data", "/srv/app/my wal"
VOLUMES, PATHS, MIXED = ("app_data", "app_wal"), (DATA, WAL), ("app_data", WAL)
SAVED, UNSENT, LATER = (1,), (1, 2), (1, 3)


class Database:
    """A service that writes to two volumes or paths. It notes the data on which each of its tasks starts."""

    world: World

    def __init__(self) -> None:
        self.names: tuple[str, ...] = ()
        self.started_on: list[set[Data]] = []

    def started(self, host: Host, container: Container) -> None:
        self.started_on.append({host.volumes[name].data for name in container.volumes.values()})

    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str, *, is_ok: bool = True) -> str:
        outcome = self.world.pyswarm(*shlex.split(command.removeprefix("pyswarm ")))
        assert outcome.is_ok is is_ok, outcome.output
        self.world.wait(5)
        return outcome.output

    def up(self, names: tuple[str, ...]) -> None:
        self.names = names
        mounts = [f"{name.removeprefix('app_')}:/mount{number}" for number, name in enumerate(names)]
        volumes: dict[str, Any] = {name.removeprefix("app_"): {} for name in names if name in VOLUMES}
        self.world.write_project({"db": {"image": "db", "pull_policy": "never", "volumes": mounts}}, volumes)
        self.run("compose up -d")

    def back_up(self, name: str) -> str:
        self.run(f"volume backup '{name}'")
        return self.run(f"backup ls -q '{name}'").split()[0]

    def home(self) -> Host:
        up = (host for host in self.world.hosts if host.is_up)
        (home,) = (host for host in up if any(container.is_running for container in host.users(self.names[0])))
        return home

    def write(self, data: Data) -> None:
        for name in self.names:
            self.home().volumes[name].data = data

    def fail_over(self, unsent: Data = UNSENT) -> Host:
        """Returns the former host, which has come back with writes that are in no backup."""
        lost = self.home()
        self.write(SAVED)
        for name in self.names:
            self.back_up(name)
        self.world.wait(70)
        self.write(unsent)
        self.world.run(self.world.lose(lost))
        self.world.wait(15)
        self.run(f"node failover --force {lost.name}")
        self.write(LATER)
        self.world.bring_back(lost)
        self.world.wait(70)
        return lost

    def status(self) -> Any:
        self.world.wait(70)
        return json.loads(self.world.pyswarm("status", "--format", "json").output)

    def unsent_problems(self) -> list[Any]:
        return [problem for problem in self.status()["Problems"] if problem["ID"].endswith("/unsent")]

    def suggested(self) -> str:
        (problem,) = self.unsent_problems()
        (command,) = problem["Commands"]
        return str(command)


@contextmanager
def running_database(folder: Path) -> Iterator[Database]:
    """Starts a swarm with two workers and a status, for a database that is yet to be deployed."""
    db = Database()
    with simulated_swarm(folder, 0, db, workers=2) as db.world:
        db.run("node update --availability pause m1")
        db.world.later(0, db.world.status.run)
        db.world.later(0, db.world.status.losses.run)
        yield db

"""A user of the simulated swarm whose project writes to a path."""

from typing import Any

from pyswarm.common.types import Volume
from support.simulated.host import Container, Data, Host
from support.simulated.world import World

DATA = "/srv/app/data"


class User:
    """Runs commands on a simulated swarm for a project that mounts the path ``DATA``. ``started_on`` records the
    data that each starting task finds there.
    """

    world: World

    def __init__(self) -> None:
        self.started_on: list[Data] = []
        self.image = "db"

    def started(self, host: Host, container: Container) -> None:
        if DATA in container.volumes:
            self.started_on.append(host.volumes[DATA].data)

    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str, *, is_ok: bool = True) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok is is_ok, outcome.output
        self.world.wait(5)
        return outcome.output

    def up(self, project: str = "app", labels: dict[str, str] | None = None, **mounts: list[str]) -> str:
        services: dict[str, Any] = {
            name: {"image": self.image, "pull_policy": "never", "volumes": own, "labels": labels or {}}
            for name, own in (mounts or {"db": [f"{DATA}:/data"]}).items()
        }
        self.world.write_project(services, {})
        return self.run(f"compose -p {project} up -d")

    def home(self, path: str = DATA) -> Host:
        (host,) = (h for h in self.world.hosts if h.is_up and any(each.is_running for each in h.users(path)))
        return host

    def write(self, *data: int) -> Host:
        self.home().volumes[DATA].data = data
        return self.home()

    def back_up(self) -> str:
        self.run(f"volume backup {DATA}")
        return self.run("backup ls -q").split()[0]

    def lose(self, host: Host) -> None:
        self.world.run(self.world.lose(host))
        self.world.wait(15)

    def bring_back(self, host: Host) -> None:
        self.world.bring_back(host)
        self.world.wait(70)

    def others(self, host: Host) -> list[Host]:
        return [each for each in self.world.hosts[1:] if each is not host]

    @property
    def records(self) -> dict[str, Volume]:
        return {volume.spec.name: volume for volume in self.world.store.view.volumes.values()}

    def users_of(self, path: str) -> set[str]:
        return {claim.service_name for claim in self.records[path].claims}

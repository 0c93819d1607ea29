"""A user of a simulated swarm whose service ``db`` has volumes with a synchronous standby."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from pyswarm.common.types import Volume
from pyswarm.common.types.sync_status import Condition
from support.simulated.host import Container, Data, Host
from support.simulated.world import World, simulated_swarm

SIZED = {"pyswarm.size": "1G"}
SYNC = {**SIZED, "pyswarm.standby": "sync"}
NAME = "app_data"


class User:
    """Runs commands on a simulated swarm for a project whose volumes have a synchronous standby. ``starts``
    records the host and the data of each task that has started.
    """

    world: World

    def __init__(self) -> None:
        self.starts: list[tuple[str, Data]] = []

    def started(self, host: Host, container: Container) -> None:
        self.starts.append((host.name, host.volumes[NAME].data))

    def stopping(self, host: Host, container: Container) -> None: ...
    def deleted(self, host: Host, data: Data, is_backup: bool) -> None: ...

    def run(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert outcome.is_ok, outcome.output
        return outcome.output

    def refused(self, command: str) -> str:
        outcome = self.world.pyswarm(*command.split())
        assert not outcome.is_ok, outcome.output
        return outcome.output

    def write_project(self, service: dict[str, Any] | None = None, **volumes: dict[str, str]) -> None:
        db = {"image": "db", "pull_policy": "never", "volumes": [f"{name}:/{name}" for name in volumes]}
        labelled = {name: {"labels": labels} for name, labels in volumes.items()}
        self.world.write_project({"db": db | (service or {})}, labelled)

    def up(self, service: dict[str, Any] | None = None, **volumes: dict[str, str]) -> None:
        """Deploys the project, waits for its standbys to become current, and makes the write 1 to the volume
        ``data``.
        """
        self.write_project(service, **(volumes or {"data": SYNC}))
        self.run("compose up -d")
        self.world.wait(20)
        self.write(1)

    def write(self, *data: int) -> None:
        self.primary.volumes[NAME].data = data
        self.world.wait(1)

    def volume(self, name: str = NAME) -> Volume:
        (volume,) = self.world.store.view.volumes.named(name)
        return volume

    @property
    def condition(self) -> Condition | None:
        status = self.volume().replication.sync_status
        return status.condition if status is not None else None

    @property
    def primary(self) -> Host:
        return self.world.host(self.volume().node_id)

    @property
    def standby(self) -> Host:
        state = self.volume().replication.synchronous
        assert state is not None
        return self.world.host(state.roles.standby_id)

    def copies(self) -> set[str]:
        """Returns the names of the hosts that have DRBD's metadata."""
        return {each.host.name for each in self.world.drbd.resources.values() if each.copy.metadata_generation}

    def cut_off(self, host: Host, seconds: float) -> None:
        self.world.run(self.world.lose(host))
        self.world.wait(seconds)

    def bring_back(self, host: Host, *, rebooted: bool = False) -> None:
        if rebooted:
            self.world.drbd.reboot(host)
        self.world.bring_back(host)
        self.world.wait(20)

    def describe(self, host: Host, **changes: Any) -> None:
        node = self.world.store.view.nodes.find(host.node_id)
        changed = replace(node, description=replace(node.description, **changes))
        self.world.run(self.world.store.update(lambda tx: tx.update(changed)))

    def problem(self) -> dict[str, Any]:
        """Returns the problem that ``status`` reports for the standby of ``data``, or an empty dictionary."""
        self.world.wait(3)
        status = json.JSONDecoder().raw_decode(self.world.pyswarm("status", "--format", "json").output)[0]
        return next((p for p in status["Problems"] if p["ID"] == f"volume/{self.volume().id}/standby"), {})


@contextmanager
def synchronous_user(folder: Path, workers: int = 3) -> Iterator[User]:
    user = User()
    with simulated_swarm(folder, 1, user, workers) as user.world:
        yield user

"""On a simulated swarm: what the steps of ``node reboot`` do to a database."""

from pathlib import Path

import pytest
from support.simulated.host import Container, Host
from support.simulated.world import simulated_swarm
from support.synchronous_user import NAME, User, synchronous_user

DRAIN = "node update --label-add pyswarm.reboot=active --availability drain --drain-order start-first --wait"
RESTORE = "node update --label-rm pyswarm.reboot --availability active"


class Witness(User):
    """``events`` has each start and each clean stop of a task."""

    def __init__(self) -> None:
        super().__init__()
        self.events: list[str] = []

    def started(self, host: Host, container: Container) -> None:
        self.events.append(f"start {container.task.service_name}")

    def stopping(self, host: Host, container: Container) -> None:
        self.events.append(f"stop {container.task.service_name}")


def test_a_database_without_a_standby_stops_last_and_starts_with_its_data(tmp_path: Path) -> None:
    user = Witness()
    with simulated_swarm(tmp_path, 1, user, 2) as user.world:
        web = {"image": "web", "pull_policy": "never", "deploy": {"replicas": 3}}
        db = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
        user.world.write_project({"db": db, "web": web}, {"data": {}})
        user.run("compose up -d")
        user.world.wait(20)
        user.write(1)
        host = user.primary
        user.events.clear()

        user.run(f"{DRAIN} {host.name}")
        assert user.events[:2] == ["start app_web", "stop app_web"]
        assert (user.events[-1], host.containers) == ("stop app_db", {})

        user.events.clear()
        user.cut_off(host, 120)
        user.bring_back(host)
        user.run(f"{RESTORE} {host.name}")
        user.world.wait(5)
        assert (user.events, user.primary, host.volumes[NAME].data) == (["start app_db"], host, (1,))


def test_a_volume_moves_to_its_standby_after_the_drain_too(tmp_path: Path) -> None:
    with synchronous_user(tmp_path) as user:
        user.up()
        first, second = user.primary, user.standby
        user.run(f"{DRAIN} {first.name}")
        user.run(f"volume move {NAME} {second.name}")
        user.world.wait(5)
        assert (user.starts[1:], user.standby) == ([(second.name, (1,))], first)


@pytest.mark.parametrize("verb", ["stop", "down"])
def test_a_volume_without_a_task_moves_to_its_standby(tmp_path: Path, verb: str) -> None:
    with synchronous_user(tmp_path) as user:
        user.up()
        second = user.standby
        user.run(f"compose {verb}")
        user.run(f"volume move {NAME} {second.name}")
        assert user.primary is second

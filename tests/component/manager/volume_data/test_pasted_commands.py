"""On a simulated swarm: the commands that it prints work in a shell, whatever the names in them."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.simulated.host import Directory, Host
from support.simulated.path_user import User
from support.simulated.world import simulated_swarm
from support.suggested_commands import parse

from pyswarm.common.command_lines import QUOTED_COMMAND, command_line, option
from pyswarm.common.types import Node, NodeDescription, NodeState, NodeStatus
from pyswarm.common.volumes.names import on_host

PATHS = ["/srv/my data", "/srv/ann's data"]


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    user = User()
    with simulated_swarm(tmp_path, 0, user, workers=2) as user.world:
        yield user


def paste(user: User, line: str, *, is_ok: bool = True) -> str:
    """Runs a command as a shell would, and returns its output."""
    outcome = user.world.pyswarm(*shlex.split(line)[1:])
    assert outcome.is_ok is is_ok, outcome.output
    user.world.wait(15)
    return outcome.output


def suggestion(text: str, start: str) -> str:
    """Returns the first quoted command in a text that begins with these words."""
    commands = [match[0][1:-1] for match in QUOTED_COMMAND.finditer(text)]
    return next(command for command in commands if command.startswith(start))


def deploy(user: User, path: str) -> Host:
    """Starts a service that keeps its data in the path, and returns its host."""
    service = {"image": "db", "pull_policy": "never", "volumes": [f"{path}:/data"]}
    user.world.write_project({"db": service}, {})
    user.run("compose up -d")
    host = user.world.host(user.records[path].node_id)
    host.volumes[path].data = (1,)
    return host


def back_up(user: User, path: str) -> str:
    paste(user, command_line("pyswarm volume backup", path))
    return user.run("backup ls -q").split()[0]


@pytest.mark.parametrize("path", PATHS)
def test_the_remedies_in_the_status_name_a_missing_path(user: User, path: str) -> None:
    host = deploy(user, path)
    back_up(user, path)
    user.lose(host)
    host.volumes[path], host.mount_point = Directory(), "/"
    host.containers.clear()
    user.bring_back(host)
    user.world.wait(130)
    remedies = user.run("status", is_ok=False)
    assert parse(suggestion(remedies, "pyswarm volume rm")).operands == [on_host(host.name, path)]
    assert parse(suggestion(remedies, "pyswarm volume restore")).operands[1] == on_host(host.name, path)


@pytest.mark.parametrize("path", PATHS)
def test_a_restore_prints_the_way_back(user: User, path: str) -> None:
    host = deploy(user, path)
    backup_id = back_up(user, path)
    host.volumes[path].data = (1, 2)
    output = paste(user, command_line("pyswarm volume restore --replace", backup_id, path))
    assert host.volumes[path].data == (1,)
    (way_back,) = re.findall(r"Bring it back: (.*)", output)
    paste(user, way_back)
    assert host.volumes[path].data == (1, 2)


def test_a_command_names_the_right_one_of_two_nodes_with_one_name(user: User) -> None:
    host = deploy(user, "/srv/data")
    down = NodeStatus(state=NodeState.DOWN)
    namesake = Node(id="former", description=NodeDescription(hostname=host.name), status=down)
    user.world.run(user.world.store.update(lambda tx: tx.create(namesake)))
    refusal = user.run(f"node failover --force {host.node_id}", is_ok=False)
    paste(user, suggestion(refusal, "pyswarm node update"))
    assert user.records["/srv/data"].node_id != host.node_id


def test_a_suggested_down_acts_on_the_project_that_was_named(user: User, tmp_path: Path) -> None:
    file = tmp_path / "staging shop.yml"

    def write_project(is_internal: bool) -> None:
        network = f"networks: {{default: {{internal: {is_internal}}}}}"
        file.write_text(f"services: {{web: {{image: db, pull_policy: never}}}}\n{network}\n")

    deploy(user, "/srv/data")
    up = command_line("pyswarm compose -p staging", option("-f", str(file)), "up", option("-d"))
    write_project(is_internal=False)
    paste(user, up)
    write_project(is_internal=True)
    paste(user, suggestion(paste(user, up, is_ok=False), "pyswarm"))
    assert [service.spec.name for service in user.world.store.view.services.values()] == ["app_db"]

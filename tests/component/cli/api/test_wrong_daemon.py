"""No command of ``pyswarm`` changes anything when there is a plain Docker Engine on its socket."""

import re
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner
from msgspec.structs import replace
from support.gateway_fakes import running_gateway
from support.plain_engine import PlainEngine, plain_engine
from support.programs import run

from pyswarm.cli.api.client import Client
from pyswarm.cli.main import root
from pyswarm.cli.parsing.base import Command
from pyswarm.cli.shared.errors import CliError, NoAnswer, NoDaemon, NotPyswarm
from pyswarm.common.backupstores.keys import new_recovery_key
from pyswarm.common.docker.raw_errors import SERVER

STACK = """
version: "3.8"
services: {web: {image: "web:1", secrets: [token]}}
secrets: {token: {file: ./tls.key}}
"""
PROJECT = """
services:
  web: {build: {dockerfile_inline: FROM base}}
  db: {image: db}
  proxy: {image: proxy}
  tests: {image: tests}
  worker: {image: worker}
"""


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[PlainEngine]:
    with plain_engine(tmp_path) as engine:
        yield engine


def commands(group: click.Group, path: str = "pyswarm") -> Iterator[tuple[str, Command]]:
    """All commands, with the words that call them."""
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from commands(command, f"{path} {name}")
        else:
            assert isinstance(command, Command)
            yield f"{path} {name}", command


def examples() -> Iterator[str]:
    """The examples in the help of all commands. Each command has one, so none is forgotten here."""
    for words, command in commands(root):
        lines = command.example.splitlines()
        assert any(words in line for line in lines), f"no example of {words}"
        # These examine the host itself and the given managers, or work on the user's files, and request no change.
        # `swarm create` uses no socket, and would log in to the hosts of its examples. So would `swarm move-in`
        # where its example names hosts.
        if words.split()[1] not in ("doctor", "context") and words != "pyswarm swarm create":
            yield from (line for line in lines if not ("move-in" in words and "@" in line))


@pytest.mark.parametrize("example", list(examples()))
def test_no_command_changes_a_plain_engine(
    example: str, engine: PlainEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("stack.yml", "production.yml", "tls.key", "nginx.conf", "site.conf.tmpl", "db.tar"):
        (tmp_path / name).write_text(STACK if name.endswith(".yml") else "c")
    for name in ("compose.yaml", "production.yaml"):
        (tmp_path / name).write_text(PROJECT)
    for name in ("root.crt", "root.key"):
        (tmp_path / name).write_text("-----BEGIN CERTIFICATE-----\n")
    (tmp_path / "swarm.yml").write_text("networks: {shared: {}}\n")
    (tmp_path / "old.key").write_text(new_recovery_key())
    (tmp_path / "backups").mkdir()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYSWARM_HOST", engine.host)
    monkeypatch.setattr("os.geteuid", lambda: 0)  # some commands need root, and would not ask the daemon
    ours = next(part for part in re.split(r" \| | && ", example) if part.startswith("pyswarm"))
    argv = shlex.split(re.split(" [<>] ", ours)[0], comments=True)
    said = STACK if "stack.yml |" in example else "y\n"
    result = CliRunner().invoke(root, argv[1:], input=said)
    assert engine.changes == []
    if (
        (argv[1] in ("stack", "compose") and "config" in argv)
        or argv[1] == "help"
        or argv[1:3] == ["compose", "version"]
    ):
        # This command sends no request.
        assert (result.exit_code, engine.seen) == (0, [])
    elif argv[1:3] == ["swarm", "restore"]:
        assert str(result.exception).startswith(("cannot read swarm.backup", "cannot read s3.key"))
    elif argv[1] == "login" and "--ls" not in argv and "--password-stdin" not in argv:
        assert str(result.exception) == "Cannot perform an interactive login from a non TTY device"
    elif argv[1:3] == ["swarm", "move-in"]:
        assert result.exception is not None
        assert isinstance(result.exception.__cause__, NotPyswarm)
        assert "DOCKER_HOST. Add the hosts to the command" in str(result.exception)
    else:
        assert isinstance(result.exception, NotPyswarm), result.output


async def test_an_engine_in_place_of_pyswarm_is_named_in_one_line(engine: PlainEngine) -> None:
    for argv in (
        ("swarm", "leave", "--force"),
        ("service", "rm", "web", "db"),
        ("service", "scale", "a=1", "b=2"),
    ):
        code, out, err = await run("pyswarm", *argv, DOCKER_HOST=engine.host)
        assert (code, out) == (1, "")
        assert err == (
            f"Error: {engine.host} is not pyswarm but Docker/28.2.2 (linux): "
            "set PYSWARM_HOST to the socket of pyswarmd, or unset DOCKER_HOST\n"
        )
    assert engine.changes == []


def test_a_daemon_that_does_not_answer_is_sent_no_change(engine: PlainEngine) -> None:
    engine.answering.clear()
    with pytest.raises(NoAnswer, match=r"did not answer within 0\.2 seconds"):
        Client(engine.host, 0.2).post("/swarm/leave", force="1")
    assert engine.changes == []


def test_each_connection_is_checked_once_for_the_right_daemon(engine: PlainEngine) -> None:
    engine.server = SERVER
    client = Client(engine.host)
    client.post("/services/create", {})
    client.delete("/services/web")
    assert [method for method, _ in engine.seen] == ["HEAD", "POST", "DELETE"]
    engine.seen.clear()
    client = Client(engine.host)
    client.get("/services")
    client.delete("/services/web")
    assert [method for method, _ in engine.seen] == ["GET", "DELETE"]


@pytest.mark.parametrize("release", ["0.1", "0.9"])
def test_an_older_daemon_is_asked_only_for_its_nodes(engine: PlainEngine, release: str) -> None:
    engine.server = f"pyswarm/{release}.0 (linux)"
    client = Client(engine.host)
    client.listed("nodes")
    requests: list[Callable[[], object]] = [
        lambda: client.post("/services/create", {}),
        lambda: client.stream("/events", {}),
        lambda: client.listed("services"),
        lambda: Client(engine.host).delete("/services/web"),
    ]
    for request in requests:
        with pytest.raises(CliError, match=f"runs pyswarm {release}: upgrade the swarm to 0.10 first"):
            request()
    assert engine.changes == []


def test_a_lost_node_can_be_demoted_and_removed_on_an_older_daemon(engine: PlainEngine) -> None:
    engine.server = "pyswarm/0.5.0 (linux)"
    Client(engine.host).post("/nodes/h3/update", {})
    Client(engine.host).delete("/nodes/h3")
    assert engine.changes == [("POST", "/v1.41/nodes/h3/update"), ("DELETE", "/v1.41/nodes/h3")]


@pytest.mark.parametrize("release", ["0.10", "0.11", "0.12", "1.0"])
def test_the_previous_release_and_later_releases_are_sent_changes(engine: PlainEngine, release: str) -> None:
    engine.server = f"pyswarm/{release}.0 (linux)"
    Client(engine.host).post("/services/create", {})
    assert engine.changes == [("POST", "/v1.41/services/create")]


def test_a_new_connection_is_checked_again_for_the_right_daemon(engine: PlainEngine) -> None:
    engine.server, engine.closes_after = SERVER, 3
    client = Client(engine.host)
    client.post("/services/create", {})
    client.delete("/services/web")
    engine.server = "Docker/28.2.2 (linux)"
    with pytest.raises(NotPyswarm):
        client.delete("/services/db")
    assert engine.changes == [("POST", "/v1.41/services/create"), ("DELETE", "/v1.41/services/web")]


def test_changes_reach_a_daemon_that_closes_each_connection_after_its_answer(engine: PlainEngine) -> None:
    engine.server, engine.closes_after = SERVER, 1
    client = Client(engine.host)
    client.post("/services/create", {})
    client.delete("/services/web")
    assert [method for method, _ in engine.seen] == ["HEAD", "POST", "HEAD", "DELETE"]


def test_a_daemon_that_has_stopped_is_an_error_even_if_it_answered_before(tmp_path: Path) -> None:
    with plain_engine(tmp_path) as engine:
        engine.server = SERVER
        client = Client(engine.host)
        client.get("/services")
        engine.closes_after = 2
        client.get("/services")
    with pytest.raises(NoDaemon, match="Cannot connect"):
        client.delete("/services/web")
    assert engine.changes == []


@pytest.mark.parametrize("argv", [("status",), ("status", "--watch"), ("node", "ls")], ids=" ".join)
async def test_a_locked_manager_is_unlocked_with_our_own_command(tmp_path: Path, argv: tuple[str, ...]) -> None:
    async with running_gateway(tmp_path) as rig:
        rig.node.become("manager")
        rig.node.state = replace(rig.node.state, local_state="locked")
        advice = f"the swarm is locked at {rig.host}: run 'pyswarm swarm unlock' on that manager"
        assert await run("pyswarm", *argv, PYSWARM_HOST=rig.host) == (
            1,
            "",
            f"Error response from daemon: {advice}\n",
        )

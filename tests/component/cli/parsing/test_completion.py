"""Shell completion."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import click
import pytest
from click.testing import CliRunner
from support.clients import pyswarm
from support.command_tree import all_commands
from support.compose_swarm import compose_swarm
from support.gateway_fakes import Rig, running_gateway

from pyswarm.cli.main import root
from pyswarm.common.types import User


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    async with running_gateway(tmp_path) as rig:
        rig.node.become("manager")
        yield rig


async def offered(rig: Rig, words: str) -> list[str]:
    """Returns the words that complete the last one of the line."""
    asked = {"_PYSWARM_COMPLETE": "bash_complete", "COMP_WORDS": words, "COMP_CWORD": str(words.count(" "))}
    shell = partial(CliRunner(env={**asked, "PYSWARM_HOST": rig.host}).invoke, root, prog_name="pyswarm")
    done = await asyncio.to_thread(shell)
    assert done.exit_code == 0, done.output
    return [line.removeprefix("plain,") for line in done.output.split()]


async def test_completion_offers_the_names_of_existing_objects(rig: Rig) -> None:
    rig.control.add_node("h2")
    for name in ("web", "worker", "db"):
        label = "com.docker.stack.namespace=shop"
        await pyswarm(rig, "service", "create", "-d", "--name", name, "--label", label, "app:1")
    await pyswarm(rig, "network", "create", "-d", "overlay", "app")
    assert await offered(rig, "pyswarm service update w") == ["web", "worker"]
    assert await offered(rig, "pyswarm service rm db w") == ["web", "worker"]
    assert await offered(rig, "pyswarm service logs ") == ["db", "web", "worker"]
    assert "h2" in await offered(rig, "pyswarm node inspect ")
    assert "app" in await offered(rig, "pyswarm network rm ")
    assert await offered(rig, "pyswarm stack ps ") == ["shop"]
    rig.control.users = [User(name="ann")]
    assert await offered(rig, "pyswarm user update ") == ["ann"]
    assert await offered(rig, "pyswarm secret rm ") == []
    assert await offered(rig, "pyswarm network create ") == [], "that is to be a new name"


async def test_completion_offers_commands_and_options_without_a_manager(rig: Rig) -> None:
    rig.node.become("worker")
    assert await offered(rig, "pyswarm service rm ") == []
    assert await offered(rig, "pyswarm ser") == ["service"]
    assert await offered(rig, "pyswarm service rm --h") == ["--help"]


async def test_every_command_is_offered_only_its_kind_of_names(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        swarm.write({"web": {"image": "busybox"}})
        await swarm.compose("up", "-d")
        swarm.write({"web": {"image": "busybox"}, "new": {"image": "busybox"}})
        await swarm.api.new_user("ann", "viewer")
        by_offer: dict[str, set[str]] = {}
        for path, command in all_commands().items():
            if not isinstance(command, click.Group):
                for name in await offered(swarm.api.rig, f"pyswarm {path} "):
                    by_offer.setdefault(name, set()).add(path)
        assert await offered(swarm.api.rig, "pyswarm compose -p app logs ") == ["web"]
        assert await offered(swarm.api.rig, "pyswarm compose -f - logs ") == []
        assert await offered(swarm.api.rig, "pyswarm stack logs app ") == ["web"]
        assert await offered(swarm.api.rig, "pyswarm stack exec -T app ") == ["web"]
        assert await offered(swarm.api.rig, "pyswarm stack promote app ") == ["web"]
        assert await offered(swarm.api.rig, "pyswarm stack logs other ") == []
        assert "h1" in await offered(swarm.api.rig, "pyswarm volume move data ")
    owners = {
        "web": "compose",
        "app_web": "service",
        "app": "stack",
        "h1": "node",
        "ann": "user",
        "app_default": "network",
    }
    for name, group in owners.items():
        assert {path.split()[0] for path in by_offer[name] - {"timeline"}} == {group}, name
    assert {name for name in owners if "timeline" in by_offer[name]} == {"app_web"}
    assert {"compose up", "compose run"} <= by_offer["new"]
    assert {"compose logs", "compose exec"} <= by_offer["web"] - by_offer["new"]
    assert "service scale" not in by_offer["app_web"]

"""The README's commands for one machine work."""

from pathlib import Path

from support.clients import pyswarm
from support.gateway_fakes import running_gateway
from support.pages import ROOT, commands, section


async def test_the_commands_for_one_machine_work(tmp_path: Path) -> None:
    async with running_gateway(tmp_path) as rig:
        for argv in commands(section(ROOT / "README.md", "## One machine")):
            await pyswarm(rig, *argv)
        assert (await pyswarm(rig, "service", "ps", "web")).count("Running") >= 2

"""The first commands of the README work."""

from pathlib import Path

from support.clients import pyswarm
from support.gateway_fakes import running_gateway
from support.pages import ROOT, commands, section


async def test_the_first_commands_of_the_readme_work(tmp_path: Path) -> None:
    async with running_gateway(tmp_path) as rig:
        for argv in commands(section(ROOT / "README.md", "## One machine")):
            await pyswarm(rig, *argv)
        rig.control.add_node("h2")
        rig.control.add_node("h3")
        *_, said = [
            await pyswarm(rig, *argv) for argv in commands(section(ROOT / "README.md", "## Three machines"))
        ]
        assert said.count("Running") >= 6

"""``swarm update --volume-trash`` against a real manager."""

from pathlib import Path

import pytest
from support.compose_swarm import compose_swarm


async def test_the_duration_is_set_and_shown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        for duration, shown in (("36h", "36h"), ("0", "off")):
            await swarm.pyswarm("swarm", "update", "--volume-trash", duration)
            await swarm.pyswarm("swarm", "update", "--task-history-limit", "3")
            assert f" Volume Trash: {shown}\n" in await swarm.pyswarm("info")

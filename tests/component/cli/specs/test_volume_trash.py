"""``swarm update --volume-trash`` against a real manager."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from support.compose_swarm import ComposeSwarm, compose_swarm

from pyswarm.common.compatibility import features
from pyswarm.common.compatibility.node_formats import with_format


async def report_format(swarm: ComposeSwarm, number: int) -> None:
    (manager,) = swarm.store.view.nodes.managers()
    await swarm.store.update(
        lambda tx: tx.update(replace(manager, description=with_format(manager.description, number)))
    )


async def test_the_duration_is_set_and_shown_once_all_managers_have_a_trash(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        await report_format(swarm, features.VOLUME_TRASH - 1)
        said = await swarm.pyswarm("swarm", "update", "--volume-trash", "0", code=1)
        assert said.startswith("--volume-trash needs a newer release of pyswarm on every manager: upgrade ")
        await report_format(swarm, features.VOLUME_TRASH)
        for duration, shown in (("36h", "36h"), ("0", "off")):
            await swarm.pyswarm("swarm", "update", "--volume-trash", duration)
            await swarm.pyswarm("swarm", "update", "--task-history-limit", "3")
            assert f" Volume Trash: {shown}\n" in await swarm.pyswarm("info")

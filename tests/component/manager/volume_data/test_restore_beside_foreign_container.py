"""On a simulated swarm: the plan of a restore knows of containers outside the swarm that use the data."""

from pathlib import Path
from unittest import mock

import pytest
from support.simulated.world import simulated_swarm

from pyswarm.common.types.volume import ForeignUse


@pytest.mark.parametrize("running", [(), ("by-hand",)], ids=["stopped", "running"])
def test_only_a_running_container_is_an_obstacle(tmp_path: Path, running: tuple[str, ...]) -> None:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:
        service = {"image": "db", "pull_policy": "never", "volumes": ["data:/data"]}
        world.write_project({"db": service}, {"data": {}})
        assert world.pyswarm("compose", "up", "-d").is_ok
        world.wait(5)
        assert world.pyswarm("compose", "backup").is_ok
        (host,) = (host for host in world.hosts if "app_data" in host.volumes)
        host.volumes["app_data"].foreign_use = ForeignUse(containers=("by-hand",), running=running)
        outcome = world.pyswarm("compose", "restore", "--force")
    assert outcome.is_ok is not bool(running)
    if running:
        assert outcome.output.endswith(f"container by-hand uses {host.name}/app_data: stop it first")
        assert "DATA FROM" not in outcome.output

"""A real Docker Swarm moves in and goes back, and the containers beside it go on as before.
``tests/systemd/test_takeover.py`` does the same with the swarm over SSH.
"""

from collections.abc import Iterator

import pytest
from support import takeover_lab
from support.docker_swarm import DockerSwarm
from support.env import require_binary, require_root, wait_until
from support.lab import Lab, available_engine
from support.takeover_standalone import StandaloneContainers
from support.takeover_story import Story

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]
HOSTS = ("h1", "h2")


@pytest.fixture
def lab() -> Iterator[Lab]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("dsw") as made:
        made.down()
        made.up(len(HOSTS), "--stock", "--engine", available_engine("28"))
        yield made
        # With cgroup v1, no signal ends a paused container.
        made.docker(HOSTS[-1], "unpause", "paused", check=False)


def test_everything_arrives_and_returns_with_its_data(lab: Lab) -> None:
    def sh(host: str, script: str) -> str:
        return lab.sh(host, "sh", "-ec", f"export DOCKER_HOST=unix://{lab.engine(host)}\n{script}").stdout

    DockerSwarm(lab, len(HOSTS), 1).form()
    story, machines = Story(sh, HOSTS), [takeover_lab.LabMachine(lab, host) for host in HOSTS]
    story.set_up()
    standalone = StandaloneContainers(sh, HOSTS[-1], lab.ip(HOSTS[-1]), HOSTS[0])
    standalone.set_up()
    before, runs = standalone.table(), standalone.runs()

    takeover_lab.take_over(machines)
    assert standalone.table() == before
    assert standalone.runs() == runs
    story.client = "pyswarm"
    story.check()
    assert "swarm move-in finish" in story.ask("status")
    states = "stack history --format '{{.Status}}' app"
    wait_until(lambda: story.ask(states) == "healthy\n", 60, "the stack is recorded as it runs", 2.0)
    story.check_deploy_restarts_nothing()
    story.write("pyswarm")

    changes = takeover_lab.undo(machines)
    # The forced updates have set --update-monitor.
    assert "service app_cache gets its former update settings back" in changes
    assert all(change.endswith("its former update settings back") for change in changes), changes
    story.client = "docker"
    story.check()
    assert standalone.table() == before

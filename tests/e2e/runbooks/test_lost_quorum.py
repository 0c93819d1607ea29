"""Two of three managers lose their power, and return after the third has become the only one."""

import pytest
from support.created_swarm import CreatedSwarm
from support.env import wait_until
from support.runbook import Runbook
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]


def test_the_last_manager_keeps_the_swarm(swarm: CreatedSwarm, page: Runbook) -> None:
    lab = swarm.lab
    swarm.deploy()
    swarm.write("kept")
    pyswarm(swarm, "service", "create", "-d", "--name", "each", "--mode", "global", "busybox:latest", "top")
    swarm.wait_running("each", 3)
    started = swarm.started_at("h1")
    lab.off("h2", "h3")

    page.wait("pyswarm status", exit_code=1)
    assert "shop_db" in page.run("pyswarm service ls --stale")
    assert lab.sh("h1", "curl", "-sf", "127.0.0.1:9323/metrics", check=False).returncode, "metrics need the token"
    page.run("curl")
    page.run("pyswarm swarm init")
    pyswarm(swarm, "config", "create", "after", "/etc/hostname")

    with lab.causing_incidents("h2", "h3"):  # A manager stops if it learns that it was left behind.
        lab.up(3)
        wait_until(lambda: all(map(swarm.has_session, swarm.hosts)), 60, "the former managers have found h1")
        page.wait("pyswarm node ls")
    page.run("pyswarm node promote")
    swarm.wait_etcd()
    assert "Managers 3/3" in page.wait("pyswarm status")
    assert swarm.started_at("h1") == started
    assert swarm.orders() == ["kept"] * 2
    assert [config["Spec"]["Name"] for config in swarm.get("/configs", "h2")] == ["after"]

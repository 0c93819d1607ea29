"""The host with all data dies. Each volume comes back as its best copy has it."""

import re

import pytest
from support.created_swarm import CreatedSwarm
from support.env import wait_until
from support.runbook import Runbook
from support.volume_commands import details, inside, pyswarm, refused

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]


def test_the_services_of_a_dead_host_continue_with_their_data(swarm: CreatedSwarm, page: Runbook) -> None:
    swarm.deploy(with_cache=True)
    swarm.write("backed up")
    swarm.back_up()
    swarm.write("copied")
    inside(swarm, "shop_cache", "touch /data/file")
    swarm.wait_for_standby()
    assert "--availability drain --move-data h3" in refused(swarm, "node", "failover", "--force", "h3")
    swarm.lab.off("h3")

    page.wait("pyswarm status", exit_code=1)
    page.run("pyswarm node failover", exit_code=1)
    assert {task.node for task in swarm.running("shop_cache")} <= {"h3"}
    assert swarm.orders() == ["copied", "backed up"]
    assert inside(swarm, "shop_worker", "cat /data/orders.csv") == "backed up"
    page.run("pyswarm volume rm")
    assert inside(swarm, "shop_cache", "ls /data") == ""
    assert "run on other nodes" in pyswarm(swarm, "node", "failover", "h3")

    swarm.write("after the loss")
    swarm.lab.up(3)
    wait_until(
        lambda: "shop_data-unsent" in (said := status(swarm)) and "shop_uploads-unsent" in said,
        120,
        "both are offered",
    )
    (page.values["h3/shop@7c1e09ab"],) = re.findall(r"h3/shop@\w+", page.wait("pyswarm status"))
    assert not any(each["State"]["Running"] for each in swarm.containers("h3").values())
    assert swarm.orders() == ["after the loss"] * 2
    page.run("pyswarm volume restore-unsent")
    assert swarm.orders() == ["copied"] * 2
    page.run("pyswarm volume rm")
    swarm.wait_for_standby()
    wait_until(lambda: "backup" in copies(swarm, "shop_uploads"), 120, "a backup is on another host")

    swarm.lab.off("h3")
    wait_until(lambda: swarm.get("/nodes/h3")["Status"]["State"] == "down", 60, "h3 is down")
    page.run("pyswarm node rm")
    page.wait("pyswarm status")
    page.leave_out("pyswarm node add", "it needs systemd, which tests/systemd/test_over_ssh.py has")


def status(swarm: CreatedSwarm) -> str:
    return swarm.lab.sh("h1", "pyswarm", "status", check=False).stdout


def copies(swarm: CreatedSwarm, name: str) -> list[str]:
    return list(details(swarm, name)["Protection"].get("Copies") or ())

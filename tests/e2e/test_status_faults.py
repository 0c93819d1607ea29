"""``pyswarm status`` names the cause of a fault and the next step, and forgets it once it is fixed."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.outside import Outside
from support.pebble import pebble
from support.shop import Shop

pytestmark = [pytest.mark.e2e, pytest.mark.long]

IDLE = 'trap "exit 0" TERM; sleep 3600 & wait'


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("stat", hosts=3, managers=3) as formed:
        yield formed


def pyswarm(swarm: Cluster, *argv: str) -> None:
    swarm.lab.sh("h1", "pyswarm", *argv)


def create(swarm: Cluster, name: str, script: str, *options: str, image: str = "busybox:latest") -> None:
    common = ("service", "create", "-d", "--no-resolve-image", "--restart-delay=2s", f"--name={name}")
    pyswarm(swarm, *common, *options, image, "sh", "-c", script)


def problem(swarm: Cluster, title: str, having: str = "Cause") -> Any:
    """Waits for the problem with this title, and for a field of it."""

    def find() -> Any:
        problems = swarm.get("/pyswarm/status")["Problems"]
        return next((each for each in problems if title in each["Title"] and each[having]), None)

    return wait_until(find, 60, f"the status says: {title}")


def wait_healthy(swarm: Cluster) -> None:
    wait_until(lambda: not swarm.get("/pyswarm/status")["Problems"], 60, "the status has no problem")
    assert json.loads(swarm.lab.sh("h1", "pyswarm", "status", "--format=json").stdout)["Healthy"]


def check_screen(swarm: Cluster) -> None:
    done = swarm.lab.sh("h1", "pyswarm", "status", check=False)
    print(done.stdout)
    assert done.returncode == 1
    assert max(map(len, done.stdout.splitlines())) <= 80


def test_faults_of_services(swarm: Cluster) -> None:
    wait_healthy(swarm)
    create(swarm, "job", "true", "--mode=replicated-job")
    create(swarm, "back", IDLE, "--update-failure-action=rollback")
    create(swarm, "crash", "echo no database >&2; exit 3")
    create(swarm, "image", IDLE, image="127.0.0.1:1/missing")
    create(swarm, "memory", "sleep 1; tail /dev/zero", "--limit-memory=16M")
    create(swarm, "sick", IDLE, "--health-cmd=echo not ready; false", "--health-interval=1s")
    create(swarm, "picky", IDLE, "--constraint=node.labels.gpu==yes")
    swarm.wait_running("back", 1)
    pyswarm(swarm, "service", "update", "-d", "--no-resolve-image", "--image=127.0.0.1:1/missing", "back")

    crash = problem(swarm, "crash is in a crash loop", "Log")
    assert "exit code 3" in crash["Cause"]
    assert crash["Log"] == ["no database"]
    assert "127.0.0.1:1/missing" in problem(swarm, "image cannot get its image")["Cause"]
    assert problem(swarm, "back was rolled back: the new version cannot get its image")["Severity"] == "warning"
    assert "--limit-memory 32M" in problem(swarm, "memory runs out of memory")["Commands"][0]
    assert problem(swarm, "sick fails its health check")["Detail"] == "not ready"
    assert "--constraint-rm node.labels.gpu==yes" in problem(swarm, "picky has no node")["Commands"][0]
    assert "job" not in [each["Name"] for each in swarm.get("/pyswarm/status")["Problems"]]
    check_screen(swarm)

    pyswarm(swarm, "service", "update", "-d", "--constraint-rm=node.labels.gpu==yes", "picky")
    pyswarm(swarm, "service", "rm", "back", "crash", "image", "memory", "sick")
    wait_healthy(swarm)


def test_a_full_volume(swarm: Cluster) -> None:
    mount = "--mount=source=small,target=/data,volume-opt=size=300M,volume-opt=fs=xfs"
    create(swarm, "writer", f"cat /dev/zero > /data/file; {IDLE}", mount, "--constraint=node.hostname==h2")
    (command,) = problem(swarm, "Volume small on h2 is full")["Commands"]
    check_screen(swarm)
    swarm.lab.sh("h1", "sh", "-c", command)
    wait_healthy(swarm)
    pyswarm(swarm, "service", "rm", "writer")


def test_a_failed_certificate(swarm: Cluster, tmp_path: Path) -> None:
    with pebble(tmp_path, Outside(swarm.lab).addr, swarm.lab.netns("sw")) as ca:
        acme = (f"--acme-directory={ca.directory_url}", f"--acme-ca={ca.ca_file}")
        pyswarm(swarm, "swarm", "update", "--acme-email=admin@example.org", *acme)
        create(swarm, "site", IDLE, "--label=pyswarm.domain=shop.example.org")
        failed = problem(swarm, "shop.example.org has no valid certificate")
        check_screen(swarm)
        assert "A and AAAA records" in failed["Remedy"]
        ca.resolve("shop.example.org", swarm.lab.ip("h1"))
        swarm.lab.sh("h1", "sh", "-c", failed["Commands"][0])
        wait_until(lambda: ca.issued, 60, "the CA issues the certificate")
        wait_healthy(swarm)
        pyswarm(swarm, "service", "rm", "site")


def test_the_shop_has_no_problem_while_it_is_deployed_and_updated(swarm: Cluster, tmp_path: Path) -> None:
    with Shop(swarm, tmp_path) as shop, swarm.lab.popen("h1", "pyswarm", "status", "--watch") as watch:
        try:
            shop.import_base_image()
            shop.compose("up")
            shop.run("pyswarm", "service", "update", "--force", "shop_web")
        finally:
            watch.terminate()
        screens = watch.communicate()[0]
    assert "Services 4/4   Tasks 5/5" in screens
    # Building and copying images can stall a small machine until the managers really hold an election.
    titles = re.findall(r"^(?:ERROR|WARNING) +(.*)", screens, re.MULTILINE)
    assert set(titles) <= {"The swarm has no leader", "The leader gives no status"}, screens


def test_a_blocked_tunnel(swarm: Cluster) -> None:
    chain = "add chain inet fault in { type filter hook input priority -10; }"
    swarm.lab.sh("h3", "nft", f"add table inet fault; {chain}; add rule inet fault in udp dport 4789 drop")
    try:
        assert "4789/udp" in problem(swarm, "The tunnel between h3 and h1, h2 is blocked")["Remedy"]
        check_screen(swarm)
    finally:
        swarm.lab.sh("h3", "nft", "delete table inet fault")
    wait_healthy(swarm)


def test_a_lost_node_and_a_lost_quorum(swarm: Cluster) -> None:
    create(swarm, "db", IDLE, "--constraint=node.hostname==h3", "--mount=source=data,target=/data")
    swarm.wait_running("db", 1)
    swarm.lab.off("h3")
    lost = problem(swarm, "h3 is down", "Affected")
    assert lost["Affected"] == ["db"]
    assert "pyswarm node rm --force h3" in lost["Commands"]
    check_screen(swarm)

    swarm.lab.off("h2")
    quorum = problem(swarm, "lost its quorum")
    assert "Bring back h2, h3" in quorum["Remedy"]
    assert quorum["Affected"] == ["db"]
    assert swarm.get("/pyswarm/status")["Stale"]
    check_screen(swarm)

"""A drill leaves nothing on a host whose daemon is killed, or that loses power, while the copy runs."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import yaml
from support.cluster import NO_DEFAULT_BACKUPS, Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.volume_commands import IDLE, pyswarm

from pyswarm.common.docker.ownership import DRILL_PREFIX

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

#: The check ends only once the test lets it.
_CHECK = "grep sesame /run/secrets/password && until [ -e /tmp/go ]; do touch /tmp/checking; sleep 0.2; done"
_SERVICE = {
    "image": "busybox:latest",
    "command": ["sh", "-c", f"echo 3 > /data/orders; {IDLE}"],
    "volumes": ["data:/data"],
    "secrets": ["password"],
    "healthcheck": {"test": "test -s /data/orders", "interval": "1s", "start_period": "1m"},
    "deploy": {"labels": {"pyswarm.drill.check": _CHECK}},
}


@pytest.fixture(scope="module")
def swarm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Two hosts. The project runs on the manager, so that its drills run on the worker h2."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "restic", "rsync", "mkfs.ext4")
    folder = tmp_path_factory.mktemp("shop")
    (folder / "password.txt").write_text("sesame")
    project = {
        "services": {"db": _SERVICE},
        "volumes": {"data": {}},
        "secrets": {"password": {"file": "password.txt"}},
    }
    (folder / "compose.yaml").write_text(yaml.safe_dump(project))
    with Lab("left") as lab:
        lab.down()
        lab.up(2, disks=True)
        cluster = Cluster(lab, hosts=2, managers=1)
        cluster.form(NO_DEFAULT_BACKUPS)
        pyswarm(cluster, "node", "update", "--availability", "pause", "h2")
        pyswarm(
            cluster, "compose", "-p", "shop", "-f", str(folder / "compose.yaml"), "up", "--wait", "--pull=never"
        )
        pyswarm(cluster, "compose", "-p", "shop", "backup")
        pyswarm(cluster, "node", "update", "--availability", "active", "h2")
        yield cluster


def leftovers(lab: Lab) -> list[str]:
    """Returns the containers, networks, volumes, images, directories and mounts of drills on h2."""
    listings = (("ps", "--all"), ("network", "ls"), ("volume", "ls"), ("image", "ls"))
    words = [word for listing in listings for word in lab.docker("h2", *listing).stdout.split()]
    files = lab.sh("h2", "find", str(lab.datadir / "h2" / "pyswarm"), "-name", "drill", "-prune").stdout.split()
    return [*(word for word in words if word.startswith(DRILL_PREFIX)), *files]


def checking_copy(lab: Lab, earlier: str = "") -> str:
    """Waits until the check runs in another copy than ``earlier``, and returns that container's ID."""

    def copy() -> str:
        return lab.docker("h2", "ps", "--quiet", "--filter", "name=copy.shop_db").stdout.strip()

    def is_checking() -> bool:
        if (found := copy()) in ("", earlier):
            return False
        return lab.docker("h2", "exec", found, "ls", "/tmp/checking", check=False).returncode == 0

    wait_until(is_checking, 120, "the check runs")
    return copy()


@contextmanager
def drilling(lab: Lab) -> Iterator[subprocess.Popen[str]]:
    with lab.popen("h1", "pyswarm", "compose", "-p", "shop", "drill") as client:
        try:
            yield client
        finally:
            client.kill()
            print(client.communicate()[0])


def test_a_drill_begins_anew_after_its_daemon_was_killed(swarm: Cluster) -> None:
    lab = swarm.lab
    with drilling(lab) as client:
        first = checking_copy(lab)
        lab.kill("h2", "daemon")
        lab.start("h2", "daemon")
        lab.docker("h2", "exec", checking_copy(lab, first), "touch", "/tmp/go")
        assert client.wait(120) == 0
    assert leftovers(lab) == []


@pytest.mark.parametrize("fault", ["kill", "power cut"])
def test_a_host_removes_a_drill_by_itself(swarm: Cluster, fault: str) -> None:
    lab = swarm.lab
    with drilling(lab) as client:
        checking_copy(lab)
        assert len(leftovers(lab)) >= 5
        if fault == "kill":
            lab.kill("h2", "daemon")
        else:
            lab.sh("h2", "sync", "--file-system", str(lab.datadir / "h2" / "pyswarm"))
            lab.off("h2")
        # The leader gives the host up first, so that no order can be what removes the copy.
        latest = lab.sh("h1", "pyswarm", "operation", "ls", "--quiet").stdout.split()[0]
        lab.sh("h1", "pyswarm", "operation", "cancel", latest)
        client.wait(180)
    lab.up(2)
    wait_until(lambda: leftovers(lab) == [], 60, "the copy is removed")
    wait_until(lambda: "Down" not in lab.sh("h1", "pyswarm", "node", "ls").stdout, 60, "h2 is back")

"""Volumes with a size on a real host."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.volume_commands import pyswarm, refused, size_mib

pytestmark = [pytest.mark.e2e, pytest.mark.long]

#: Each start adds a line to what the volume has.
COUNT = 'trap "exit 0" TERM; echo x >> /data/starts; sync /data/starts; while :; do sleep 60 & wait; done'
STACK = """
version: "3.8"
services:
  db:
    image: busybox:latest
    command: [sh, -c, {command}]
    volumes: ["data:/data"]
    deploy: {{restart_policy: {{delay: 1s}}}}
volumes:
  data:
    driver_opts: {{size: 300M, fs: xfs}}
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("size", hosts=1, managers=1, default_backups=False) as formed:
        yield formed


def create(cluster: Cluster, name: str, mount: str) -> None:
    pyswarm(
        cluster, "service", "create", "-d", "--name", name, "--restart-delay", "1s",
        "--mount", f"target=/data,{mount}", "busybox:latest", "sh", "-c", COUNT,
    )  # fmt: skip


def inside(cluster: Cluster, service: str, script: str) -> str:
    """What the script prints in the service's task; empty while none runs."""
    found = cluster.running(service)
    argv = ("exec", found[0].container, "sh", "-c", script) if found else ()
    return cluster.lab.docker("h1", *argv, check=False).stdout.strip() if argv else ""


def has_started(cluster: Cluster, service: str, times: int) -> None:
    wait_until(lambda: inside(cluster, service, "wc -l < /data/starts") == str(times), 60, f"start {times}")


def test_sizes_that_do_not_fit_are_refused_and_pruning_frees_the_space(cluster: Cluster) -> None:
    create(cluster, "db", "source=data,volume-opt=size=512M")
    has_started(cluster, "db", 1)
    for size, error in (
        ("300M", "cannot shrink to 300MiB"),
        ("900T", "of volume-min-free"),
        ("0", "from 256MiB"),
    ):
        assert error in refused(cluster, "volume", "update", "data", "--size", size)

    pyswarm(cluster, "service", "create", "-d", "--name", "huge", "--mount",
            "source=huge,target=/data,volume-opt=size=900T", "busybox:latest", "true")  # fmt: skip
    wait_until(lambda: "its volumes need 900TiB" in pyswarm(cluster, "service", "why", "huge"), 30, "it waits")
    pyswarm(cluster, "service", "rm", "db", "huge")
    wait_until(lambda: not cluster.containers("h1"), 40, "no containers are left")
    assert "Total reclaimed space: 0B" in pyswarm(cluster, "volume", "prune", "-a", "-f")


def test_a_volume_survives_a_reboot_and_its_loss_is_an_error(cluster: Cluster, tmp_path: Path) -> None:
    (tmp_path / "stack.yml").write_text(STACK.format(command=json.dumps(COUNT)))
    cluster.lab.sh(
        "h1",
        "docker",
        "-H",
        f"unix://{cluster.lab.socket('h1')}",
        "stack",
        "deploy",
        "-c",
        str(tmp_path / "stack.yml"),
        "shop",
    )
    has_started(cluster, "shop_db", 1)
    image = (
        Path(json.loads(pyswarm(cluster, "volume", "inspect", "shop_data"))[0]["Mountpoint"]).parents[1]
        / "disk.img"
    )

    cluster.lab.off("h1")
    image.rename(image.with_suffix(".away"))
    cluster.lab.up(1)
    wait_until(lambda: any("disk.img: No such file" in t.err for t in cluster.tasks("shop_db")), 60, "rejected")
    assert "disk.img: No such file" in cluster.lab.sh("h1", "pyswarm", "volume", "ls").stderr
    image.with_suffix(".away").rename(image)
    has_started(cluster, "shop_db", 2)


def test_a_plain_volume_is_converted_although_the_daemon_is_killed(cluster: Cluster) -> None:
    create(cluster, "plain", "source=plain")
    has_started(cluster, "plain", 1)
    inside(cluster, "plain", "head -c 100000000 /dev/urandom > /data/file")
    before = inside(cluster, "plain", "md5sum /data/file")

    operation = pyswarm(cluster, "volume", "update", "--detach", "--size", "256M", "plain")
    wait_until(lambda: cluster.get(f"/pyswarm/operations/{operation}")["Step"] != "preparing", 60, "it copies")
    cluster.lab.kill("h1", "daemon")
    cluster.lab.start("h1", "daemon")
    has_started(cluster, "plain", 2)
    assert cluster.get(f"/pyswarm/operations/{operation}")["State"] == "completed"
    assert (size_mib(cluster, "plain"), inside(cluster, "plain", "md5sum /data/file")) == (256, before)

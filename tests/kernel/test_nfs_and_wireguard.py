"""Volumes on an NFS server, and encrypted networks on the kernel's WireGuard."""

import subprocess

import pytest
from kernel.nfs import NfsExport
from support.cluster import Cluster
from support.env import wait_until
from support.lab import Lab
from support.wire import sent_frames

pytestmark = [pytest.mark.e2e, pytest.mark.long]

HOSTS = ("h1", "h2")


@pytest.fixture
def cluster(lab: Lab) -> Cluster:
    formed = Cluster(lab, len(HOSTS), 1)
    formed.form()
    return formed


def create(cluster: Cluster, name: str, script: str, *options: str) -> None:
    command = ("busybox", "sh", "-c", f"trap exit TERM; {script} & wait")
    cluster.lab.sh("h1", "pyswarm", "service", "create", "--detach", f"--name={name}", *options, *command)


def test_an_encrypted_network_carries_data_whole_and_unreadable(cluster: Cluster) -> None:
    lines = 100_000
    cluster.lab.sh("h1", "pyswarm", "network", "create", "--driver=overlay", "--opt=encrypted", "back")
    serve = f"yes confidential | head -n {lines} >/tmp/index.html; httpd -f -h /tmp"
    for host in HOSTS:
        create(cluster, f"on-{host}", serve, "--network=back", f"--constraint=node.hostname=={host}")
    (client,) = cluster.wait_running("on-h1", 1, 120)
    wait_until(lambda: cluster.fetch("h1", client.container, "on-h2", 20), 40, "the other host's task answers")

    with sent_frames(cluster.lab.netns(host) for host in HOSTS) as frames:
        fetched = cluster.fetch("h1", client.container, "on-h2", 20)

    assert fetched == "confidential\n" * lines
    assert sum(map(len, frames)) > len(fetched)
    assert not any(b"confidential" in frame for frame in frames)
    assert not subprocess.run(["pgrep", "wireguard-go"], capture_output=True, check=False).stdout


def test_a_service_moves_with_its_nfs_volume_whose_removal_keeps_the_files(
    cluster: Cluster, export: NfsExport
) -> None:
    lab, log = cluster.lab, export.directory / "log"
    write = "while :; do echo $NODE >>/data/log; sleep 0.2; done"
    create(cluster, "writer", write, f"--mount={export.mount('/data')}", "--env=NODE={{.Node.Hostname}}")
    (first,) = cluster.wait_running("writer", 1, 120)
    (other,) = set(HOSTS) - {first.node}
    wait_until(lambda: log.exists() and log.read_text(), 60, "the first task writes")

    lab.sh("h1", "pyswarm", "node", "update", "--availability=drain", first.node)
    wait_until(lambda: log.read_text().count(other) > 5, 120, "the second task writes")
    lab.sh("h1", "pyswarm", "node", "update", "--availability=active", first.node)
    lab.sh("h1", "pyswarm", "service", "rm", "writer")
    wait_until(lambda: not lab.docker(other, "ps", "-aq", "--filter=name=writer").stdout, 60, "the task is gone")
    lab.sh("h1", "pyswarm", "volume", "rm", "--all-nodes", "shared")

    writers = log.read_text().split()
    assert writers[0] == first.node
    assert writers == sorted(writers, key=[first.node, other].index), "the two tasks have written at once"

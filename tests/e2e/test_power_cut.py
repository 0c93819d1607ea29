"""All managers lose power at one moment, and start again with only what had reached their disks."""

import http.client
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest
from endurance.writers import Writer, counts_of_configs
from support.cluster import Cluster
from support.deadline import Deadline
from support.env import require_binary, require_root, wait_until
from support.lab import Lab

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

REPLICAS = 3
PORT = 8080
SERVER = ("busybox:latest", "sh", "-c", "echo $VERSION > /www/index.html; exec httpd -f -p 80 -h /www")
_writer_numbers = count(1)


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """Three managers on disks of their own, with a service."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "mkfs.ext4")
    with Lab("cut") as lab:
        lab.down()
        lab.up(3, disks=True)
        cluster = Cluster(lab, hosts=3, managers=3)
        cluster.form()
        create = ("pyswarm", "service", "create", "-d", "--name", "web", "--replicas", str(REPLICAS))
        lab.sh("h1", *create, "-p", f"{PORT}:80", "-e", "VERSION=1", "--stop-grace-period", "0s", *SERVER)
        cluster.wait_running("web", REPLICAS)
        yield cluster


def data_dir(swarm: Cluster, host: str) -> Path:
    return swarm.lab.datadir / host / "pyswarm"


@contextmanager
def writing_until_the_power_cut(swarm: Cluster) -> Iterator[list[Writer]]:
    """Writes through every manager during the block, cuts the power at its end, and starts the hosts again."""
    stop = threading.Event()
    writers = [Writer(next(_writer_numbers), swarm.socket(host), stop) for host in swarm.managers]
    for writer in writers:
        writer.thread.start()
    try:
        wait_until(lambda: all(len(writer.acknowledged) >= 10 for writer in writers), 30, "writes succeed")
        yield writers
    finally:
        try:
            swarm.lab.off(*swarm.hosts)
        finally:
            stop.set()
            for writer in writers:
                writer.thread.join()
        swarm.lab.up(len(swarm.hosts))


def freeze_when(pid: int, condition: Callable[[], object], what: str) -> None:
    """Stops a process in a state that lasts only milliseconds, so that the power cut finds it there."""
    deadline = Deadline(60)
    while not deadline.is_over:
        if condition():
            os.kill(pid, signal.SIGSTOP)
            if condition():
                return
            os.kill(pid, signal.SIGCONT)
        time.sleep(0.0005)
    pytest.fail(f"not within 60 s: {what}")


def changes(path: Path) -> Callable[[], bool]:
    before = path.read_bytes()
    return lambda: path.read_bytes() != before


def update_swarm(swarm: Cluster, section: str, **values: object) -> None:
    current = swarm.get("/swarm")
    spec = {**current["Spec"], section: {**current["Spec"].get(section, {}), **values}}
    status, answer = swarm.request("POST", f"/swarm/update?version={current['Version']['Index']}", spec)
    assert status == http.client.OK, answer


def web(swarm: Cluster) -> Any:
    return swarm.get("/services/web")


def assert_recovered(swarm: Cluster, writers: list[Writer]) -> None:
    """Nothing that was acknowledged is lost, and the swarm runs its service and takes changes."""
    wait_until(swarm.leader, 20, "the managers have the swarm and elect a leader")
    for host in swarm.managers:
        listed = wait_until(partial(list_configs, swarm, host), 30, f"{host} lists configs")
        assert [wrong for writer in writers for wrong in writer.check(listed)] == []
    wait_until(lambda: all(map(swarm.has_session, swarm.hosts)), 60, "every agent has a session")
    swarm.wait_ready()
    wait_until(lambda: runs_its_tasks(swarm), 90, "the engines run the service's tasks, and no others")
    version = web(swarm)["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"][0].removeprefix("VERSION=")
    wait_until(lambda: served_versions(swarm) == {version}, 60, "every host serves the published port")
    assert [path for host in swarm.hosts for path in data_dir(swarm, host).glob("agent/*.damaged-*")] == []
    swarm.wait_etcd()
    swarm.lab.sh("h2", "docker", "node", "update", "--label-add", f"after={writers[0].name}", "h3")


def list_configs(swarm: Cluster, host: str) -> dict[str, int]:
    """Returns what ``Writer.check`` takes; nothing while the host cannot answer."""
    with suppress(AssertionError, OSError):
        return counts_of_configs(swarm.get("/configs", host))
    return {}


def runs_its_tasks(swarm: Cluster) -> bool:
    containers = {container for host in swarm.hosts for container in swarm.started_at(host)}
    return len(containers) == REPLICAS and containers == {task.container for task in swarm.running("web")}


def served_versions(swarm: Cluster) -> set[str]:
    urls = [f"http://{swarm.lab.ip(host)}:{PORT}/" for host in swarm.hosts for _ in range(REPLICAS)]
    return {swarm.lab.sh("h1", "curl", "-sf", "-m", "2", url, check=False).stdout.strip() for url in urls}


def test_no_acknowledged_write_is_lost(swarm: Cluster) -> None:
    with writing_until_the_power_cut(swarm) as writers:
        (data_dir(swarm, "h1") / "not-flushed").write_text("lost")
    assert not any(path.read_text() for path in data_dir(swarm, "h1").glob("not-flushed"))
    assert_recovered(swarm, writers)


@pytest.mark.long
def test_a_rolling_update_is_completed(swarm: Cluster) -> None:
    old = {task.id for task in swarm.running("web")}
    with writing_until_the_power_cut(swarm) as writers:
        swarm.lab.sh("h1", "docker", "service", "update", "-d", "--env-add=VERSION=2", "--update-delay=3s", "web")
        wait_until(lambda: {task.id for task in swarm.running("web")} - old, 60, "the first task is replaced")
        assert web(swarm)["UpdateStatus"]["State"] == "updating"
    assert_recovered(swarm, writers)
    wait_until(lambda: web(swarm)["UpdateStatus"]["State"] == "completed", 60, "the update is completed")
    assert served_versions(swarm) == {"2"}


@pytest.mark.long
@pytest.mark.parametrize("unfinished", ["snapshot-*.tmp", "journal-*.tmp"])
def test_a_snapshot_is_interrupted(swarm: Cluster, unfinished: str) -> None:
    """The leader is writing the snapshot, or the shorter journal that follows it."""
    update_swarm(swarm, "Raft", SnapshotInterval=20)
    leader = swarm.leader()
    raft = data_dir(swarm, leader) / "manager" / "raft"
    with writing_until_the_power_cut(swarm) as writers:
        freeze_when(swarm.processes(leader)["manager"], lambda: any(raft.glob(unfinished)), unfinished)
    assert_recovered(swarm, writers)
    update_swarm(swarm, "Raft", SnapshotInterval=10_000)


@pytest.mark.long
@pytest.mark.parametrize("file", ["ca.crt", "node.crt"])
def test_a_rotation_of_the_root_certificate_is_completed(swarm: Cluster, file: str) -> None:
    """One host has just stored the new root, or its certificate from that root."""
    before = swarm.get("/swarm")
    stored = changes(data_dir(swarm, "h2") / "certs" / file)
    with writing_until_the_power_cut(swarm) as writers:
        update_swarm(swarm, "CAConfig", ForceRotate=before["Spec"]["CAConfig"].get("ForceRotate", 0) + 1)
        freeze_when(swarm.processes("h2")["pyswarmd"], stored, f"h2 stores {file}")

    def rotated() -> bool:
        listed = swarm.lab.sh("h1", "pyswarm", "node", "ls", "--format", "{{.TLSStatus}}", check=False)
        status, current = swarm.request("GET", "/swarm")
        is_over = status == http.client.OK and not current["RootRotationInProgress"]
        return is_over and listed.stdout.split() == ["Ready"] * 3

    # The rest of the rotation restarts each manager, so only after it can every request be expected to succeed.
    wait_until(rotated, 180, "every node has a certificate of the new root")
    assert_recovered(swarm, writers)
    assert swarm.get("/swarm")["TLSInfo"]["TrustRoot"] != before["TLSInfo"]["TrustRoot"]


@pytest.mark.long
def test_a_rotation_of_the_data_key_and_of_the_unlock_key(swarm: Cluster) -> None:
    """Autolock gives each manager a new data key. One has just stored it, and its log still has the old one."""
    lab = swarm.lab
    leader = swarm.leader()
    follower = next(host for host in swarm.managers if host != leader)

    def unlock(*keys: str) -> None:
        for host in swarm.managers:
            if swarm.get("/info", host)["Swarm"]["LocalNodeState"] == "locked":
                statuses = (swarm.request("POST", "/swarm/unlock", {"UnlockKey": key}, host)[0] for key in keys)
                assert http.client.OK in statuses, f"no key unlocks {host}"

    stored = changes(data_dir(swarm, follower) / "manager" / "raft" / "keys")
    with (
        writing_until_the_power_cut(swarm) as writers,
        lab.popen(leader, "docker", "swarm", "update", "--autolock"),
    ):
        freeze_when(swarm.processes(follower)["manager"], stored, f"{follower} stores a new data key")
        first = swarm.get("/swarm/unlockkey", leader)["UnlockKey"]
        assert first, "something other than autolock changed the keys"
    unlock(first)
    assert_recovered(swarm, writers)

    with writing_until_the_power_cut(swarm) as writers:
        second = lab.sh("h1", "docker", "swarm", "unlock-key", "--rotate", "-q").stdout.strip()
    unlock(second, first)
    assert_recovered(swarm, writers)
    assert swarm.get("/swarm/unlockkey")["UnlockKey"] == second != first

    with writing_until_the_power_cut(swarm) as writers:
        update_swarm(swarm, "EncryptionConfig", AutoLockManagers=False)
    unlock(second)
    assert_recovered(swarm, writers)


@pytest.mark.long
def test_changes_of_membership_last() -> None:
    """The power is cut after each command, and while etcd takes in the second manager."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "mkfs.ext4")
    with Lab("cut2") as lab:
        lab.down()
        lab.up(2, disks=True)
        pair = Cluster(lab, hosts=2, managers=2)

        def cut_power() -> list[str]:
            lab.off(*pair.hosts)
            lab.up(2)
            return [pair.get("/info", host)["Swarm"]["LocalNodeState"] for host in pair.hosts]

        lab.sh("h1", "docker", "swarm", "init", "--advertise-addr", lab.ip("h1"))
        assert cut_power() == ["active", "inactive"]
        wait_until(pair.leader, 20, "h1 leads")

        token = pair.get("/swarm")["JoinTokens"]["Manager"]
        lab.sh("h2", "docker", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
        wait_until(lambda: any(data_dir(pair, "h2").glob("etcd/*/member")), 60, "h2 starts etcd")
        assert cut_power() == ["active", "active"]
        wait_until(pair.leader, 20, "a leader")
        pair.wait_etcd()

        log = lab.datadir / "h2" / "pyswarmd.log"
        lab.sh("h1", "docker", "node", "demote", "h2")
        wait_until(lambda: "the role has changed" in log.read_text(), 60, "h2 is a worker")
        assert cut_power() == ["active", "active"]
        assert not (data_dir(pair, "h2") / "manager").exists()
        wait_until(pair.leader, 20, "h1 leads")

        lab.sh("h2", "docker", "swarm", "leave")
        lab.sh("h1", "docker", "swarm", "leave", "--force")
        assert cut_power() == ["inactive", "inactive"]
        assert [path for host in pair.hosts for path in data_dir(pair, host).glob("*/*")] == []

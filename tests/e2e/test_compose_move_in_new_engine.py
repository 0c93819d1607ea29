"""A project moves in from, or returns to, a server with engine 28 and containerd's image store."""

import json
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support import killed_client
from support.cluster import NO_DEFAULT_BACKUPS, Cluster
from support.compose_server import SERVER, ComposeServer, compose_server, project
from support.env import require_binary, require_root
from support.lab import UP_LIMIT_S, Lab

pytestmark = [pytest.mark.e2e, pytest.mark.long]

MOVE_IN = ("up", "--move-in", "--yes", "--no-build", "--pull", "never")
KILLED = (-signal.SIGKILL, 128 + signal.SIGKILL)
MAC_ADDRESSES = {"front": "02:42:ac:11:65:43", "back": "02:42:ac:11:65:44"}


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    """The manager has an older engine than the server, and so offers an older API."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("e2en") as lab:
        lab.down()
        lab.verb("up", "2", "--engine", "own,28", "--containerd-store", timeout_s=UP_LIMIT_S)
        cluster = Cluster(lab, hosts=2, managers=1)
        cluster.form(NO_DEFAULT_BACKUPS)
        yield cluster


def test_a_container_whose_image_was_rebuilt_moves_in(swarm: Cluster, tmp_path: Path) -> None:
    with compose_server(swarm, project("rebuilt", 18471), tmp_path) as server:
        old = server.old_containers()["db"]
        server.write({"image/Dockerfile": "FROM busybox\nVOLUME /image\nENV RELEASE=2\n"})
        server.docker_compose("build")
        # BuildKit leaves no image behind that has lost its name. The classic builder of this lab does.
        server.docker_compose("stop", "db")
        server.lab.docker(SERVER, "rmi", "--force", old["Image"], check=False)
        server.docker_compose("start", "db")
        assert server.lab.docker(SERVER, "image", "inspect", old["Image"], check=False).returncode != 0
        rows = server.rows(SERVER, old["Id"])

        said = server.succeeds(*MOVE_IN)

        assert "db: the image that it runs was replaced on the server" in said
        assert "other variables (RELEASE)" in said
        server.wait_for_rows(SERVER, swarm.wait_running("rebuilt_db", 1)[0].container, rows)


def settings_of(inspected: dict[str, Any]) -> dict[str, Any]:
    """Returns all that was configured for a container, with its state and the data that it has."""
    host_config = {**inspected["HostConfig"], "Mounts": None}
    config = dict(inspected["Config"])
    if host_config["NetworkMode"].startswith("container:"):
        host_config["NetworkMode"] = config["Hostname"] = "of the other container"
    configured = ("Aliases", "IPAMConfig", "Links", "DriverOpts", "GwPriority")
    return {
        "name": inspected["Name"],
        "state": inspected["State"]["Status"],
        "config": config,
        "host": host_config,
        "mounts": sorted((mount["Destination"], mount["Source"], mount["RW"]) for mount in inspected["Mounts"]),
        "networks": {
            name: {field: endpoint.get(field) or None for field in configured}
            for name, endpoint in inspected["NetworkSettings"]["Networks"].items()
        },
    }


def interrupt_the_way_back(server: ComposeServer, journal: Path) -> None:
    """Kills the move when it begins to replace a container, and then kills ``down`` after each of its steps."""
    journal.touch()
    client = ("env", "KILL_FROM=/rename", sys.executable, killed_client.__file__, str(journal))
    assert server.compose(*MOVE_IN, "--wait-timeout=15", client=client).returncode in KILLED
    assert "'down' has to finish it first" in server.compose(*MOVE_IN).stdout
    while (done := server.compose("down", client=client)).returncode in KILLED:
        assert len(server.data_users()) <= 1
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_failed_move_restores_every_setting(swarm: Cluster, tmp_path: Path, is_interrupted: bool) -> None:
    project_name = "interrupted" if is_interrupted else "restored"
    model = project(project_name, 18472)
    services = model["services"]
    model["networks"] = {"front": {"ipam": {"config": [{"subnet": "172.30.73.0/24"}]}}, "back": {}}
    services["db"]["networks"] = {name: {"mac_address": address} for name, address in MAC_ADDRESSES.items()}
    services["db"]["networks"]["front"] |= {"ipv4_address": "172.30.73.9", "aliases": ["store"]}
    services["db"]["healthcheck"] = {"test": "true", "start_period": "5s", "start_interval": "1s"}
    services["web"]["networks"] = {"front": {}, "back": {"gw_priority": 5}}
    # Only the old container gets this file.
    services["web"]["healthcheck"] = {"test": "test -e /tmp/well", "interval": "1s", "retries": 1}
    idle = {"image": "busybox", "init": True, "command": "sleep 9999"}
    services["sidecar"] = {**idle, "network_mode": "service:db"}
    services["paused"] = {**idle, "networks": ["back"]}
    with compose_server(swarm, model, tmp_path / "copy") as server:
        server.docker_compose("exec", "-T", "web", "touch", "/tmp/well")
        server.docker_compose("pause", "paused")
        old = server.old_containers()
        rows = server.rows(SERVER, old["db"]["Id"])
        networks = [f"{project_name}_{name}" for name in model["networks"]]
        form = "--format={{json .IPAM}} {{json .Labels}} {{json .Options}} {{.Internal}}"
        old_networks = server.lab.docker(SERVER, "network", "inspect", form, *networks).stdout

        if is_interrupted:
            interrupt_the_way_back(server, tmp_path / "journal")
        else:
            said = server.compose(*MOVE_IN, "--wait-timeout=15").stdout
            assert "restored-db-1, restored-sidecar-1: is created again if the move fails" in said
            assert "runs with Docker Compose on h2 as before" in said, said

        now = server.old_containers()
        assert len(server.docker_compose("ps", "--all", "--quiet").split()) == len(old)
        for service in old:
            assert settings_of(now[service]) == settings_of(old[service]), service
        assert now["web"]["Id"] == old["web"]["Id"]
        assert server.lab.docker(SERVER, "network", "inspect", form, *networks).stdout == old_networks
        seen = server.docker_compose("exec", "-T", "sidecar", "sh", "-c", "cat /sys/class/net/eth*/address")
        assert sorted(seen.split()) == sorted(MAC_ADDRESSES.values()), json.dumps(now["db"]["NetworkSettings"])
        server.wait_for_rows(SERVER, now["db"]["Id"], rows)

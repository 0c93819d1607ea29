"""A project goes back to real Docker Compose by the commands of ``docs/guides/move-out.md``."""

from pathlib import Path

import pytest
from support import conda_forge
from support.cluster import NO_DEFAULT_BACKUPS, Cluster
from support.compose_server import SERVER, compose_server, project
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.repository import ROOT
from support.runbook import Runbook
from support.volume_commands import IDLE, inside, pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

PROJECT = f"""
services:
  db:
    image: queue
    pull_policy: never
    command: [sh, -c, '{IDLE}']
    volumes: ["data:/data", "files:/files", "./uploads:/uploads", "/srv/shop/media:/media"]
volumes:
  data:
  files: {{labels: {{pyswarm.size: 256M}}}}
"""
#: Commands that the guide mentions, and that are no steps of it.
MENTIONED = (
    "docker compose down",
    "pyswarm backup rm",
    "pyswarm volume rm",
    "pyswarm network rm",
    "docker network create",
)
TARGETS = "/data /files /uploads /media /queue"
WRITE = f"for d in {TARGETS}; do echo $d >$d/.rows; chown -R 70:71 $d; chmod 700 $d; done; rm /uploads/removed"
READ = f"for d in {TARGETS}; do cat $d/.rows; ls -A $d; stat -c '%n %u %g %a' $d $d/.rows; done"


def test_every_kind_of_mount_keeps_its_data_owners_and_modes(tmp_path: Path) -> None:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic", "btrfs", "rsync")
    compose = conda_forge.program("docker-compose")
    directory = tmp_path / "shop"
    (directory / "uploads").mkdir(parents=True)
    (directory / "uploads/removed").touch()
    (directory / "compose.yaml").write_text(PROJECT)
    with Lab("out") as lab:
        lab.down()
        lab.up(2)
        swarm = Cluster(lab, hosts=2, managers=1)
        swarm.form(NO_DEFAULT_BACKUPS)
        for host in swarm.hosts:
            container = lab.docker(host, "create", "busybox").stdout.strip()
            lab.docker(host, "commit", "--change", "VOLUME /queue", container, "queue")
        pyswarm(swarm, "node", "update", "--availability", "pause", "h1")
        pyswarm(swarm, "compose", "-f", f"{directory}/compose.yaml", "up")
        pyswarm(swarm, "node", "update", "--availability", "active", "h1")
        written = inside(swarm, "shop_db", f"{WRITE}; {READ}")

        def volume(start: str) -> str:
            names = pyswarm(swarm, "volume", "ls", "--format", "{{.Name}}").split()
            return next((name for name in names if name.startswith(start)), "")

        page = Runbook(ROOT / "docs/guides/move-out.md", lab, directory)
        page.uses_engines = True
        page.values |= {
            "docker compose": str(compose),
            "shop_uploads-1a2b3c4d": volume("shop_uploads-"),
            "shop_db-queue.1.3f9a1c07": wait_until(lambda: volume("shop_db-queue.1."), 30, "it is recorded"),
        }
        for line in page.left():
            if line not in MENTIONED:
                page.run(line)

        assert lab.docker("h1", "exec", "shop-db-1", "sh", "-c", READ).stdout.strip() == written
        assert swarm.get("/services") == []
        assert lab.docker("h1", "volume", "inspect", "-f", "{{len .Options}}", "shop_files").stdout == "0\n"


def test_a_project_that_has_moved_out_keeps_its_images_and_data_and_can_move_in_again(tmp_path: Path) -> None:
    require_binary("restic", "rsync")
    read = "echo $RELEASE; cat /named/mark /directory/mark /path/mark"
    with Cluster.on_a_new_lab("out", hosts=3, managers=1, default_backups=False) as swarm:
        lab = swarm.lab
        with compose_server(swarm, project("back", 18491), tmp_path) as server:
            server.succeeds("up", "--move-in", "--yes", "--pull", "never")
            (tmp_path / "image/Dockerfile").write_text("FROM busybox\nVOLUME /image\nENV RELEASE=2\n")
            server.succeeds("up", "--pull", "never")
            expected = ["2", "mark", "mark", "mark"]
            assert inside(swarm, "back_db", read).split() == expected

            server.succeeds("stop")
            assert f"The tag back-db:latest on {SERVER} now means the image that last ran" in server.succeeds(
                "down"
            )
            server.docker_up()
            assert server.docker_compose("exec", "-T", "db", "sh", "-c", read).split() == expected

            # The leader has hardly had the time to hear of it, and only the host's memory is left.
            server.docker_compose("down", "-t", "0")
            lab.off(SERVER)
            wait_until(lambda: swarm.node_state(SERVER) == "down", 60, "the host is down")
            pyswarm(swarm, "node", "failover", "--force", SERVER)
            lab.up(3)
            swarm.wait_ready()

            def recorded() -> set[str]:
                volumes = swarm.get("/pyswarm/volumes")["Volumes"]
                return {volume["Name"] for volume in volumes if "Settings" in volume["Pyswarm"]}

            moved_out = {"back_data", "/srv/back/data", "/srv/back-path"}
            wait_until(lambda: recorded().isdisjoint(moved_out), 120, "the swarm has let go of the data")
            server.docker_up()
            assert server.docker_compose(
                "exec", "-T", "db", "sh", "-c", f"echo 3 >/named/mark; {read}"
            ).split() == ["2", "3", "mark", "mark"]

            # As the guide says, for the anonymous volumes, which Docker Compose has made anew.
            for name in recorded():
                pyswarm(swarm, "volume", "rm", "--all-nodes", name)
            server.succeeds("up", "--move-in", "--yes", "--pull", "never")
            assert inside(swarm, "back_db", read).split() == ["2", "3", "mark", "mark"]
            assert recorded() >= moved_out

"""A project goes back to real Docker Compose by the commands of ``docs/guides/move-out.md``."""

from pathlib import Path

import pytest
from support import conda_forge
from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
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
        swarm.form()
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

        page = Runbook("../guides/move-out.md", lab, directory)
        page.uses_engines = True
        page.values |= {
            "docker compose": str(compose),
            "shop_uploads-1a2b3c4d": volume("shop_uploads-"),
            "shop_db-queue.1.3f9a1c07": wait_until(lambda: volume("shop_db-queue.1."), 30, "it is recorded"),
        }
        for line in page.left():
            if line not in ("pyswarm network rm", "docker network create"):
                page.run(line)

        assert lab.docker("h1", "exec", "shop-db-1", "sh", "-c", READ).stdout.strip() == written
        assert swarm.get("/services") == []
        assert lab.docker("h1", "volume", "inspect", "-f", "{{len .Options}}", "shop_files").stdout == "0\n"

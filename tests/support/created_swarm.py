"""A lab with the settings of ``swarm create``, and a small Compose project that keeps data on h3."""

import os
import shlex
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.cluster import Cluster
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.volume_commands import IDLE, inside, pyswarm, wait_for_standby

METRICS_TOKEN = "token-of-the-metrics"
#: The service of each volume. ``web`` and ``worker`` share theirs, so ``compose up`` gives them a constraint.
SERVICES = {"shop_data": "shop_db", "shop_uploads": "shop_web"}
_PROJECT = f"""
name: shop
x-idle: &idle {{image: "busybox:latest", command: [sh, -c, '{IDLE}']}}
volumes:
  data: {{driver_opts: {{size: 256M, standby: 1, backup-every: 1d}}}}
  uploads:
  cache:
services:
  db: {{<<: *idle, volumes: ["data:/data"]}}
  web: {{<<: *idle, volumes: ["uploads:/data"]}}
  worker: {{<<: *idle, volumes: ["uploads:/data"]}}
"""
_CACHE = '  cache: {<<: *idle, volumes: ["cache:/data"]}\n'


class CreatedSwarm(Cluster):
    """A lab cluster of three managers that runs the Compose project ``shop``, whose file is in ``directory``. The
    daemons require ``METRICS_TOKEN`` for metrics.
    """

    def __init__(self, lab: Lab, directory: Path) -> None:
        super().__init__(lab, hosts=3, managers=3)
        self.directory = directory

    def metrics(self, host: str) -> str:
        header = f"Authorization: Bearer {METRICS_TOKEN}"
        return self.lab.sh(host, "curl", "-sf", "-m", "5", "-H", header, "http://127.0.0.1:9323/metrics").stdout

    def deploy(self, *, with_cache: bool = False) -> None:
        """Starts the project on h3. The volume of the service ``cache`` is for tests that never copy it."""
        file = self.directory / "compose.yaml"
        file.write_text(_PROJECT + (_CACHE if with_cache else ""))
        for host in ("h1", "h2"):
            pyswarm(self, "node", "update", "--availability", "pause", host)
        pyswarm(self, "compose", "--file", str(file), "up")
        for host in ("h1", "h2"):
            pyswarm(self, "node", "update", "--availability", "active", host)

    def write(self, text: str) -> None:
        """Writes ``text`` to orders.csv in both data volumes."""
        for service in SERVICES.values():
            inside(self, service, f"echo {text} > /data/orders.csv; sync /data/orders.csv")

    def orders(self) -> list[str]:
        """Returns what the services read in ``shop_data`` and ``shop_uploads``, once they run."""
        return [inside(self, service, "cat /data/orders.csv") for service in SERVICES.values()]

    def back_up(self) -> None:
        for volume in SERVICES:
            pyswarm(self, "volume", "backup", volume)

    def wait_for_standby(self) -> None:
        """Waits until the standby of ``shop_data`` has all that was written."""
        wait_for_standby(self, "shop_data", time.monotonic())

    def wait_healthy(self) -> None:
        def is_healthy() -> bool:
            return "The swarm is healthy." in self.lab.sh(self.ask, "pyswarm", "status", check=False).stdout

        wait_until(is_healthy, 120, "the swarm is healthy", interval_s=1.0)


@contextmanager
def installed_hosts(prefix: str, directory: Path) -> Iterator[CreatedSwarm]:
    """Makes a lab whose daemons are configured as ``swarm create`` does it. They are in no swarm yet."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "restic", "btrfs", "rsync")
    token_file = directory / "metrics-token"
    token_file.write_text(METRICS_TOKEN)
    daemon = (str(Path(sys.executable).with_name("pyswarmd")), "--config", os.devnull)
    with pytest.MonkeyPatch.context() as patch, Lab(prefix) as lab:
        patch.setenv("PYSWARM_LAB_DAEMON", shlex.join((*daemon, "--metrics-token-file", str(token_file))))
        lab.down()
        lab.up(3)
        yield CreatedSwarm(lab, directory)

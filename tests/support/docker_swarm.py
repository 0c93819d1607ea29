"""Docker's own swarm mode on a lab's engines, in place of pyswarm.

It is formed with the stock client and its defaults. It has the same API, and is queried by the same code.
"""

import json
import shutil
import subprocess
from pathlib import Path

from support.cluster import Cluster
from support.env import wait_until


def _has_ipvs() -> bool:
    """Returns whether the kernel has IPVS, or a module with it."""
    if Path("/proc/net/ip_vs").exists():
        return True
    command = ["modprobe", "--dry-run", "--quiet", "ip_vs"]
    return shutil.which("modprobe") is not None and subprocess.run(command, check=False).returncode == 0


#: Docker's defaults, unless the kernel lacks IPVS, which Docker Swarm's virtual IPs and routing mesh need.
ENDPOINT_MODE, PUBLISH_MODE = ("vip", "ingress") if _has_ipvs() else ("dnsrr", "host")


class DockerSwarm(Cluster):
    """A cluster whose hosts only have engines, which serve the API themselves."""

    def socket_of(self, host: str) -> str:
        """Returns the engine's socket."""
        return self.lab.engine(host)

    def form(self) -> None:
        """Runs ``docker swarm init`` on h1 and ``docker swarm join`` on the others."""
        self.init("h1")
        for host in self.hosts[1:]:
            self._give_up_live_restore(host)
            role = "manager" if host in self.managers else "worker"
            token = self.lab.docker("h1", "swarm", "join-token", "--quiet", role).stdout.strip()
            self.lab.docker(host, "swarm", "join", "--token", token, f"{self.lab.ip('h1')}:2377")
        self.wait_ready()

    def init(self, host: str) -> None:
        """Runs ``docker swarm init`` on a host."""
        self._give_up_live_restore(host)
        self.lab.docker(host, "swarm", "init", "--advertise-addr", self.lab.ip(host))

    def _give_up_live_restore(self, host: str) -> None:
        """Turns off live-restore, which a lab's engines have and swarm mode refuses.

        Engines read the change on a signal.
        """
        config = Path(self.socket(host)).parent / "daemon.json"
        settings = json.loads(config.read_text())
        config.write_text(json.dumps({**settings, "live-restore": False}))
        self.lab.kill(host, "engine", "HUP")
        wait_until(lambda: not self.get("/info", host)["LiveRestoreEnabled"], 10, "live-restore is off")

"""Docker's own swarm mode on a lab's engines, in place of pyswarm.

It has the same API and is driven by the same code.
"""

import json
from pathlib import Path

from lab import api

from support.cluster import Cluster
from support.env import wait_until


class DockerSwarm(Cluster):
    """A cluster whose hosts only have engines, which serve the API themselves."""

    def socket_of(self, host: str) -> str:
        """Returns the engine's socket."""
        return self.lab.engine(host)

    def form(self) -> None:
        """Runs ``docker swarm init`` on h1 and ``docker swarm join`` on the others."""
        self.init("h1")
        at = f"{self.lab.ip('h1')}:2377"
        tokens = self.get("/swarm")["JoinTokens"]
        for host in self.hosts[1:]:
            self._give_up_live_restore(host)
            token = tokens["Manager" if host in self.managers else "Worker"]
            addr = f"{self.lab.ip(host)}:2377"
            joining = {
                "ListenAddr": "0.0.0.0:2377",
                "AdvertiseAddr": addr,
                "RemoteAddrs": [at],
                "JoinToken": token,
            }
            self._must(host, "/swarm/join", joining)
        self.wait_ready()

    def init(self, host: str) -> None:
        """Runs ``docker swarm init`` on a host."""
        self._give_up_live_restore(host)
        addr = f"{self.lab.ip(host)}:2377"
        self._must(host, "/swarm/init", {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": addr})

    def _must(self, host: str, path: str, body: dict[str, object]) -> None:
        status, answer = api.request(self.socket(host), "POST", path, body, timeout_s=60.0)
        if status != 200:
            raise SystemExit(f"{host}: POST {path}: {status} {answer}")

    def _give_up_live_restore(self, host: str) -> None:
        """Turns off live-restore, which a lab's engines have and swarm mode refuses.

        Engines read the change on a signal.
        """
        config = Path(self.socket(host)).parent / "daemon.json"
        settings = json.loads(config.read_text())
        config.write_text(json.dumps({**settings, "live-restore": False}))
        self.lab.kill(host, "engine", "HUP")
        wait_until(lambda: not self.get("/info", host)["LiveRestoreEnabled"], 10, "live-restore is off")

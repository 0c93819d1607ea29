"""A plain Compose project and other standalone containers on a host of a Docker Swarm, and a table of their names,
networks and ports.
"""

import json
import shlex
from collections.abc import Callable
from typing import Any

from support import conda_forge

_SERVER = ("sh", "-c", "echo $0 >/www/index.html; exec httpd -f -h /www")
#: The network ``old`` is attachable, like all networks of Docker Compose 1.
_SERVICES: dict[str, dict[str, Any]] = {
    "db": {"networks": {"default": {"aliases": ["database"]}}},
    "front": {"networks": ["default", "old"], "ports": ["8090:80"], "depends_on": ["db"]},
    "setup": {"networks": ["old"], "depends_on": ["front"]},
    "api": {"networks": {"old": {"aliases": ["backend"]}}, "ports": ["8091:80"], "depends_on": ["setup"]},
}
_RUN = {
    "fixed": "--network lan --ip 172.29.7.9 --network-alias printer",
    "guest": "--network lan --link fixed:linked",
    "plain": "-p 8092:80 --restart always",
    "mixed": "--network shop_default",
    "paused": "--network lan",
    "stopped": "--restart always",
}
#: The names by which each container finds others, and who must answer.
_NAMES = {
    "shop-front-1": {"db": "db", "database": "db", "shop-db-1": "db", "backend": "api", "mixed": "mixed"},
    "shop-api-1": {"front": "front", "db": ""},
    "guest": {"fixed": "fixed", "printer": "fixed", "linked": "fixed"},
    "mixed": {"database": "db", "web": "web"},
    "sidecar": {"localhost": "db", "front": "front"},
}
_PORTS = {8090: "front", 8091: "api", 8092: "plain"}


class StandaloneContainers:
    """The containers of ``host``, which has the address ``addr``. Their ports are tried from ``other_host``.
    ``sh`` runs a script on a host, where ``docker`` talks to the engine.
    """

    def __init__(self, sh: Callable[[str, str], str], host: str, addr: str, other_host: str) -> None:
        self._sh, self._host, self._addr, self._other_host = sh, host, addr, other_host

    def set_up(self) -> None:
        """Starts the containers. The swarm must have the network ``shared``, with the service ``web``."""
        common = {"image": "busybox", "init": True, "stop_signal": "SIGKILL"}
        server = [word.replace("$", "$$") for word in _SERVER]
        services = {name: {**common, "command": [*server, name], **own} for name, own in _SERVICES.items()}
        project = json.dumps({"services": services, "networks": {"old": {"attachable": True}}})
        run = "docker run -d --init --stop-signal KILL --name"
        lines = [
            f"printf %s {shlex.quote(project)} | {conda_forge.program('docker-compose')} -p shop -f - up -d",
            "docker stop shop-setup-1",  # leaves a gap in the addresses
            "docker network create --attachable --subnet 172.29.7.0/24 lan",
            *(f"{run} {name} {options} busybox {shlex.join(_SERVER)} {name}" for name, options in _RUN.items()),
            f"{run} sidecar --network container:shop-db-1 busybox sleep 86400",
            "docker network connect shared mixed",
            "docker pause paused; docker stop stopped",
        ]
        self._sh(self._host, "\n".join(lines))

    def _inspected(self) -> list[Any]:
        names = " ".join([*(f"shop-{name}-1" for name in _SERVICES), *_RUN, "sidecar"])
        return list(json.loads(self._sh(self._host, f"docker container inspect {names}")))

    def table(self) -> dict[str, object]:
        """Checks who answers under each name and on each port. Returns the settings that outlast a restart."""
        for client, wanted in _NAMES.items():
            script = "; ".join(f"echo {name}=$(timeout 5 wget -qO- {name})" for name in wanted)
            lines = self._sh(self._host, f"docker exec {client} sh -c {shlex.quote(script)}").splitlines()
            assert dict(line.split("=") for line in lines) == wanted, (client, lines)
        fetch = "docker run --rm --network host busybox sh -c"
        script = "; ".join(f"timeout 5 wget -qO- {self._addr}:{port}" for port in _PORTS)
        assert self._sh(self._other_host, f"{fetch} '{script}; true'").split() == list(_PORTS.values())
        return {
            container["Name"]: (
                container["Id"],
                container["State"]["Status"],
                container["HostConfig"]["RestartPolicy"],
                container["NetworkSettings"]["Ports"],
                {
                    name: (sorted(endpoint["Aliases"] or ()), endpoint["IPAMConfig"] or {}, endpoint["Links"])
                    for name, endpoint in _local_endpoints(container).items()
                },
            )
            for container in self._inspected()
        }

    def runs(self) -> dict[str, object]:
        """Returns when each container was started, and its addresses, which a restart may change."""
        return {
            container["Name"]: (
                container["State"]["StartedAt"],
                {name: endpoint["IPAddress"] for name, endpoint in _local_endpoints(container).items()},
            )
            for container in self._inspected()
        }


def _local_endpoints(container: Any) -> dict[str, Any]:
    endpoints = container["NetworkSettings"]["Networks"]
    return {name: endpoint for name, endpoint in endpoints.items() if name != "shared"}

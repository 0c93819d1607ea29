"""One host that runs both pyswarm and real Docker Compose 5, for the tests that compare the two.

``PYSWARM_PARITY_ENGINE`` chooses the host's engine: ``28`` by default, or ``own`` for the machine's, which is
20.10 on Debian 12. With ``PYSWARM_PARITY_LAB=NAME``, the lab of that name is made if necessary, and left running.
"""

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from support import conda_forge
from support.cluster import Cluster
from support.engine_labs import start_hosts, with_engines
from support.lab import Lab

HOST = "h1"
_TIMEOUT_S = 300.0


class ParityHost:
    """The manager of a swarm, and usually its only host. Docker Compose talks to the same engine, so both see
    the same images, and a project needs another name and other published ports under each of them.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lab = cluster, cluster.lab

    @classmethod
    @contextmanager
    def on_a_new_lab(cls) -> Iterator[Self]:
        """Makes the host, and removes it afterwards. Without ``micromamba`` the test is skipped, except in CI."""
        conda_forge.program("docker-compose")
        engines = [os.environ.get("PYSWARM_PARITY_ENGINE") or "28"]
        if kept := os.environ.get("PYSWARM_PARITY_LAB"):
            cluster = Cluster(Lab(kept), hosts=1, managers=1)
            start_hosts(cluster.lab, engines)
            if cluster.get("/info")["Swarm"]["LocalNodeState"] != "active":
                cluster.form()
            yield cls(cluster)
        else:
            with with_engines("par", engines) as cluster:
                yield cls(cluster)

    @classmethod
    @contextmanager
    def with_a_worker(cls, prefix: str) -> Iterator[Self]:
        """Makes an encrypted swarm of this host, with engine 28, and a worker with engine 26."""
        conda_forge.program("docker-compose")
        with with_engines(prefix, ["28", "26"], "--encrypted") as cluster:
            yield cls(cluster)

    def write(self, directory: str, files: Mapping[str, str]) -> Path:
        """Writes files into ``/srv/DIRECTORY`` on the host. Returns this machine's path of that directory."""
        root = self.lab.srv(HOST) / directory
        for name, text in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        return root

    def docker_compose(self, directory: str, *argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs Docker Compose in ``/srv/DIRECTORY``. It builds without buildx, which the machine may lack."""
        variables = ("DOCKER_BUILDKIT=0", f"DOCKER_HOST=unix://{self.lab.engine(HOST)}")
        return self._run(directory, *variables, str(conda_forge.program("docker-compose")), *argv, check=check)

    def pyswarm_compose(self, directory: str, *argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs ``pyswarm compose`` in ``/srv/DIRECTORY``."""
        return self._run(directory, "pyswarm", "compose", *argv, check=check)

    def docker(self, *argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs Docker's client against the host's engine."""
        return self.lab.docker(HOST, *argv, check=check)

    def _run(self, directory: str, *argv: str, check: bool) -> subprocess.CompletedProcess[str]:
        return self.lab.sh(HOST, "env", "-C", f"/srv/{directory}", *argv, check=check, timeout_s=_TIMEOUT_S)

"""What the end-to-end tests of volumes ask of a cluster. Commands run on the host ``cluster.ask``."""

import time
from typing import Any

from pyswarm.common.types.operation import OperationState
from support.cluster import Cluster
from support.env import wait_until

#: The script of a task that only holds its volume.
IDLE = 'trap "exit 0" TERM; while :; do sleep 60 & wait; done'
#: Writes files with owners, modes and a hard link to /data, and prints what a copy must keep of them.
FILL = "cd /data; seq 50000 > table; ln table link; chown 999:998 . table; chmod 700 ."
SHOW = "cd /data; stat -c '%n %u %g %a %h' . table link; md5sum table"
_COMMAND_TIMEOUT_S = 600.0


def pyswarm(cluster: Cluster, *argv: str) -> str:
    """Runs a ``pyswarm`` command that must succeed, and returns its output."""
    return cluster.lab.sh(cluster.ask, "pyswarm", *argv, timeout_s=_COMMAND_TIMEOUT_S).stdout.strip()


def refused(cluster: Cluster, *argv: str) -> str:
    """Runs a ``pyswarm`` command that must exit with 1, and returns its error output."""
    done = cluster.lab.sh(cluster.ask, "pyswarm", *argv, check=False)
    assert done.returncode == 1, done
    return done.stderr


def wait_for_operations(cluster: Cluster, timeout_s: float) -> None:
    """Waits until all operations on volumes have ended, because a backup is refused while another runs."""

    def is_idle() -> bool:
        return all(OperationState(op["State"]).ended for op in cluster.get("/pyswarm/operations"))

    wait_until(is_idle, timeout_s, "the operations have ended", interval_s=0.5)


def start(cluster: Cluster, name: str, options: str = "", *flags: str) -> str:
    """Starts an idle service with the volume of its name at /data, and returns its host."""
    pyswarm(
        cluster, "service", "create", "-d", "--name", name, "--mount", f"source={name},target=/data{options}",
        *flags, "busybox:latest", "sh", "-c", IDLE,
    )  # fmt: skip
    return cluster.wait_running(name, 1)[0].node


def inside(cluster: Cluster, service: str, script: str) -> str:
    """Returns what a script prints in the service's only task."""
    (task,) = cluster.wait_running(service, 1)
    return cluster.lab.docker(task.node, "exec", task.container, "sh", "-c", script).stdout.strip()


def size_mib(cluster: Cluster, service: str, path: str = "/data") -> int:
    """Returns the size that ``df`` shows in the service's task."""
    return int(inside(cluster, service, f"df -Pm {path}").splitlines()[1].split()[1])


def details(cluster: Cluster, name: str) -> Any:
    """Returns what pyswarm adds to Docker's description of a volume that one host has."""
    (volume,) = (each for each in cluster.get("/pyswarm/volumes")["Volumes"] if each["Name"] == name)
    return volume["Pyswarm"]


def wait_for_standby(cluster: Cluster, name: str, since_s: float) -> str:
    """Waits until a volume's standby has all that was written before ``since_s``, by ``time.monotonic``.

    Returns the standby's host.
    """

    def host() -> str:
        passed_s = time.monotonic() - since_s
        standby = details(cluster, name).get("Standby", {})
        return str(standby["Hostname"]) if standby.get("Age", passed_s) < passed_s else ""

    return wait_until(host, 120, f"the standby of {name} is up to date", interval_s=0.5)

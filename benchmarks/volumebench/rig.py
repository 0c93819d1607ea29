"""A manager and two workers, and services with a volume on them. All files are in the lab's directory."""

import os
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.cluster import Cluster, RunningTask
from support.env import wait_until

from volumebench.library import Library

MIB = 2**20
WORKERS = ("h2", "h3")
#: The timeout of every wait. It is only meant to end a hang, so it is long enough for a busy machine and the
#: largest volume.
TIMEOUT_S = 1200.0
PLAIN, BTRFS, XFS = "plain", "btrfs", "xfs"
_FILES = 8
#: What a file system needs besides its files, and more than the smallest size of any.
_OVERHEAD_BYTES = 320 * MIB


# A rig is compared by its identity, so that what is made once for it can be cached.
@dataclass(frozen=True, eq=False)
class Rig:
    """The cluster and the settings of the volume benchmarks, with helpers to run services that have a volume.

    ``size_bytes`` is how much data a volume gets, ``repeat`` the number of rounds, ``volumes`` the number of idle
    volumes, and ``moved_kinds`` the kinds of volumes whose downtime is measured. ``libraries`` are photo
    libraries, the smallest first.
    """

    cluster: Cluster
    size_bytes: int
    repeat: int
    volumes: int
    moved_kinds: tuple[str, ...]
    libraries: tuple[Library, ...]
    #: The memory of each worker's daemon before any part, as a daemon keeps for a while what a backup has needed.
    idle_mib: Mapping[str, float]

    def pyswarm(self, *argv: str) -> str:
        """Runs the client on the manager, and returns the last line of its output."""
        return self.cluster.lab.sh("h1", "pyswarm", *argv, timeout_s=TIMEOUT_S).stdout.strip().rpartition("\n")[2]

    def start(self, name: str, kind: str, room_bytes: int, *argv: str) -> RunningTask:
        """Starts a service on a worker, with a volume of the same name at /data. ``argv`` has its image."""
        size = "" if kind == PLAIN else f",volume-opt=size={room_bytes + _OVERHEAD_BYTES},volume-opt=fs={kind}"
        options = (f"--name={name}", "--constraint=node.role==worker", f"--mount=source={name},target=/data{size}")
        self.pyswarm("service", "create", "--detach", *options, *argv)
        return self.task(name)

    def task(self, name: str) -> RunningTask:
        """Waits for the service's task."""
        return self.cluster.wait_running(name, 1, TIMEOUT_S)[0]

    def start_with_files(self, name: str, kind: str, size_bytes: int) -> RunningTask:
        """Starts an idle task that ignores SIGTERM. Its volume has files that cannot be compressed."""
        idle = (f"--stop-grace-period={TIMEOUT_S:.0f}s", "busybox:latest", "sleep", "1d")
        # Snapshots are dropped from a volume that is nine tenths full.
        task = self.start(name, kind, size_bytes * 6 // 5 // MIB * MIB, *idle)
        directory = self.directory(name)
        for number in range(_FILES):
            # A cipher's output, as /dev/urandom takes several times as long.
            cipher = f"openssl enc -aes-128-ctr -nosalt -K {os.urandom(16).hex()} -iv {'0' * 32}"
            script = f'head -c {size_bytes // _FILES} /dev/zero | {cipher} -bufsize {MIB} -out "$0"'
            subprocess.run(["sh", "-c", script, directory / str(number)], check=True)
        flush(directory)
        return task

    def directory(self, name: str) -> Path:
        """Returns where a volume's files are."""
        return Path(self.pyswarm("volume", "inspect", "--format", "{{.Mountpoint}}", name))

    def kill(self, task: RunningTask) -> None:
        """Ends a task's container at once."""
        self.cluster.lab.docker(task.node, "kill", task.container, check=False)

    def begin_move(self, name: str, source: str) -> str:
        """Begins a move to the other worker, and returns the operation's ID."""
        return self.pyswarm("volume", "move", "--detach", name, other_worker(source))

    def wait_step(self, operation_id: str, step: str) -> None:
        """Waits until an operation has reached a step."""

        def has_reached() -> bool:
            operation: dict[str, Any] = self.cluster.get(f"/pyswarm/operations/{operation_id}")
            assert operation["State"] == "running", operation
            return bool(operation["Step"] == step)

        wait_until(has_reached, TIMEOUT_S, step)

    @contextmanager
    def without_other_backups(self) -> Iterator[None]:
        """Turns the default schedule off, and cancels each copy of a backup to a second host that begins during
        the block. Such a copy begins half a minute after a backup, and would count against what is measured then.
        """

        def cancel_copies() -> None:
            for operation in self.cluster.get("/pyswarm/operations"):
                if (operation["Kind"], operation["State"]) == ("copy", "running"):
                    self.cluster.request("POST", f"/pyswarm/operations/{operation['ID']}/cancel")

        self.pyswarm("swarm", "update", "--volume-backup-every", "0")
        with repeating(cancel_copies, interval_s=0.5):
            yield

    def remove_services(self) -> None:
        """Removes all services and waits until their containers are gone."""
        for service in self.cluster.get("/services"):
            tasks = self.cluster.running(service["Spec"]["Name"])
            self.pyswarm("service", "rm", service["ID"])
            for task in tasks:
                self.kill(task)
        wait_until(lambda: not any(map(self.cluster.containers, WORKERS)), TIMEOUT_S, "no containers are left")

    def clear(self) -> None:
        """Removes all services and volumes, which frees their disk space for the next part."""
        self.remove_services()

        def none_left() -> bool:
            self.pyswarm("volume", "prune", "--all", "--force")
            return not self.pyswarm("volume", "ls", "--quiet")

        wait_until(none_left, TIMEOUT_S, "no volumes are left", interval_s=0.5)
        flush(self.cluster.lab.datadir)


@contextmanager
def repeating(work: Callable[[], None], interval_s: float) -> Iterator[None]:
    """Calls ``work`` again and again in a thread during the block. Its error is raised afterwards."""
    has_ended = threading.Event()

    def repeat() -> None:
        while not has_ended.wait(interval_s):
            work()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            has_ended.set()
        running.result()


def other_worker(host: str) -> str:
    """Returns the worker that is not ``host``."""
    return next(worker for worker in WORKERS if worker != host)


def flush(directory: Path) -> None:
    """Writes the changes of a directory's file system to the disk."""
    subprocess.run(["sync", "--file-system", directory], check=True)

"""The faults of a round that hang instead of failing, and the check that the status names each of them.

Each fault ends with its block. A file system is also thawed if the test's process is killed.
"""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import pyswarm

#: How long the status may take to name a hang. A stopped engine takes longest, with 45 s.
REPORT_TIMEOUT_S = 90.0
_STEP_TIMEOUT_S = 120.0
#: A global service whose updates make every host write to its data directory, and a service that cannot be killed.
_EVERYWHERE, _UNKILLABLE = "everywhere", "unkillable"
_CREATE = ("service", "create", "--detach", "--no-resolve-image", "--stop-grace-period=1s")
_WRITER = ("busybox:latest", "sh", "-c", "while :; do date > /disk/now; sleep 0.1; done")


def inject_hangs(swarm: Cluster) -> None:
    """Makes a container, a data directory and an engine hang side by side on three hosts, and then the data
    directory of the manager h1. Fails unless the status names each hang. The lab must have disks.
    """
    require_binary("fsfreeze", "mkfs.ext4", "findmnt")
    options = (f"--name={_EVERYWHERE}", "--mode=global", "--update-parallelism=0", "--init")
    pyswarm(swarm, *_CREATE, *options, "busybox:latest", "sleep", "9999")
    swarm.wait_running(_EVERYWHERE, len(swarm.hosts), _STEP_TIMEOUT_S)
    with _unkillable_container(swarm, "h1"), _frozen(_data_directory(swarm, "h2")), _stopped_engine(swarm, "h3"):
        _update(swarm, _UNKILLABLE)
        _update(swarm, _EVERYWHERE)
        _wait_for_title(swarm, "Node h1 is stuck on a task", "Node h1 is stuck on tasks")
        _wait_for_title(swarm, "The disk of node h2 is not writable")
        _wait_for_title(swarm, "Docker does not work on node h3")
    wait_until(swarm.leader, _STEP_TIMEOUT_S, "the swarm has a leader")
    with _frozen(_data_directory(swarm, "h1")):
        _update(swarm, _EVERYWHERE)
        _wait_for_title(swarm, "Manager h1 cannot store changes", "The disk of node h1 is not writable")
    wait_until(partial(_remove, swarm, _EVERYWHERE), _STEP_TIMEOUT_S, "the swarm stores changes again")


def _try(swarm: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    return swarm.lab.sh("h1", "timeout", "30", "pyswarm", *arguments, check=False)


def _update(swarm: Cluster, service: str) -> None:
    """Asks for new tasks of a service. The command fails if the manager that hangs has to store the request."""
    _try(swarm, "service", "update", "--detach", "--force", service)


def _remove(swarm: Cluster, service: str) -> bool:
    """Tries to remove a service, and returns whether it is gone."""
    _try(swarm, "service", "rm", service)
    listed = _try(swarm, "service", "ls", "--quiet", f"--filter=name={service}")
    return listed.returncode == 0 and not listed.stdout.strip()


def _wait_for_title(swarm: Cluster, *titles: str) -> None:
    """Waits until ``pyswarm status`` shows a problem with one of these titles."""

    def is_shown() -> bool:
        return any(line.endswith(titles) for line in _try(swarm, "status").stdout.splitlines())

    wait_until(is_shown, REPORT_TIMEOUT_S, f"the status says: {titles[0]}", interval_s=3)


def _data_directory(swarm: Cluster, host: str) -> Path:
    return swarm.lab.datadir / host / "pyswarm"


@contextmanager
def _frozen(mount_point: Path) -> Iterator[None]:
    """Freezes a file system during the block. Its image must lie beside its mount point, because ``fsfreeze``
    would freeze the machine's own file system for any other directory.
    """
    source = _run("findmnt", "--noheadings", "--output=SOURCE", "--mountpoint", mount_point)
    image = Path(Path("/sys/block", Path(source).name, "loop/backing_file").read_text().strip())
    assert image.parent == mount_point.parent, f"{mount_point} is no disk of the lab"
    # This process thaws the file system once its input is closed, which also happens if the test is killed.
    thaw = ("sh", "-c", 'read -r _; fsfreeze --unfreeze "$0"', mount_point)
    with subprocess.Popen(thaw, stdin=subprocess.PIPE, start_new_session=True):
        _run("fsfreeze", "--freeze", mount_point)
        yield


@contextmanager
def _stopped_engine(swarm: Cluster, host: str) -> Iterator[None]:
    try:
        swarm.lab.kill(host, "engine", "STOP")
        yield
    finally:
        swarm.lab.kill(host, "engine", "CONT")


@contextmanager
def _unkillable_container(swarm: Cluster, host: str) -> Iterator[None]:
    """Runs a service whose container writes to a frozen file system, and so ignores every signal."""
    disk = swarm.lab.datadir / host / _UNKILLABLE
    disk.mkdir()
    _run("mkfs.ext4", "-q", f"{disk}.img", "16M")
    _run("mount", "-o", "loop", f"{disk}.img", disk)
    with ExitStack() as cleanup:
        cleanup.callback(_run, "umount", "--lazy", disk)
        options = (f"--constraint=node.hostname=={host}", f"--mount=type=bind,src={disk},dst=/disk")
        pyswarm(swarm, *_CREATE, f"--name={_UNKILLABLE}", "--label=pyswarm.path./disk=exclude", *options, *_WRITER)
        swarm.wait_running(_UNKILLABLE, 1, _STEP_TIMEOUT_S)
        with _frozen(disk):
            yield
        wait_until(partial(_remove, swarm, _UNKILLABLE), _STEP_TIMEOUT_S, "the service is removed")


def _run(*argv: str | Path) -> str:
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout.strip()

"""A manager and a worker on this machine's x86 processor, and a worker on an emulated Arm processor."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from arm.disk import make_disk
from failover.guest_swarm import GuestSwarm
from failover.guests import LIMIT_S, Guest
from lab.names import lab_of
from support.cluster import Cluster, RunningTask
from support.lab import Lab
from systemd.hosts import Board, run

#: Each of these images is for one architecture, and at first only on the manager. Under the name ``busybox``,
#: each host has an image of its own.
X86_IMAGE, ARM_IMAGE = "for-x86:1", "for-arm:1"
#: A global service with an image for x86, which exists before the Arm host joins.
EARLY_SERVICE = "early"
#: The period of heartbeats. It is long because an emulated host may be busy for many seconds.
_HEARTBEAT_S = 20


class ArmGuest(Guest):
    """A virtual machine with a 64-bit Arm processor."""

    board = Board("qemu-system-aarch64", "virt", "ttyAMA0")
    #: The processor of the Raspberry Pi 4. Later models authenticate pointers, which is slow to emulate.
    cpu = "cortex-a72"


class MixedSwarm(GuestSwarm):
    """A swarm of the x86 hosts h1 and h2, and the Arm host g1."""

    def __init__(self, lab: Lab) -> None:
        self.arm = ArmGuest(lab_of(lab.prefix), 1)
        super().__init__(Cluster(lab, hosts=2, managers=1), [self.arm])

    def make_disk(self) -> Path:
        return make_disk()

    def form(self) -> None:
        """Makes the swarm and its images."""
        self.cluster.form("--dispatcher-heartbeat", f"{_HEARTBEAT_S}s")
        self.lab.docker("h1", "tag", "busybox", X86_IMAGE)
        self.create(EARLY_SERVICE, X86_IMAGE, "--mode=global")
        self.join_guests()
        self.arm.sh("docker import /srv/busybox.tar busybox")
        self.arm.sh(f"docker import --change 'ENV FOR=arm' /srv/busybox.tar {ARM_IMAGE}")
        self.arm.sh(f"docker save --output /srv/arm.tar {ARM_IMAGE} && docker rmi {ARM_IMAGE}")
        run("rsync", f"rsync://{self.arm.address}/root/srv/arm.tar", str(self.lab.datadir))
        self.lab.docker("h1", "load", "--input", str(self.lab.datadir / "arm.tar"))

    def create(self, name: str, image: str, *options: str, script: str = "exec sleep 1d") -> None:
        """Creates a service, and does not wait for its tasks."""
        options += ("--detach", "--stop-signal=KILL", f"--name={name}")
        self.pyswarm("service", "create", *options, image, "sh", "-c", script)

    @contextmanager
    def clearing_services(self) -> Iterator[None]:
        """Removes the services that the block has created."""
        before = set(self.pyswarm("service", "ls", "--quiet").split())
        try:
            yield
        finally:
            if created := set(self.pyswarm("service", "ls", "--quiet").split()) - before:
                self.pyswarm("service", "rm", *created)

    def running(self, service: str, count: int = 1) -> list[RunningTask]:
        """Waits until so many tasks of the service run, and returns them."""
        return self.cluster.wait_running(service, count, LIMIT_S)

    def assert_only_on(self, service: str, hosts: set[str]) -> None:
        """Waits until the service runs on each of these hosts, and fails if another host has had a task of it."""
        self.running(service, len(hosts))
        tasks = self.cluster.tasks(service)
        assert {task.node for task in tasks} == hosts, tasks

    def inside(self, task: RunningTask, script: str) -> str:
        """Returns what a script prints in a task's container."""
        command = ("exec", task.container, "sh", "-c", script)
        if task.node == self.arm.name:
            return self.arm.sh(f"docker {shlex.join(command)}")
        return self.lab.docker(task.node, *command).stdout

"""Debian hosts that run systemd: namespaces on this machine's kernel, or virtual machines with their own.

They reach each other over a switch in a network namespace, and nobody else.
"""

import fcntl
import os
import re
import shutil
import socket
import subprocess
import tomllib
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple, TypeVar

from pyroute2 import netns
from support.dependencies import CONSTRAINTS, FOR_BUILD, FOR_CAPTURE
from support.env import require_binary, require_root, wait_until
from support.steps import step
from systemd.wheels import fetch_wheels

ROOT = Path(__file__).resolve().parents[2]
HERE = ROOT / "tests" / "systemd"
#: Keeps the runs of two checkouts apart, as for labs.
PREFIX = os.environ.get("PYSWARM_LAB_PREFIX", "")
SWITCH = f"psw{PREFIX}sd"
#: Holds what hosts are made from, and their disks. A host's list of mounts shows this path, so it has none of the
#: names that are looked for after pyswarm's removal.
CACHE = Path("/var/tmp/debian-hosts")
#: Without its own, a bridge takes that of a port, and changes it when that host is switched off.
_SWITCH_MAC = "02:00:00:00:00:01"
_COMMANDS_PORT = 99
ENGINE_PACKAGES = ("docker.io", "apparmor", "ca-certificates")
#: What a rented server has. It has neither an engine nor Python.
_FRESH_PACKAGES = ("openssh-server", "sudo")
#: Installs the Debian packages that pyswarm needs. As after ``install.sh``, only the engine starts with the host.
_EQUIP = """
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq $(cat /srv/later) 2>&1
systemctl disable -q etcd haproxy
"""
#: Makes the image ``busybox`` from /srv/image. It has the same ID on all hosts, which a takeover requires.
_IMPORT_BUSYBOX = """
cd /srv/image && chroot . /bin/busybox --install -s /bin && mkdir -m 1777 tmp &&
tar --sort=name --mtime=@0 --owner=0 --group=0 -c . | docker import --change 'CMD ["sh"]' - busybox
"""
#: A file of these makes no difference to who installs pyswarm from a clone.
NOT_CLONED = shutil.ignore_patterns(".*", "tokens", "__pycache__")


_Host = TypeVar("_Host", bound="Container")


class Board(NamedTuple):
    """A kind of computer that qemu emulates, with the kernel's name for its serial console."""

    emulator: str
    model: str
    console: str


PC = Board("qemu-system-x86_64", "q35", "ttyS0")


class System(NamedTuple):
    """What a host's disk has at the first boot: a release of Debian, either fresh or with the Debian packages that
    pyswarm needs. Each release is made once for all runs.
    """

    suite: str
    is_fresh: bool = False

    def root(self) -> Path:
        """Returns the root folder, and makes it unless it has what this clone depends on."""
        require_root()
        require_binary("mmdebstrap", "busybox")
        folder = CACHE / self.suite

        def make() -> None:
            make_root(folder, self.suite, *_FRESH_PACKAGES)
            run("cp", "-a", f"{folder}/root", f"{folder}/equipped")
            # No service that a package starts can outlive these namespaces.
            unshare = ("unshare", "--net", "--pid", "--fork", "--mount-proc", f"--root={folder}/equipped")
            run(*unshare, "sh", "-ec", _EQUIP)

        make_once(folder, make, *_FRESH_PACKAGES, _EQUIP, (HERE / "root.sh").read_text())
        return folder / ("root" if self.is_fresh else "equipped")


DEBIAN_12, FRESH_DEBIAN_12 = System("bookworm"), System("bookworm", is_fresh=True)
DEBIAN_13, FRESH_DEBIAN_13 = System("trixie"), System("trixie", is_fresh=True)


class Container:
    """A host of namespaces, like a system container. ``start`` again after ``shut_down`` is a reboot."""

    #: How long a step on the host may take.
    limit_s = 60.0

    def __init__(self, name: str, address: str, system: System) -> None:
        self.name = name
        self.address = address
        self._root = system.root()
        self._disk = CACHE / f"disk-{PREFIX}{name}"
        shutil.rmtree(self._disk, ignore_errors=True)  # a run that was killed leaves its disks
        self._netns = f"{SWITCH}-{name}"
        self._cgroup = Path(run("findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET").strip()) / self._netns
        self._plug_in()

    def start(self) -> None:
        """Starts the host, and returns once all its units are started."""
        self.power_on()
        self.wait_for_units()

    def power_on(self) -> None:
        """Starts the host, and returns at once."""
        self._process = self._boot()

    def wait_for_units(self) -> None:
        """Returns once all units on the host are started."""

        def is_up() -> bool:
            assert self._process.poll() is None, f"{self.name} has ended while it booted"
            return self.sh("systemctl is-system-running 2>&1", check=False).strip() in ("running", "degraded")

        wait_until(is_up, self.limit_s, f"{self.name} is up")
        failed = self.sh("systemctl --failed --no-legend")
        assert not failed, failed

    def shut_down(self) -> None:
        """Shuts the host down as its power button does."""
        self.sh("systemctl poweroff 2>&1", check=False)
        wait_until(lambda: self.has_shut_down, self.limit_s, f"{self.name} is off")

    @property
    def has_shut_down(self) -> bool:
        """Whether the first process has ended. In a PID namespace, that is all that a reboot does."""
        return self._process.poll() is not None

    def _kill(self) -> None:
        if hasattr(self, "_process") and self._process.poll() is None:
            self._process.kill()
            self._process.wait()

    def _plug_in(self) -> None:
        run("ip", "netns", "add", self._netns)
        run("ip", "link", "add", "eth0", "netns", self._netns, "type", "veth", "peer", self.name, "netns", SWITCH)
        run("ip", "-n", SWITCH, "link", "set", self.name, "master", "switch", "up")
        run("ip", "-n", self._netns, "addr", "add", f"{self.address}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-n", self._netns, "link", "set", device, "up")

    def _boot(self) -> subprocess.Popen[bytes]:
        boot = [str(HERE / "boot.sh"), str(self._root), str(self._disk), self.name]
        enter = ["nsenter", f"--net=/run/netns/{self._netns}"]
        self._remove_cgroup()
        return subprocess.Popen([*enter, *boot, str(self._cgroup)], stdin=subprocess.DEVNULL)

    def _remove_cgroup(self) -> None:
        if self._cgroup.exists():
            events = self._cgroup / "cgroup.events"
            wait_until(lambda: "populated 0" in events.read_text(), self.limit_s, "its processes have ended")
            run("find", str(self._cgroup), "-depth", "-type", "d", "-delete")

    @property
    def _first(self) -> str:
        """Its first process; empty when it is off."""
        children = Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children")
        return children.read_text().strip() if children.exists() else ""

    def sh(self, command: str, check: bool = True) -> str:
        """Returns what a command prints on the host; nothing while the host is off."""
        if not (first := self._first):
            return ""
        enter = ["nsenter", "--target", first, "--all", "env", "-i", "HOME=/root"]
        path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return run(*enter, path, "sh", "-c", command, check=check)

    def path(self, path: str) -> Path:
        """Where this machine finds a file of the host, while that runs."""
        return Path(f"/proc/{self._first}/root{path}")

    def import_busybox(self) -> None:
        """Gives the host's engine the image ``busybox``, whose files stay in /srv/image."""
        self.path("/srv/image/bin").mkdir(parents=True)
        shutil.copy(str(shutil.which("busybox")), self.path("/srv/image/bin"))
        self.sh(_IMPORT_BUSYBOX)

    def remove(self) -> None:
        """Ends the host and deletes what it stored."""
        self._kill()  # its first process, and with it all others, ends too
        self._remove_cgroup()
        run("ip", "netns", "del", self._netns, check=False)  # a server that is switched off has none
        shutil.rmtree(self._disk, ignore_errors=True)


@contextmanager
def running(hosts: Iterable[_Host]) -> Iterator[list[_Host]]:
    """Boots the hosts side by side. At the end, prints the last lines of each daemon's log, which pytest shows for
    a failed test, and removes the hosts.
    """

    def print_log(host: Container) -> None:
        print(f"--- {host.name}", host.sh("journalctl --no-pager -n 60 -u pyswarmd", check=False), sep="\n")

    with ExitStack() as stack:
        started = []
        for host in hosts:
            stack.callback(host.remove)
            host.power_on()
            stack.callback(print_log, host)
            started.append(host)
        for host in started:
            host.wait_for_units()
        yield started


def preinstall(disk: Path) -> None:
    """Installs this clone on the disk of a virtual machine that is off."""
    with TemporaryDirectory() as scratch:
        clone = shutil.copytree(ROOT, f"{scratch}/clone", ignore=NOT_CLONED)
        run(str(HERE / "preinstall.sh"), str(disk), clone)


def qemu_command(
    folder: Path, name: str, address: str, cpu: str, *parameters: str, board: Board = PC
) -> list[str]:
    """Returns what starts a virtual machine whose disk in the folder, and whose tap device, have its name.

    ``parameters`` are for its kernel.
    """
    number = int(address.rpartition(".")[2])
    # The kernel's check of its timer can fail on an emulated processor. A panic ends qemu.
    kernel = f"root=/dev/nvme0n1 rw console={board.console} mitigations=off net.ifnames=0 no_timer_check panic=-1"
    network = f"ip={address}:::255.255.255.0:{name}:eth0:off"
    command = [board.emulator, "-M", board.model, "-accel", "tcg,tb-size=1024", "-cpu", cpu, "-m", "3G"]
    command += ["-display", "none", "-no-reboot", "-serial", f"file:{folder / name}.log"]
    command += ["-kernel", str(folder / "vmlinuz")]
    command += ["-append", " ".join((kernel, network, f"systemd.hostname={name}", *parameters))]
    command += ["-netdev", f"tap,id=net,ifname={name},script=no,downscript=no"]
    command += ["-device", f"virtio-net-pci,netdev=net,mac=52:54:00:00:00:{number:02x}"]
    command += ["-drive", f"file={folder / name}.disk,format=raw,if=none,id=disk,cache=unsafe"]
    command += ["-device", "nvme,drive=disk,serial=disk"]
    return command


def run_in_machine(address: str, command: str, limit_s: float, check: bool = True) -> str:
    """Returns what a command prints in a virtual machine. Without ``check``, nothing while that is off."""
    try:
        connection = socket.create_connection((address, _COMMANDS_PORT), timeout=5)
    except OSError:
        if check:
            raise
        return ""
    with connection, connection.makefile("rb") as answer:
        connection.settimeout(limit_s)
        connection.sendall(command.encode())
        connection.shutdown(socket.SHUT_WR)
        output, _, code = answer.read().decode().rpartition(" ")
    if check and code.strip() != "0":
        raise subprocess.CalledProcessError(int(code or -1), command, output)
    return output


def make_once(folder: Path, make: Callable[[], None], *inputs: str) -> None:
    """Fills a folder with packages, unless it has those that this clone depends on, from the same inputs."""
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    needed = "\n".join((*dependencies, *FOR_BUILD, *FOR_CAPTURE, CONSTRAINTS.read_text(), *inputs))
    stamp = folder / "made"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with open(folder.parent / ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # the runs of two checkouts share the folder
        if not stamp.exists() or stamp.read_text() != needed:
            with step(f"packages are fetched into {folder}, once"):
                shutil.rmtree(folder, ignore_errors=True)
                folder.mkdir(parents=True)
                make()
                stamp.write_text(needed)


def make_root(folder: Path, suite: str, *packages: str) -> None:
    """Makes ``root`` in the folder, with the wheels for that release's Python."""
    run(str(HERE / "root.sh"), str(folder), suite, *packages)
    python = run("chroot", f"{folder}/root", "apt-cache", "show", "--no-all-versions", "python3")
    fetch_wheels(folder / "root/srv/wheels", re.findall(r"^Version: (\d+\.\d+)", python, re.MULTILINE)[0])


@contextmanager
def switch(address: str = "192.168.56.1") -> Iterator[None]:
    """The switch that the hosts are plugged into."""
    run("ip", "netns", "add", SWITCH)
    try:
        run("ip", "-n", SWITCH, "link", "add", "switch", "address", _SWITCH_MAC, "type", "bridge")
        run("ip", "-n", SWITCH, "addr", "add", f"{address}/24", "dev", "switch")
        run("ip", "-n", SWITCH, "link", "set", "switch", "up")
        yield
    finally:
        run("ip", "netns", "del", SWITCH)


@contextmanager
def netns_of(name: str) -> Iterator[None]:
    """Makes sockets and processes in a network namespace."""
    netns.pushns(name)
    try:
        yield
    finally:
        netns.popns()


def run(*command: str, check: bool = True) -> str:
    """Returns what a command on this machine prints."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, check=check)
    except subprocess.CalledProcessError as failure:
        failure.add_note(failure.output)
        raise
    return done.stdout

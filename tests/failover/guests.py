"""Workers with Debian's kernel, which has DRBD: virtual machines on a lab's switch.

They outlive the process that starts them, as a lab's hosts do. Whoever uses them must be in the switch's network
namespace.
"""

import json
import os
import signal
import socket
import subprocess
from pathlib import Path

from lab.names import Lab
from support import debian_image
from support.env import wait_until
from systemd.hosts import (
    ENGINE_PACKAGES,
    HERE,
    PC,
    ROOT,
    make_once,
    make_root,
    preinstall,
    qemu_command,
    run,
    run_in_machine,
)

FOLDER = Path("/var/tmp/failover-machines")
#: The files of PostgreSQL's image.
POSTGRES_ROOT = FOLDER / "postgres"
#: How long a step in a guest may take.
LIMIT_S = 300.0
GUEST_SCRIPT = Path(__file__).with_name("guest.sh")
_DISK_SCRIPT = Path(__file__).with_name("disk.sh")
#: To unpack these packages would take an emulated processor a quarter of an hour.
_PACKAGES = (
    *ENGINE_PACKAGES,
    *("udev", "kmod", "etcd-server", "nftables", "python3-venv"),
    *("btrfs-progs", "xfsprogs", "restic", "rsync", "haproxy"),
)
_COMPONENTS = ("cli", "gateway", "manager", "agent", "overlay", "daemon", "proto", "common")
#: To compile AppArmor's profiles would take another third of each boot.
_KERNEL_PARAMETERS = ("apparmor=0", "quiet", "audit=0", "norandmaps")


def make_disk() -> Path:
    """Returns a new root disk, on which this clone is installed."""
    image = str(debian_image.root_file_system())  # its name has a digest of its options

    def make_folder() -> None:
        make_root(FOLDER, "bookworm", *_PACKAGES)
        run(str(HERE / "disk.sh"), str(FOLDER))
        run(str(_DISK_SCRIPT), str(FOLDER), image)

    scripts = (HERE / "root.sh", HERE / "disk.sh", HERE / "units.sh", _DISK_SCRIPT, GUEST_SCRIPT)
    make_once(FOLDER, make_folder, *_PACKAGES, *(script.read_text() for script in scripts), image)
    disk = FOLDER / "installed"
    run("cp", "--sparse=always", str(FOLDER / "disk"), str(disk))
    preinstall(disk)
    return disk


def compile_for_guests(folder: Path) -> None:
    """Compiles the modules in a folder, which would take an emulated processor minutes.

    Bytecode serves only one release of Python. The guests run Debian 12's, and .venv may have a later release.
    """
    run("/usr/bin/python3", "-m", "compileall", "-q", "-j0", str(folder))


class Guest:
    """A virtual machine whose volumes are on a second disk."""

    board = PC
    #: Without vector instructions, whose emulation is slower than the plain code that programs fall back to.
    cpu = "qemu64"

    def __init__(self, lab: Lab, number: int) -> None:
        self.name = f"g{number}"
        self.address = f"{lab.network}.{100 + number}"
        self._bridge = lab.bridge
        self._switch_address = lab.switch_address
        self._folder = lab.datadir / "guests"
        self._pid_file = self._file("pid")

    def _file(self, suffix: str) -> Path:
        return self._folder / f"{self.name}.{suffix}"

    def create(self, root_disk: Path) -> None:
        """Makes its disks and its port on the switch. The kernel is the file ``vmlinuz`` beside ``root_disk``."""
        self._folder.mkdir(exist_ok=True)
        run("cp", str(root_disk.with_name("vmlinuz")), str(self._folder))
        run("cp", "--sparse=always", str(root_disk), str(self._file("disk")))
        run("mke2fs", "-q", "-t", "ext4", "-E", "assume_storage_prezeroed=1", str(self._file("volumes")), "8G")
        # A bridge takes the lowest address of its ports, and the hosts would go on sending to the former one.
        run("ip", "link", "set", self._bridge, "address", self._switch_mac())
        run("ip", "tuntap", "add", self.name, "mode", "tap")
        run("ip", "link", "set", self.name, "master", self._bridge, "up")

    def _switch_mac(self) -> str:
        return str(json.loads(run("ip", "-j", "link", "show", self._bridge))[0]["address"])

    @property
    def is_on(self) -> bool:
        """Whether qemu runs."""
        try:
            command = Path(f"/proc/{int(self._pid_file.read_text())}/cmdline").read_text()
        except (FileNotFoundError, ProcessLookupError, ValueError):
            return False
        return str(self._pid_file) in command

    def power_on(self) -> None:
        """Starts it unless it runs, and returns at once."""
        if self.is_on:
            return
        command = qemu_command(
            self._folder, self.name, self.address, self.cpu, *_KERNEL_PARAMETERS, board=self.board
        )
        command += [
            "-drive",
            f"file={self._file('volumes')},format=raw,if=none,id=volumes,cache=unsafe,werror=report",
        ]
        command += ["-device", "virtio-blk-pci,drive=volumes"]
        command += ["-monitor", f"unix:{self._file('monitor')},server=on,wait=off"]
        run(*command, "-daemonize", "-pidfile", str(self._pid_file))

    def wait_for_daemon(self) -> None:
        """Returns once pyswarmd answers."""

        def is_active() -> bool:
            assert self.is_on, f"{self.name} ended while it booted: see {self._file('log')}"
            return self.sh("systemctl start pyswarmd && echo active", check=False) == "active\n"

        wait_until(is_active, LIMIT_S, f"pyswarmd runs on {self.name}", interval_s=2.0)

    def restart_daemon(self) -> None:
        """Restarts pyswarmd, and returns once it answers."""
        self.sh("systemctl restart pyswarmd")

    def cut_power(self) -> None:
        """Ends it at once. What it had not written to its disks is lost."""
        if self.is_on:
            os.kill(int(self._pid_file.read_text()), signal.SIGKILL)
        self._wait_until_off()

    def shut_down(self) -> None:
        """Shuts it down as its power button does."""
        self.sh("systemctl --no-block poweroff", check=False)
        self._wait_until_off()

    def _wait_until_off(self) -> None:
        wait_until(lambda: not self.is_on, LIMIT_S, f"{self.name} is off")

    def cut_off(self) -> None:
        """Separates it from all other hosts. Clients on the switch still reach it, as over a public network."""
        run("ip", "link", "set", self.name, "nomaster", "address", self._switch_mac())
        run("ip", "route", "replace", self.address, "dev", self.name, "src", self._switch_address)

    def reconnect(self) -> None:
        """Undoes ``cut_off``, if that was done."""
        run("ip", "route", "flush", self.address)
        run("ip", "link", "set", self.name, "master", self._bridge)

    def fail_volume_disk(self) -> None:
        """Makes each request to the disk of its volumes fail, until it is next switched on."""
        with socket.socket(socket.AF_UNIX) as monitor:
            monitor.settimeout(LIMIT_S)
            monitor.connect(str(self._file("monitor")))
            monitor.sendall(b"drive_del volumes\n")
            answer = b""
            while answer.count(b"(qemu)") < 2:
                received = monitor.recv(4096)
                assert received, answer
                answer += received

    def sh(self, command: str, check: bool = True) -> str:
        """Returns what a command prints in it. Without ``check``, nothing while it is off."""
        return run_in_machine(self.address, command, LIMIT_S, check)

    def update_source(self) -> None:
        """Replaces the installed source and units with this clone's. The daemon's next start uses them."""
        staged = self._folder / "source"
        exclude = "--exclude=__pycache__"
        run("rsync", "-a", "--delete", exclude, *(str(ROOT / name) for name in _COMPONENTS), str(staged))
        compile_for_guests(staged)
        find = "echo /opt/pyswarm/current/lib/*/site-packages/pyswarm"
        installed = wait_until(lambda: self.sh(find, check=False), LIMIT_S, f"{self.name} is up", 2.0).strip()
        remote = f"rsync://{self.address}/root"
        run("rsync", "-a", "--whole-file", "--delete", f"{staged}/", f"{remote}{installed}")
        if run("rsync", "-ci", *map(str, ROOT.glob("deploy/*.service")), f"{remote}/etc/systemd/system/"):
            self.sh("systemctl daemon-reload")

    def diagnosis(self) -> str:
        """Returns what helps to understand a failure."""
        try:
            return self.sh(
                "cat /proc/drbd; dmesg | grep drbd | tail -n 40; journalctl --no-pager -n 60 -u pyswarmd",
                check=False,
            )
        except (OSError, subprocess.SubprocessError) as error:
            return str(error)

"""Derives every name, address and path of a lab from its prefix.

Kernel names begin with ``<prefix>-``. A prefix has no dash in it, so that no lab's names begin another's.
"""

import hashlib
import os
import re
from dataclasses import dataclass
from pathlib import Path

from .errors import LabError

DEFAULT_PREFIX = "lab"
MAX_HOSTS = 200
NETNS_DIR = Path("/run/netns")
REPOSITORY = Path(__file__).resolve().parents[2]
# The longest socket path the lab or a daemon makes below the lab's folder; the kernel's limit is 107 characters.
_LONGEST_SOCKET = "h200/containerd/containerd.sock.ttrpc"
_MAX_SOCKET_PATH = 107


@dataclass(frozen=True)
class LabHost:
    """One host of a lab."""

    lab: "Lab"
    number: int

    @property
    def name(self) -> str:
        return f"h{self.number}"

    @property
    def kernel_name(self) -> str:
        """The name of the host's namespace, switch port and cgroup parent."""
        return f"{self.lab.prefix}-{self.name}"

    @property
    def address(self) -> str:
        """The host's address on the switch, or that of its router."""
        return f"{self.lab.network}.{self.number}"

    @property
    def router_netns(self) -> Path:
        return NETNS_DIR / f"{self.lab.prefix}-r{self.number}"

    @property
    def router_file(self) -> Path:
        """The file that holds the kind of the host's router. It exists only if the host is behind a router."""
        return self.folder / "router"

    @property
    def netns(self) -> Path:
        return NETNS_DIR / self.kernel_name

    @property
    def folder(self) -> Path:
        """The folder with everything of the host, except the daemon's run folder."""
        return self.lab.datadir / self.name

    @property
    def uts(self) -> Path:
        """The host's UTS namespace, bind-mounted."""
        return self.folder / "uts"

    @property
    def mount_namespace(self) -> Path:
        """A link to the host's mount namespace, while the host is up."""
        return self.folder / "mnt"

    @property
    def srv(self) -> Path:
        """What the host sees as /srv."""
        return self.folder / "srv"

    @property
    def programs(self) -> Path:
        """The folder with links to the programs that this host has in another version than the machine."""
        return self.folder / "programs"

    @property
    def containerd_store_flag(self) -> Path:
        """The file whose existence tells the engine to use containerd's image store."""
        return self.folder / "containerd-store"

    @property
    def stock_flag(self) -> Path:
        """The file whose existence gives the host the default settings of Docker and of Debian 13."""
        return self.folder / "stock"

    @property
    def engine_socket(self) -> Path:
        return self.folder / "engine.sock"

    @property
    def containerd_socket(self) -> Path:
        return self.folder / "containerd" / "containerd.sock"

    @property
    def data_dir(self) -> Path:
        """pyswarmd's --data-dir."""
        return self.folder / "pyswarm"

    @property
    def disk_image(self) -> Path:
        """The image of the host's disk. It exists only if the data directory is on a disk of its own."""
        return self.folder / "disk.img"

    @property
    def run_dir(self) -> Path:
        """pyswarmd's --run-dir."""
        return self.lab.datadir / "run" / self.name

    @property
    def api_socket(self) -> Path:
        return self.run_dir / "docker.sock"

    def log(self, program: str) -> Path:
        return self.folder / f"{program}.log"

    def pid_file(self, program: str) -> Path:
        """Returns the path of a program's pid file. The lab writes the file for its own processes, and the daemon
        for its children.
        """
        if program in ("containerd", "dockerd", "mounts", "pyswarmd"):
            return self.folder / f"{program}.pid"
        return self.run_dir / f"{program}.pid"


@dataclass(frozen=True)
class Lab:
    """The names, addresses and paths of the lab with this prefix, whether or not the lab exists."""

    prefix: str
    root: Path

    @property
    def datadir(self) -> Path:
        return self.root / self.prefix

    @property
    def marker(self) -> Path:
        """The file that marks the folder as the lab's, and records the number of hosts."""
        return self.datadir / "lab.json"

    @property
    def lock_file(self) -> Path:
        return self.root / f".{self.prefix}.lock"

    @property
    def network(self) -> str:
        """The first three bytes of the lab's /24.

        They depend on the prefix, so that people can tell the output of two labs apart. They are in
        192.168.0.0/16, because overlay networks are in 10.0.0.0/8 by default.
        """
        digest = hashlib.sha256(self.prefix.encode()).digest()
        return f"192.168.{digest[0] % 250 + 2}"

    @property
    def switch_name(self) -> str:
        return f"{self.prefix}-sw"

    @property
    def switch_netns(self) -> Path:
        return NETNS_DIR / self.switch_name

    @property
    def bridge(self) -> str:
        return f"{self.prefix}-br"

    @property
    def switch_address(self) -> str:
        """The switch's own address, from which it acts as a client outside the cluster."""
        return f"{self.network}.254"

    @property
    def owned(self) -> re.Pattern[str]:
        """A pattern that matches the names of this lab's namespaces and cgroups, and those of no other lab."""
        return re.compile(rf"{self.prefix}-([hr][0-9]{{1,3}}|sw)")

    def host(self, number: int) -> LabHost:
        return LabHost(self, number)

    def hosts(self, count: int) -> list[LabHost]:
        return [LabHost(self, number) for number in range(1, count + 1)]


def lab_of(prefix: str) -> Lab:
    """Returns the lab of ``prefix``, below $PYSWARM_LAB_ROOT."""
    if not re.fullmatch(r"[a-z][a-z0-9]{0,7}", prefix):
        raise LabError(
            f"--name {prefix!r}: a lab's name has 1 to 8 characters of a-z and 0-9 and begins with a letter"
        )
    root = Path(os.environ.get("PYSWARM_LAB_ROOT") or "/var/tmp/pyswarm-lab")  # noqa: S108 - owner is checked
    if not root.is_absolute():
        raise LabError(f"PYSWARM_LAB_ROOT={root}: give an absolute path")
    lab = Lab(prefix, root)
    longest = len(str(lab.datadir / _LONGEST_SOCKET))
    if longest > _MAX_SOCKET_PATH:
        raise LabError(f"{lab.datadir}: {longest - _MAX_SOCKET_PATH} characters too long for the sockets in it")
    return lab

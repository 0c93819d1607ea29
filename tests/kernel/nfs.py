"""The kernel's NFS server, on the switch of a lab."""

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from support.env import wait_until
from support.lab import Lab

_SERVE = """
mkdir -p /var/lib/nfs/v4recovery
touch /var/lib/nfs/etab /var/lib/nfs/rmtab
mount -t nfsd nfsd /proc/fs/nfsd
exportfs -i -o rw,fsid=0,insecure,no_root_squash,no_subtree_check "*:$1"
rpc.mountd --no-nfs-version 2 --no-nfs-version 3 --foreground &
rpc.nfsd --no-nfs-version 3 --grace-time 10 2
touch "$1.ready"
read -r _ || true
rpc.nfsd 0
exportfs -ua
kill $!
"""


class NfsExport(NamedTuple):
    """An exported directory, and the address of its server."""

    directory: Path
    addr: str

    def mount(self, target: str) -> str:
        """Returns the value of ``--mount`` for a volume with the export's files."""
        options = f'volume-opt=type=nfs,volume-opt=device=:/,"volume-opt=o=addr={self.addr},nfsvers=4"'
        return f"source=shared,target={target},{options}"


def switch_addr(lab: Lab) -> str:
    """Returns the address of the lab's switch, which is outside of all hosts."""
    return f"{lab.ip('h1').rpartition('.')[0]}.254"


@contextmanager
def nfs_export(lab: Lab) -> Iterator[NfsExport]:
    """Serves a new directory over NFS 4."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        directory = Path(folder, "export")
        directory.mkdir()
        enter = ["nsenter", f"--net=/run/netns/{lab.netns('sw')}", "unshare", "--mount"]
        # The server stops when its input is closed.
        with subprocess.Popen([*enter, "sh", "-ec", _SERVE, "sh", directory], stdin=subprocess.PIPE):
            wait_until(directory.with_suffix(".ready").exists, 30, "the NFS server runs")
            yield NfsExport(directory, switch_addr(lab))

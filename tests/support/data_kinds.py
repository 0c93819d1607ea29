"""The kinds of data that a Compose project can have, and a project on real hosts with any of them in one task."""

import json
import re
import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from support.cluster import Cluster
from support.volume_commands import inside

IMAGE = "kinds:latest"
_TIMEOUT_S = 600.0
_DISK = "truncate -s 256M {0}.img; mkfs.ext4 -q {0}.img; mkdir -p {1}; mount -o loop {0}.img {1}"


class DataKind(NamedTuple):
    """One way to keep data. The task has the data at ``/NAME``."""

    name: str
    #: The entry in the service's ``volumes``. ``{root}`` stands for the project's directory on its first host.
    mount: str
    #: The script that prepares the data's place in that directory. It is empty for a volume.
    setup: str = ""
    #: The file to which the task writes, relative to the mount. None if the task writes nothing.
    file: str | None = "rows"


#: ``KindsProject.link_volume`` puts the files of this volume behind a link.
LINKED_VOLUME = DataKind("linked", "linked:/linked")
VOLUME_KINDS = (
    DataKind("named", "named:/named"),
    DataKind("anonymous", "/anonymous"),
    LINKED_VOLUME,
    DataKind("sized", "sized:/sized"),
    DataKind("image", ""),
    DataKind("directory", "./directory:/directory"),
)
PATH_KINDS = (
    DataKind("path", "{root}/path:/path", "mkdir path"),
    DataKind("file", "{root}/file:/file", "touch file", file=""),
    DataKind("empty", "{root}/empty:/empty", "mkdir empty", file=None),
    DataKind("blank", "{root}/blank:/blank", "touch blank", file=None),
)
#: The kinds that a move or a failover turns into plain paths, because other hosts lack their links and disks.
HOST_KINDS = (
    DataKind("link", "{root}/link:/link", "mkdir target; ln -s target link"),
    DataKind("disk", "{root}/disk:/disk", _DISK.format("disk", "disk")),
    DataKind("outer", "{root}/outer:/outer", _DISK.format("inner", "outer/inner"), file="inner/rows"),
)
ALL_KINDS = (*VOLUME_KINDS, *PATH_KINDS, *HOST_KINDS)


def load_image(cluster: Cluster, archive: Path) -> None:
    """Gives all hosts ``IMAGE``, which declares the volume of the kind ``image``."""
    lab = cluster.lab
    container = lab.docker("h1", "create", "busybox:latest", "true").stdout.strip()
    lab.docker("h1", "commit", "--change", "VOLUME /image", container, IMAGE)
    lab.docker("h1", "rm", container)
    lab.docker("h1", "save", "--output", str(archive), IMAGE)
    for host in cluster.hosts[1:]:
        lab.docker(host, "load", "--input", str(archive))


class KindsProject:
    """A Compose project whose only task has data of these kinds. The constructor prepares ``host`` for it."""

    def __init__(self, cluster: Cluster, directory: Path, name: str, kinds: Sequence[DataKind], host: str) -> None:
        self.cluster, self.name, self.root = cluster, name, f"/srv/{name}"
        self._kinds, self._file = kinds, directory / "compose.yaml"
        #: The rows that each written file must have now.
        self.rows: list[str] = []
        #: The rows that the former host had when the project failed over.
        self.unsent_rows: list[str] = []
        #: The ``volume undelete`` commands that the user has been given for the data that is deleted now.
        self.advice: list[str] = []
        mounts = [kind.mount.format(root=self.root) for kind in kinds if kind.mount]
        app = {"image": IMAGE, "command": "sleep 1d", "stop_signal": "KILL", "restart": "always"}
        volumes = {"named": {}, "linked": {}, "sized": {"driver_opts": {"size": "256M"}}}
        self._file.write_text(json.dumps({"services": {"app": {**app, "volumes": mounts}}, "volumes": volumes}))
        (directory / "directory").mkdir()
        (directory / "directory" / "seed").write_text("seed")
        script = "\n".join([f"mkdir {self.root}; cd {self.root}", *(kind.setup for kind in kinds)])
        cluster.lab.sh(host, "sh", "-ec", script)

    def run(self, command: str, *, check: bool = True) -> str:
        """Runs a command as a user would paste it, and returns all its output. A failed test shows both."""
        done = self.cluster.lab.sh(self.cluster.ask, *shlex.split(command), check=check, timeout_s=_TIMEOUT_S)
        print(f"$ {command}\n{done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def compose(self, arguments: str, *, check: bool = True) -> str:
        return self.run(f"pyswarm compose -p {self.name} -f {self._file} {arguments}", check=check)

    def host(self) -> str:
        """Waits until the task runs, and returns its host."""
        return self.cluster.wait_running(f"{self.name}_app", 1)[0].node

    def link_volume(self) -> None:
        """Moves the files of the volume ``linked`` out of the engine's directory, and leaves a relative link."""
        lab, host = self.cluster.lab, self.host()
        data = lab.docker(host, "volume", "inspect", "-f", "{{.Mountpoint}}", f"{self.name}_linked").stdout.strip()
        self.compose("stop")
        lab.sh(host, "sh", "-ec", 'mv "$0" "$1"; ln -rs "$1" "$0"', data, f"{self.root}/linked")
        self.compose("start")

    def write(self, row: str) -> None:
        """Adds a row to the data of each kind that is written to."""
        files = [str(Path("/", kind.name, kind.file)) for kind in self._kinds if kind.file is not None]
        inside(self.cluster, f"{self.name}_app", f"echo {row} | tee -a {' '.join(files)}")
        self.rows = [*self.rows, row]

    def check(self) -> None:
        """Asserts that the task runs, and sees exactly the expected rows in the data of each kind."""
        script, expected = [], []
        for kind in self._kinds:
            path = Path("/", kind.name, kind.file or "")
            script.append(f"echo {kind.name} $(find {path} -type f -exec cat {{}} + 2>&1)")
            expected.append(kind.name if kind.file is None else " ".join([kind.name, *self.rows]))
        seen = inside(self.cluster, f"{self.name}_app", "\n".join(script)).splitlines()
        assert seen == expected, f"the task sees {seen}, and not {expected}"


def advised(output: str, verb: str) -> list[str]:
    """Returns the commands ``pyswarm volume VERB`` that an output suggests."""
    return re.findall(rf"pyswarm volume {verb} [^'\"\n]*", output)

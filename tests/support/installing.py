"""A host to install on: this machine's own files, with all changes in a layer above them.

It has its own namespaces for mounts, network and processes. ``systemctl`` and ``apt-get`` are replaced there by
programs that record how they are called.
"""

import os
import shutil
import subprocess
import zipfile
from pathlib import Path

import pip

from support.env import wait_until

_BEGIN = """
set -e
mount -t tmpfs tmpfs "$1"
mkdir "$1/changes" "$1/work" "$1/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/changes,workdir=$1/work" "$1/root"
mount -t proc proc "$1/root/proc"
mount --rbind /dev "$1/root/dev"
for folder in run tmp; do mount -t tmpfs tmpfs "$1/root/$folder"; done
mkdir -p "$1/root/run/systemd/system"
touch "$1/ready"
exec sleep infinity
"""
_SYSTEMCTL = """#!/bin/sh
echo "systemctl $*" >>/run/told
case $* in *restart*) ! grep -q broken /opt/pyswarm/current/bin/pyswarmd ;; esac
"""
_APT = """#!/bin/sh
echo "apt-get $*" >>/run/told
"""
# Copies pip into a new environment. Unpacking and compiling it would be most of the time of an installation.
_PYTHON = """#!/bin/sh
PATH=${PATH#*:}
[ "$1 $2" = "-m venv" ] || exec python3 "$@"
python3 -m venv --without-pip "$3" && cp -r /run/pip "$3"/lib/python3.*/site-packages/
"""
#: These stand for the programs of a release, and record how they are called, too.
_PYSWARMD = """#!/bin/sh
[ "$1" = --version ] && exec echo "pyswarmd {release}"
echo "pyswarmd $*" >>/run/told
[ ! -e /run/manager ] || [ "$2" = --force ]
"""
_PYSWARM = """#!/bin/sh
[ -z "$_PYSWARM_COMPLETE" ] || exec echo "$_PYSWARM_COMPLETE"
case "$1 $PYSWARM_HOST" in
  'swarm unix://'*) ;;
  swarm*) echo "a context may choose the swarm" >>/run/told ;;
esac
case $* in
  --version) ;;
  info*ControlAvailable*) [ -e /run/nodes ] && echo true || echo false ;;
  info*) cat /run/state ;;
  'node ls -q'*) echo id ;;
  'node inspect'*) cat /run/nodes ;;
  *) echo "pyswarm $*" >>/run/told; [ ! -e /run/manager ] || [ "$3" = --force ] ;;
esac
"""
_PATH = "/run/stand-ins:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def wheel(folder: Path, release: str, tested_with: str = "", *, has_extra: bool = False) -> Path:
    """Makes a fake wheel of pyswarm, with stub scripts for ``pyswarm`` and ``pyswarmd`` and a systemd unit, and
    returns its path.

    The stub of ``systemctl`` fails to restart a release called ``broken``. With the constraint ``tested_with``,
    the wheel depends on ``library``. With ``has_extra``, its extra ``capture`` does.
    """
    name = f"pyswarm_cluster-{release.partition('-')[0]}"
    files = {
        f"{name}.dist-info/METADATA": f"Metadata-Version: 2.1\nName: pyswarm-cluster\nVersion: {name[16:]}\n",
        f"{name}.data/scripts/pyswarm": _PYSWARM,
        f"{name}.data/scripts/pyswarmd": _PYSWARMD.format(release=release),
        f"{name}.data/data/lib/systemd/system/pyswarmd.service": f"[Unit]\nDescription={release}\n",
    }
    if tested_with:
        files[f"{name}.dist-info/METADATA"] += "Requires-Dist: library\n"
        files[f"{name}.data/data/share/pyswarm/constraints.txt"] = tested_with
    if has_extra:
        extra = 'Provides-Extra: capture\nRequires-Dist: library; extra == "capture"\n'
        files[f"{name}.dist-info/METADATA"] += extra
    return _pack(folder / release, name, files)


def library(folder: Path, version: str) -> Path:
    """Makes an empty wheel called ``library``."""
    name = f"library-{version}"
    metadata = f"Metadata-Version: 2.1\nName: library\nVersion: {version}\n"
    return _pack(folder, name, {f"{name}.dist-info/METADATA": metadata})


def _pack(folder: Path, name: str, files: dict[str, str]) -> Path:
    made = folder / f"{name}-py3-none-any.whl"
    folder.mkdir(exist_ok=True)
    files = {**files, f"{name}.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"}
    with zipfile.ZipFile(made, "w") as archive:
        for path, text in {**files, f"{name}.dist-info/RECORD": ""}.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = 0o100755 << 16
            archive.writestr(entry, text)
    return made


class InstallHost:
    """A disposable host for tests of the installer: an overlay of this machine's files, in namespaces of its own.
    ``close`` removes it with all changes.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        command = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "sh", "-c", _BEGIN, "-"]
        self._holder = subprocess.Popen([*command, str(folder)])
        inside = Path(f"/proc/{self._holder.pid}/task/{self._holder.pid}/children")
        self._pid = wait_until(lambda: inside.read_text().strip(), 10, "the host is there")
        wait_until(lambda: Path(f"/proc/{self._pid}/root{folder}/ready").exists(), 10, "its files are mounted")
        for name, text in (("systemctl", _SYSTEMCTL), ("apt-get", _APT), ("python3", _PYTHON)):
            self.put(f"/run/stand-ins/{name}", text)
        for name in ("drbdsetup", "modinfo"):
            self.put(f"/run/stand-ins/{name}", "#!/bin/sh\n")
        shutil.copytree(Path(pip.__file__).parent, self.root / "run/pip")
        self.put("/run/state", "inactive\n")

    def close(self) -> None:
        """Removes the host."""
        self._holder.kill()
        self._holder.wait()

    @property
    def root(self) -> Path:
        """The folder with the host's files."""
        return Path(f"/proc/{self._pid}/root{self._folder}/root")

    def put(self, path: str, text: str) -> None:
        """Writes an executable file."""
        target = self.root / path[1:]
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(text)
        target.chmod(0o755)

    def read(self, path: str) -> str:
        """Returns a file's text."""
        return (self.root / path[1:]).read_text()

    def take(self, file: Path) -> str:
        """Copies a file of this machine to the host, and returns its path there."""
        there = f"/run/{file.parent.name}/{file.name}"
        self.put(there, "")
        (self.root / there[1:]).write_bytes(file.read_bytes())
        return there

    def run(self, *argv: str | Path) -> "subprocess.CompletedProcess[str]":
        """Runs a program on the host, as root."""
        enter = ["nsenter", "-t", self._pid, "--mount", "--net", "--pid", "chroot", str(self._folder / "root")]
        clean = {"PATH": _PATH, "HOME": "/root", "PIP_NO_INDEX": "1", "PIP_NO_CACHE_DIR": "1"}
        env = [f"{name}={value}" for name, value in clean.items()]
        return subprocess.run(
            [*enter, "env", "-i", *env, *map(str, argv)], capture_output=True, text=True, check=False, cwd="/"
        )

    def told(self) -> list[str]:
        """Returns the calls that the stub programs have recorded, and clears the record."""
        log = self.root / "run/told"
        lines = log.read_text().splitlines() if log.exists() else []
        log.unlink(missing_ok=True)
        return lines

    def changed(self) -> set[str]:
        """Returns every file that differs from this machine's."""
        top = Path(f"/proc/{self._pid}/root{self._folder}/changes")
        return {
            os.path.join(folder, name)[len(str(top)) :]
            for folder, _, names in os.walk(top)
            for name in names
            if "__pycache__" not in folder
        }

"""Provides programs of other Debian releases than the machine's, for single hosts of a lab and for tests.

The packages come from the archive that the machine's own apt uses. They are unpacked into the checkout and not
installed. Debian 12 runs the engine, containerd and its shim of newer releases unchanged, with its own runc.
"""

import fcntl
import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .errors import LabError
from .names import REPOSITORY, LabHost
from .processes import run

#: Stands for the machine's own program.
OWN = "own"
_UNPACKED = REPOSITORY / ".lab" / "packages"
_KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
_DOWNLOAD_LIMIT_S = 300.0
# The program keeps this script as its name, as haproxy executes that again for a reload.
_LAUNCHER = """\
#!/bin/sh
root=$(dirname "$0")
exec "$root/{loader}" --library-path "$root/{loader.parent}" --argv0 "$0" "$root/usr/sbin/{executable}" "$@"
"""


@dataclass(frozen=True, eq=False)
class Program:
    """A program that a host can have in another version than the machine."""

    name: str
    executable: str
    packages: tuple[str, ...]
    suites: dict[str, str]
    """The Debian suite that had each version when this was written."""


ENGINE = Program("engine", "dockerd", ("docker.io", "containerd"), {"26": "trixie", "28": "sid"})
ETCD = Program("etcd", "etcd", ("etcd-server",), {"3.5": "trixie"})
RESTIC = Program("restic", "restic", ("restic",), {})
#: The stock client, which the tests use.
CLIENT = Program("client", "docker", ("docker-cli",), {"28": "sid"})
#: The oldest stock client that is tested. Debian 12 has it in the engine's package.
OLDEST_CLIENT = Program("client", "docker", ("docker.io",), {"20": "bookworm"})
#: The client's plugin for builds with BuildKit, which Debian 12 lacks.
BUILDX = Program("buildx", "docker-buildx", ("docker-buildx",), {"0": "sid"})
#: Debian 12's Docker Compose, with the Python packages that it imports. The system's Python runs it.
COMPOSE = Program(
    "compose",
    "docker-compose",
    (
        "docker-compose",
        *(
            f"python3-{name}"
            for name in (
                "attr", "certifi", "chardet", "charset-normalizer", "distro", "distutils", "docker", "dockerpty",
                "docopt", "dotenv", "idna", "jsonschema", "packaging", "pyrsistent", "requests", "six",
                "texttable", "urllib3", "websocket", "yaml",
            )
        ),
    ),
    {"1": "bookworm"},
)  # fmt: skip
#: haproxy, with all its libraries except those that every Debian has.
HAPROXY = Program(
    "haproxy",
    "haproxy",
    (
        "haproxy",
        "libc6",
        "libssl3t64",
        "liblua5.4-0",
        "libjemalloc2",
        "libopentracing-c-wrapper0t64",
        "libopentracing1",
        "libstdc++6",
    ),
    {"3.0": "trixie", "3.2": "sid"},
)
#: The system's Python runs these two.
UFW = Program("ufw", "ufw", ("ufw",), {})
FAIL2BAN = Program("fail2ban", "fail2ban-client", ("fail2ban",), {})
#: needrestart, with the Perl modules that it imports. The system's Perl runs it.
NEEDRESTART = Program(
    "needrestart",
    "needrestart",
    (
        "needrestart",
        *(
            f"lib{name}-perl"
            for name in ("intl", "module-find", "proc-processtable", "sort-naturally", "term-readkey")
        ),
    ),
    {},
)


def chosen(program: Program, text: str) -> list[Path | None]:
    """Returns the folders of the versions in a list such as ``own,26,/opt/docker``.

    None stands for the machine's own.

    Downloads missing versions. A given folder must contain the executables themselves, like Docker's archive of
    static binaries.
    """
    return [_folder_of(program, version) for version in text.split(",")]


def newest(program: Program) -> Path:
    """Returns the folder with the version of the program that Debian unstable had at its first download."""
    return _unpacked(program, "", "sid")


def native(program: Program) -> Path:
    """Returns the folder with the version of the program that the machine's own Debian release has."""
    return _unpacked(program, "", platform.freedesktop_os_release()["VERSION_CODENAME"])


def _folder_of(program: Program, version: str) -> Path | None:
    if version == OWN:
        return None
    if version.startswith("/"):
        if not os.access(Path(version, program.executable), os.X_OK):
            raise LabError(f"--{program.name} {version}: the directory does not contain {program.executable!r}")
        return Path(version)
    suite = program.suites.get(version)
    if suite is None:
        known = ", ".join([OWN, *program.suites])
        raise LabError(
            f"--{program.name} {version!r}: choose one of {known}, or give the absolute path of a directory"
        )
    return _unpacked(program, version, suite)


def assign(host: LabHost, program: Program, folder: Path | None) -> None:
    """Makes a host use the version of the program in ``folder`` from the program's next start on. None stands for
    the machine's own version.
    """
    (host.programs / program.name).unlink(missing_ok=True)
    if folder is not None:
        host.programs.mkdir(exist_ok=True)
        (host.programs / program.name).symlink_to(folder)


def _unpacked(program: Program, version: str, suite: str) -> Path:
    """Returns the folder with a suite's packages of the program, which are downloaded once for each checkout.
    It says so if they no longer have the expected ``version``, which may be empty.
    """
    target = _UNPACKED / f"{program.name}-{suite}"
    with _lock():
        if not target.exists():
            with tempfile.TemporaryDirectory(dir=_UNPACKED) as made:
                _fetch(program.packages, suite, Path(made))
                if "libc6" in program.packages:
                    _write_launcher(program, Path(made, "root"))
                os.rename(Path(made, "root"), target)
    found = _version(target / "version")
    moved_on = f" and no longer {version}: using that" if version and not found.startswith(f"{version}.") else ""
    print(f"Debian {suite} has {program.name} {found}{moved_on}", file=sys.stderr, flush=True)
    return target


def _write_launcher(program: Program, root: Path) -> None:
    """Writes a script that starts the program with the unpacked C library, which needs its own loader."""
    loader = next(root.glob("usr/lib/*/ld-linux*")).relative_to(root)
    launcher = root / program.executable
    launcher.write_text(_LAUNCHER.format(loader=loader, executable=program.executable))
    launcher.chmod(0o755)


def _version(file: Path) -> str:
    return re.sub(r"^\d+:|[+~-].*", "", file.read_text().strip())


@contextmanager
def _lock() -> Iterator[None]:
    """Holds the lock of the folder of unpacked packages, as several labs may need the same packages at once."""
    _UNPACKED.mkdir(parents=True, exist_ok=True)
    with open(_UNPACKED / ".lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def _fetch(packages: Sequence[str], suite: str, work: Path) -> None:
    """Unpacks packages into ``work/root``, and writes the version of the first one into ``work/version``."""
    root, archives = work / "root", work / "archives"
    for folder in (root, archives, work / "lists" / "partial", work / "cache"):
        folder.mkdir(parents=True)
    sources = work / "sources.list"
    sources.write_text(f"deb [signed-by={_KEYRING}] {_archive()} {suite} main\n")
    settings = {
        "Dir::Etc::SourceList": sources,
        "Dir::Etc::SourceParts": "/dev/null",
        "Dir::State::Lists": work / "lists",
        "Dir::State::Status": "/dev/null",  # otherwise apt would consider what is installed
        "Dir::Cache": work / "cache",
        "Acquire::Languages": "none",
        "APT::Sandbox::User": "root",
    }
    apt = ["apt-get", "-q", *(f"-o{key}={value}" for key, value in settings.items())]
    _apt([*apt, "update"], archives)
    _apt([*apt, "download", *packages], archives)
    for package in packages:
        (file,) = archives.glob(f"{package}_*.deb")
        run("dpkg-deb", "-x", str(file), str(root))
    (file,) = archives.glob(f"{packages[0]}_*.deb")
    (root / "version").write_text(run("dpkg-deb", "-f", str(file), "Version"))


def _apt(command: Sequence[str], folder: Path) -> None:
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=_DOWNLOAD_LIMIT_S, check=False
    )
    if done.returncode != 0:
        raise LabError("apt-get cannot fetch packages of another Debian release", done.stderr)


def _archive() -> str:
    """Returns the address of the Debian archive among the machine's own package sources."""
    if shutil.which("apt-get") is not None:
        listed = run(
            "apt-get", "indextargets", "--format", "$(LABEL) $(COMPONENT) $(REPO_URI)", "Created-By: Packages"
        )
        for line in listed.splitlines():
            label, component, address = line.split(" ", 2)
            if (label, component) == ("Debian", "main"):
                return address
    raise LabError("programs of other releases come from a Debian archive, and this machine's apt has none")

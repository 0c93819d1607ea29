"""Makes images that stand in for those of a project, because a lab reaches no registry.

A stand-in is busybox with an entry point that waits, whatever the service's command is. It exits at once for the
command of a service that others wait on to complete. Each health check succeeds, and the users and groups that
services name exist.
"""

import io
import shlex
import tarfile
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from pyswarm.cli.composefile.cluster.scheduling import awaited
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from support.lab import Lab

_ENTRY_POINT = "/bin/stand-in"
_WAIT = "trap 'exit 0' TERM INT QUIT\n/bin/busybox sleep 999999 &\nwait\n"
_SUCCEED = "exit 0\n"
_FIRST_ACCOUNT_ID = 900
_SHELL = "/bin/busybox sh"


def import_stand_ins(lab: Lab, host: str, project: Project, image_names: Mapping[str, str]) -> None:
    """Gives a host a stand-in for each image that it lacks. ``image_names`` are by service."""
    for image in sorted(set(image_names.values())):
        if lab.docker(host, "image", "inspect", image, check=False).returncode == 0:
            continue
        users = {key: project.model["services"][key] for key, name in image_names.items() if name == image}
        with tempfile.TemporaryDirectory() as folder:
            scripts = _scripts(users, awaited(project))
            files = {path: f"#!{_SHELL}\n{body}" for path, body in scripts.items()} | _account_files(users)
            archive = Path(folder, "stand-in.tar")
            _write_archive(archive, lab.datadir / "busybox.tar", files)
            changes = (f'ENTRYPOINT ["{_ENTRY_POINT}"]', "ENV PATH=/usr/local/bin:/bin")
            lab.docker(host, "import", *(f"--change={change}" for change in changes), str(archive), image)


def _scripts(services: Mapping[str, Config], jobs: set[str]) -> dict[str, str]:
    """Returns the scripts that an image needs for these services, by their paths."""
    scripts = {}
    main = shell = ""
    for key, service in services.items():
        kind, *words = service.get("healthcheck", {}).get("test") or ["NONE"]
        if kind == "CMD":
            scripts[_path_of(words[0], service)] = _SUCCEED
        elif kind == "CMD-SHELL":
            shell += _succeed_for(["-c", *words])
        if entrypoint := service.get("entrypoint"):
            scripts[_path_of(entrypoint[0], service)] = _SUCCEED if key in jobs else _WAIT
        elif key in jobs:
            main += _succeed_for(service.get("command") or ())
    return {**scripts, "/bin/sh": f'{shell}exec {_SHELL} "$@"\n', _ENTRY_POINT: main + _WAIT}


def _succeed_for(arguments: Iterable[str]) -> str:
    """Returns a line that ends a script with success if the script was called with these arguments."""
    return f'[ "$*" = {shlex.quote(" ".join(arguments))} ] && exit 0\n'


def _path_of(program: str, service: Config) -> str:
    folder = service.get("working_dir", "/") if "/" in program else "/usr/local/bin"
    return str(Path(folder, program))


def _account_files(services: Mapping[str, Config]) -> dict[str, str]:
    """Returns /etc/passwd and /etc/group, with a user and a group for each name in ``user`` and ``group_add``."""
    names: set[str] = set()
    for service in services.values():
        names.update(service.get("user", "").split(":"), map(str, service.get("group_add", ())))
    ids = {"root": 0}
    for name in sorted(names):
        if name and not name.isdecimal():
            ids.setdefault(name, _FIRST_ACCOUNT_ID + len(ids))
    return {
        "/etc/passwd": "".join(f"{name}:x:{number}:{number}::/:/bin/sh\n" for name, number in ids.items()),
        "/etc/group": "".join(f"{name}:x:{number}:\n" for name, number in ids.items()),
    }


def _write_archive(target: Path, base: Path, files: Mapping[str, str]) -> None:
    """Writes a copy of the archive ``base`` with these files. An engine refuses a path that occurs twice."""
    with tarfile.open(base) as source, tarfile.open(target, "w") as archive:
        for member in source:
            if f"/{member.name}" not in files:
                archive.addfile(member, source.extractfile(member) if member.isfile() else None)
        for path, text in files.items():
            content = text.encode()
            member = tarfile.TarInfo(path.lstrip("/"))
            member.mode, member.size = 0o755, len(content)
            archive.addfile(member, io.BytesIO(content))

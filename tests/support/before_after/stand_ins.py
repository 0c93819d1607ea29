"""Makes images that stand in for those of a project, because a lab reaches no registry.

A stand-in is busybox with an entry point that waits, whatever the service's command is. It exits at once for the
command of a service that others wait on to complete. Each program that a health check calls succeeds.
"""

import io
import re
import shlex
import shutil
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from pyswarm.cli.composefile.cluster.scheduling import awaited
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from support.lab import Lab

_ENTRY_POINT = "/bin/stand-in"
_WAIT = "trap 'exit 0' TERM INT QUIT\n/bin/sleep 999999 &\nwait\n"
_SUCCEED = "exit 0\n"
#: The first word of each command in a line for a shell.
_PROGRAM = re.compile(r"(?:^|[;&|(])\s*(?:\w+=\S*\s+)*([\w./-]+)")


def import_stand_ins(lab: Lab, host: str, project: Project, image_names: Mapping[str, str]) -> None:
    """Gives a host a stand-in for each image that it lacks. ``image_names`` are by service."""
    for image in sorted(set(image_names.values())):
        if lab.docker(host, "image", "inspect", image, check=False).returncode == 0:
            continue
        users = {key: project.model["services"][key] for key, name in image_names.items() if name == image}
        with tempfile.TemporaryDirectory() as folder:
            archive = Path(shutil.copy(lab.datadir / "busybox.tar", folder))
            _add_scripts(archive, _scripts(users, awaited(project)))
            changes = (f'ENTRYPOINT ["{_ENTRY_POINT}"]', "ENV PATH=/usr/local/bin:/bin")
            lab.docker(host, "import", *(f"--change={change}" for change in changes), str(archive), image)


def _scripts(services: Mapping[str, Config], jobs: set[str]) -> dict[str, str]:
    """Returns the scripts that an image needs for these services, by their paths."""
    scripts = {}
    main = ""
    for key, service in services.items():
        for program in _health_check_programs(service):
            scripts[_path_of(program, service)] = _SUCCEED
        if entrypoint := service.get("entrypoint"):
            scripts[_path_of(entrypoint[0], service)] = _SUCCEED if key in jobs else _WAIT
        elif key in jobs:
            main += f'[ "$*" = {shlex.quote(" ".join(service.get("command") or ()))} ] && exit 0\n'
    # The scripts themselves need the shell.
    scripts.pop("/bin/sh", None)
    return {**scripts, _ENTRY_POINT: main + _WAIT}


def _health_check_programs(service: Config) -> Iterator[str]:
    kind, *words = service.get("healthcheck", {}).get("test") or ["NONE"]
    if kind == "CMD":
        yield words[0]
    elif kind == "CMD-SHELL":
        yield from _PROGRAM.findall(" ".join(words))


def _path_of(program: str, service: Config) -> str:
    folder = service.get("working_dir", "/") if "/" in program else "/usr/local/bin"
    return str(Path(folder, program))


def _add_scripts(archive_path: Path, scripts: Mapping[str, str]) -> None:
    with tarfile.open(archive_path, "a") as archive:
        for path, body in scripts.items():
            content = f"#!/bin/sh\n{body}".encode()
            member = tarfile.TarInfo(path.lstrip("/"))
            member.mode, member.size = 0o755, len(content)
            archive.addfile(member, io.BytesIO(content))

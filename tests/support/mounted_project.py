"""Compose projects with mounts, on disk and translated."""

import json
from pathlib import Path
from typing import Any

from pyswarm.cli.composefile.cluster.translate import Translation, translate
from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import Project, ProjectOptions


def files(directory: Path, contents: dict[str, str | bytes]) -> None:
    """Writes files, with their directories."""
    for name, content in contents.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content.encode() if isinstance(content, str) else content)
        (directory / name).chmod(0o644)


def translated(directory: Path, *only: str, volumes: Any = None, **services: Any) -> Translation:
    """Writes the Compose project ``p`` as ``written_project`` does, and returns its translation for a swarm."""
    return translate(written_project(directory, *only, volumes=volumes, **services))


def written_project(directory: Path, *only: str, volumes: Any = None, **services: Any) -> Project:
    """Writes the Compose project ``p`` with these services, and loads it. A service that is given as a list has
    that list as its volumes. HOME is beside the project's directory.
    """
    given = {name: one if isinstance(one, dict) else {"volumes": one} for name, one in services.items()}
    model = {name: {"image": "busybox", "restart": "always", **one} for name, one in given.items()}
    files(directory, {"compose.yaml": json.dumps({"services": model, "volumes": volumes or {}}, indent=1)})
    options = ProjectOptions(files=(str(directory / "compose.yaml"),), name="p", services=only)
    return load_project(options, {"HOME": str(directory.parent / "home")})


def template_of(services: list[dict[str, Any]], name: str) -> Any:
    """Returns the task template of the project's service with this name."""
    return next(spec["TaskTemplate"] for spec in services if spec["Name"] == f"p_{name}")

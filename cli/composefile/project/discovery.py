"""Finds a project's files, directory and variables from the command line and the ``COMPOSE_*`` variables."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pyswarm.cli.composefile.project.model import ProjectOptions
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.dotenv import EnvFiles
from pyswarm.cli.shared.errors import CliError

#: Both in Compose's order of preference.
FILE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDE_NAMES = (
    "compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml",
)  # fmt: skip
STDIN = "-"


class ProjectLocation(NamedTuple):
    """``files`` are absolute, or ``-``. ``missing`` are variables that env files needed and nothing defined."""

    files: list[str]
    directory: Path
    environment: dict[str, str]
    missing: set[str]
    warnings: list[str]


def locate(options: ProjectOptions, environment: Mapping[str, str], budget: SizeBudget) -> ProjectLocation:
    """Raises CliError if there is no Compose file."""
    named = options.env_files or listed(environment.get("COMPOSE_ENV_FILES", ""))
    has_default = not named and environment.get("COMPOSE_DISABLE_ENV_FILE", "").lower() not in ("1", "t", "true")
    files = [_absolute(file) for file in options.files]
    warnings: list[str] = []
    start = _directory(options, files)
    # The variables come first, as they may name the files.
    variables, missing = with_env_files(
        {"PWD": _working_directory(), **environment}, dotenv_in(start) if has_default else named, budget
    )
    if not files:
        given = variables.get("COMPOSE_FILE", "").split(variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)
        files = [_absolute(file) for file in given if file] or _default_files(start, warnings)
    directory = _directory(options, files)
    if has_default and directory != start:
        variables, also_missing = with_env_files(variables, dotenv_in(directory), budget)
        missing |= also_missing
    return ProjectLocation(files, directory, variables, missing, warnings)


def with_env_files(
    environment: Mapping[str, str], paths: Sequence[str], budget: SizeBudget
) -> tuple[dict[str, str], set[str]]:
    """``environment`` with the files' variables that it lacks, and the names that the files missed."""
    files = EnvFiles(environment, budget)
    for path in paths:
        files.read(shown(path))
    return {**files.variables, **environment}, files.missing


def dotenv_in(directory: Path) -> list[str]:
    """The directory's ``.env``, if it has one. A directory of that name is often a Python environment."""
    path = directory / ".env"
    return [str(path)] if os.path.exists(path) and not os.path.isdir(path) else []


def listed(text: str) -> list[str]:
    """The items of a variable that holds a list."""
    return [item.strip() for item in text.split(",") if item.strip()]


def shown(path: str) -> str:
    """The path for messages: relative, if it is below the working directory."""
    return path.removeprefix(_working_directory().rstrip("/") + "/")


def _absolute(file: str) -> str:
    return file if file == STDIN else _from_working_directory(file)


def _from_working_directory(path: str) -> str:
    return os.path.normpath(os.path.join(_working_directory(), path))


def _working_directory() -> str:
    """As the shell names it: in a directory that was entered by a link, the project has the link's name."""
    logical = os.environ.get("PWD", "")
    with suppress(OSError):
        if os.path.isabs(logical) and os.path.samefile(logical, "."):
            return logical
    try:
        return os.getcwd()
    except FileNotFoundError as exc:
        raise CliError("the working directory has been removed; change to the project's directory") from exc


def _directory(options: ProjectOptions, files: list[str]) -> Path:
    first = next((os.path.dirname(file) for file in files if file != STDIN), ".")
    return Path(_from_working_directory(options.directory or first))


def _default_files(start: Path, warnings: list[str]) -> list[str]:
    for directory in (start, *start.parents):
        if file := _first(directory, FILE_NAMES, warnings):
            return [*file, *_first(directory, _OVERRIDE_NAMES, warnings)]
    raise CliError(
        f"no configuration file provided: there is no compose.yaml in {start} or above; name one with -f"
    )


def _first(directory: Path, names: Sequence[str], warnings: list[str]) -> list[str]:
    found = [name for name in names if os.path.exists(directory / name)]
    if len(found) > 1:
        warnings.append(f"found {' and '.join(found)} in {directory}; using {found[0]}")
    return [str(directory / name) for name in found[:1]]

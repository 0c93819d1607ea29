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
from pyswarm.cli.shared.input_files import is_visible
from pyswarm.common.system import strict_path

#: The default names of a Compose file and of its override file, each in Compose's order of preference.
FILE_NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_OVERRIDE_NAMES = (
    "compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml",
)  # fmt: skip
STDIN = "-"


class ProjectLocation(NamedTuple):
    """A project's Compose files, its directory and its variables.

    ``files`` are absolute paths, or ``-`` for standard input. ``missing`` are the variables that env files refer
    to and nothing defines.
    """

    files: list[str]
    directory: Path
    environment: dict[str, str]
    missing: set[str]
    warnings: list[str]


def locate(options: ProjectOptions, environment: Mapping[str, str], budget: SizeBudget) -> ProjectLocation:
    """Finds the project's Compose files and directory, and reads its env files. Raises CliError, for example if no
    Compose file is named and none is found, or if an env file is invalid.
    """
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
    """Reads the env files. Returns their variables merged with ``environment``, which takes precedence, and the
    names of the undefined variables that the files refer to.
    """
    files = EnvFiles(environment, budget)
    for path in paths:
        files.read(shown(path))
    return {**files.variables, **environment}, files.missing


def dotenv_in(directory: Path) -> list[str]:
    """Returns a list with the path of the directory's ``.env`` file, or an empty list. A directory of that name is
    ignored, because it is often a Python environment.
    """
    path = directory / ".env"
    return [str(path)] if is_visible(path) and not strict_path.is_dir(path) else []


def listed(text: str) -> list[str]:
    """Splits a variable's comma-separated value into its items, without empty items."""
    return [item.strip() for item in text.split(",") if item.strip()]


def shown(path: str) -> str:
    """Returns the path as messages show it: relative if it is below the working directory, and otherwise
    unchanged.
    """
    return path.removeprefix(_working_directory().rstrip("/") + "/")


def _absolute(file: str) -> str:
    return file if file == STDIN else _from_working_directory(file)


def _from_working_directory(path: str) -> str:
    return os.path.normpath(os.path.join(_working_directory(), path))


def _working_directory() -> str:
    """Returns the working directory, as the shell names it if ``$PWD`` leads to that directory. So in a directory
    that was entered through a symbolic link, the project gets the link's name. Raises CliError if the directory
    was removed.
    """
    logical = os.environ.get("PWD", "")
    with suppress(OSError):
        if os.path.isabs(logical) and os.path.samefile(logical, "."):
            return logical
    try:
        return os.getcwd()
    except FileNotFoundError as exc:
        raise CliError("the working directory has been removed; change to the project's directory") from exc


def _directory(options: ProjectOptions, files: list[str]) -> Path:
    """Returns the project's directory: the directory that the options name, or else that of the first file other
    than standard input, or else the working directory.
    """
    first = next((os.path.dirname(file) for file in files if file != STDIN), ".")
    return Path(_from_working_directory(options.directory or first))


def _default_files(start: Path, warnings: list[str]) -> list[str]:
    """Returns the Compose file in ``start`` or in the closest directory above, followed by its override file, if
    any. Raises CliError if there is no Compose file.
    """
    for directory in (start, *start.parents):
        if file := _first_existing(directory, FILE_NAMES, warnings):
            return [*file, *_first_existing(directory, _OVERRIDE_NAMES, warnings)]
    raise CliError(
        f"no configuration file provided: there is no compose.yaml in {start} or above; name one with -f"
    )


def _first_existing(directory: Path, names: Sequence[str], warnings: list[str]) -> list[str]:
    """Returns a list with the path of the first of the ``names`` that exists in the directory, or an empty list.
    Adds a warning if several exist.
    """
    found = [name for name in names if is_visible(directory / name)]
    if len(found) > 1:
        warnings.append(f"found {' and '.join(found)} in {directory}; using {found[0]}")
    return [str(directory / found[0])] if found else []

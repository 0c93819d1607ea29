"""The command ``pyswarm compose config``, which validates a project's Compose files and prints them merged and
resolved.

It needs no daemon, unless mounted files or directories are too large to be copied to the swarm. The daemon is then
asked whether the project was taken over from Docker Compose and mounts them from a host instead.
"""

import os
import sys
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

import click

from pyswarm.cli.commands.compose.project import current_project
from pyswarm.cli.composefile.cluster.mounts.secrets import TooLargeToSend
from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.project.printing import as_json_text, as_yaml_text
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.messages import inform
from pyswarm.cli.shared.output import emit_lines

if TYPE_CHECKING:
    from pyswarm.cli.api.client import Client


def _profiles(project: Project) -> Iterable[str]:
    services = (*project.model["services"].values(), *project.disabled.values())
    return {profile for service in services for profile in service.get("profiles", ())}


#: For each listing option, the function that gives the lines which are printed in place of the model.
_LISTS: dict[str, Callable[[Project], Iterable[str]]] = {
    "services": lambda project: project.model["services"],
    "networks": lambda project: project.model.get("networks", ()),
    "volumes": lambda project: project.model.get("volumes", ()),
    "images": lambda project: map(project.image_of, project.model["services"]),
    "profiles": _profiles,
    "environment": lambda project: (f"{name}={value}" for name, value in project.environment.items()),
}


@command(
    "config", "pyswarm compose config\npyswarm compose -f compose.yaml -f production.yaml config --format json"
)
@click.argument("names", metavar="[SERVICE...]", nargs=-1)
@click.option("--format", "form", type=click.Choice(["yaml", "json"]), default="yaml", help="Output format")
@click.option("-o", "--output", metavar="FILE", help="Save to a file")
@click.option("-q", "--quiet", is_flag=True, help="Only validate the project")
@click.option("--services", is_flag=True, help="Print the names of the services")
@click.option("--networks", is_flag=True, help="Print the names of the networks")
@click.option("--volumes", is_flag=True, help="Print the names of the volumes")
@click.option("--images", is_flag=True, help="Print the names of the images")
@click.option("--profiles", is_flag=True, help="Print the names of the profiles")
@click.option("--environment", is_flag=True, help="Print the variables for interpolation")
def config(names: tuple[str, ...], form: str, output: str | None, quiet: bool, **lists: bool) -> None:
    """Parse, resolve and print the project in canonical form."""
    chosen = [option for option in _LISTS if lists[option]]
    if len(chosen) > 1:
        raise UsageError(f"conflicting options: --{chosen[0]} and --{chosen[1]}")
    project = current_project(names)
    if chosen:
        emit_lines(sorted(_LISTS[chosen[0]](project)))
        return
    # What up would refuse is refused here, too.
    notices = _notices(project)
    if quiet:
        return
    inform(notices)
    text = as_json_text(project) if form == "json" else as_yaml_text(project)
    if output is None:
        sys.stdout.write(text)
    else:
        _save(output, text)


def _notices(project: Project) -> list[str]:
    """Translates the Compose project to a stack, and returns the notices about where the swarm treats it
    differently from Docker Compose. Raises CliError if the project cannot be translated, as ``up`` would.

    If mounted files or directories are too large to be copied to the swarm, the daemon is asked whether the
    project was taken over from Docker Compose and mounts them from a host instead.
    """
    try:
        return translate(project).notices
    except CliError as refusal:
        if not _is_about_size(refusal):
            raise
        try:
            moved = _moved_project(project)
        except CliError:
            raise refusal from None
    return translate(moved).notices


def _is_about_size(error: BaseException | None) -> bool:
    """Returns whether the error, or one of its causes, is a ``TooLargeToSend``: mounted files of the project are
    too large to be copied to the swarm.
    """
    while error is not None and not isinstance(error, TooLargeToSend):
        error = error.__cause__
    return error is not None


@pass_client
def _moved_project(client: "Client", project: Project) -> Project:
    from pyswarm.cli.deploy.move_in.record import moved_project

    return moved_project(client, project)


def _save(path: str, text: str) -> None:
    """Writes the text to a file. A new file is readable only by its owner, as variables often are passwords."""
    try:
        with open(path, "w", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
            file.write(text)
    except OSError as exc:
        raise CliError(f"cannot write {path}: {exc.strerror}") from exc

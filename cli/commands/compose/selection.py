"""The options that ``up`` and ``diff`` share: which services they act on, and how."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.commands.compose.project import current_project
from pyswarm.cli.parsing.base import ParsedType, together
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.common.text import is_number

if TYPE_CHECKING:
    from pyswarm.cli.composefile.cluster.translate import Translation
    from pyswarm.cli.composefile.project.model import Project
    from pyswarm.cli.deploy.planning.plan import Choices

_RESOLVE_IMAGE = {"always": "always", "missing": "changed", "never": "never", "policy": None}


def _parse_scale(text: str) -> tuple[str, int]:
    service, _, number = text.partition("=")
    if not service or not is_number(number):
        raise ValueError("it must be SERVICE=NUMBER")
    return service, int(number)


plan_options = together(
    click.argument("services", metavar="[SERVICE...]", nargs=-1),
    click.option(
        "--always-recreate-deps", is_flag=True, help="Also replace the tasks of the SERVICEs' dependencies"
    ),
    click.option("--force-recreate", is_flag=True, help="Replace tasks even if nothing has changed"),
    click.option("--no-build", is_flag=True, help="Do not build images"),
    click.option("--no-deps", is_flag=True, help="Leave out the services that the SERVICEs depend on"),
    click.option("--no-recreate", is_flag=True, help="Leave existing services as they are"),
    click.option(
        "--pull", type=click.Choice(list(_RESOLVE_IMAGE)), default="policy", help="When to look for a newer image"
    ),
    click.option("--remove-orphans", is_flag=True, help="Remove services that the files no longer define"),
    click.option(
        "--scale", type=ParsedType("SERVICE=NUMBER", _parse_scale), multiple=True, help="Set a number of replicas"
    ),
    click.option("--take-over", is_flag=True, help="Update a stack that 'compose up' did not make"),
    click.option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the nodes"),
)


class Selection(NamedTuple):
    """What ``compose up`` or ``diff`` acts on: the project with the selected services and their dependencies, its
    translation to a stack, and the options that affect what is deployed, such as ``--force-recreate``.
    """

    project: "Project"
    translation: "Translation"
    choices: "Choices"


def selected(client: Client, options: dict[str, Any]) -> Selection:
    """Loads the Compose project as the command-line ``options`` of ``up`` or ``diff`` say, and translates it to a
    stack. Returns the project, the translation and the deployment's options.
    """
    from pyswarm.cli.deploy.move_in.record import moved_project

    return selection_of(client, moved_project(client, checked_project(options)), options)


def checked_project(options: dict[str, Any]) -> "Project":
    """Checks the options, and returns the loaded project with the selected services and with ``--scale`` applied.
    This needs no swarm.
    """
    for flag in ("force_recreate", "always_recreate_deps"):
        if options[flag] and options["no_recreate"]:
            raise UsageError(f"--{flag.replace('_', '-')} and --no-recreate are incompatible")
    project = current_project(options["services"])
    if not project.model["services"]:
        raise CliError("no service selected" + (": enable a profile with --profile" if project.disabled else ""))
    _scale(project, options["scale"])
    return project


def selection_of(client: Client, project: "Project", options: dict[str, Any]) -> Selection:
    """Returns the project, its translation to a stack, and the deployment's settings that the command-line
    ``options`` give.

    For a project that was taken over from Docker Compose, the caller must already have pointed the mounts at the
    data that it kept, as ``moved_project`` does.
    """
    # Imported here, so that `--help` does not need PyYAML.
    from pyswarm.cli.composefile.cluster.translate import translate
    from pyswarm.cli.composefile.convert.names import service_name
    from pyswarm.cli.deploy.current.files import deployed_files
    from pyswarm.cli.deploy.current.networks import known_networks
    from pyswarm.cli.deploy.current.ownership import kept_restarts
    from pyswarm.cli.deploy.planning.plan import Choices
    from pyswarm.cli.deploy.reporting.news import for_these_hosts

    from_variable = project.environment.get("COMPOSE_REMOVE_ORPHANS", "").lower() in ("1", "true")
    remove_orphans = options["remove_orphans"] or from_variable
    networks = known_networks(client, project, kept=_kept(project, options), remove_orphans=remove_orphans)
    restarts = kept_restarts(listed(client, "services", project.name))
    translation = for_these_hosts(client, translate(project, networks, restarts, deployed_files(client, project)))
    everything = {spec["Name"] for spec in translation.stack.services}
    named = {service_name(project.name, service) for service in options["services"]} or everything
    forced = set(named if options["force_recreate"] else ())
    if options["always_recreate_deps"]:
        forced |= everything - named
    choices = Choices(
        forced=frozenset(forced),
        left_out=frozenset(everything - named if options["no_deps"] else ()),
        keep_existing=options["no_recreate"],
        remove_orphans=remove_orphans,
        take_over=options["take_over"],
        resolve_image=_RESOLVE_IMAGE[options["pull"]],
        may_pull_builds=options["no_build"],
        with_registry_auth=options["with_registry_auth"],
        is_partial=bool(options["services"])
        and (bool(project.disabled) or (options["no_deps"] and named != everything)),
    )
    return Selection(project, translation, choices)


def _kept(project: "Project", options: dict[str, Any]) -> set[str]:
    """Returns the selected services that the command-line ``options`` keep from being updated."""
    names = set(project.model["services"])
    if options["no_recreate"]:
        return names
    return names - set(options["services"] or names) if options["no_deps"] else set()


def _scale(project: "Project", numbers: Sequence[tuple[str, int]]) -> None:
    """Sets the numbers of replicas that ``--scale`` gives in the loaded project, in place. Raises CliError for an
    unknown service.
    """
    services = project.model["services"]
    for service, number in numbers:
        if service not in services:
            raise CliError(f"no such service: {service}")
        services[service]["scale"] = number

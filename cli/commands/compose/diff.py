"""The command ``pyswarm compose diff``, which shows what ``compose up`` would change."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.selection import plan_options, selected
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import typed_up
from pyswarm.cli.shared.errors import CliError, ReportedError
from pyswarm.cli.shared.output import emit_lines, warn
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.deploy.planning.plan import ProjectPlan


@command("diff", "pyswarm compose diff\npyswarm compose diff --pull always --remove-orphans")
@click.option("--exit-code", is_flag=True, help="Exit with 1 if something would change")
@plan_options
@pass_client
def diff(client: Client, exit_code: bool, **options: Any) -> None:
    """Show what 'up' would change. The content of secrets and configs is never shown."""
    from pyswarm.cli.deploy.builds.images import outdated
    from pyswarm.cli.deploy.planning.plan import Planner
    from pyswarm.cli.deploy.planning.protection import removed_protection
    from pyswarm.cli.deploy.reporting.news import News
    from pyswarm.cli.deploy.rollout import to_start, unchanged_line
    from pyswarm.cli.deploy.storage.data_guard.facts import DataChoice

    project, translation, choices = selected(client, options)
    News(set()).show_project(client, translation)
    choices = choices._replace(data=DataChoice(command=typed_up(), may_pull=False), command=typed_up())
    planner = Planner(client, project, translation, choices)
    plan = planner.plan()
    builds = [] if options["no_build"] else outdated(client, project)
    warnings = [*plan.warnings, *removed_protection(plan.before.services, plan.steps)]
    try:
        planner.guard_data(plan)
    except CliError as exc:
        warnings.append(str(exc))
    warn(None, [escaped(warning) for warning in warnings])
    lines = [f"~ image {build.image}: build, and update its services if it differs" for build in builds]
    lines += _lines(plan)
    lines += (f"~ service {name}: start" for name in to_start(plan, translation, choices))
    emit_lines(lines or [unchanged_line(project, translation, choices, plan, builds=not options["no_build"])])
    if lines and exit_code:
        raise ReportedError


def _lines(plan: "ProjectPlan") -> Iterator[str]:
    """Yields the lines that show what ``compose up`` would do: ``+`` for what is created, ``~`` for what changes,
    and ``-`` for what is removed.
    """
    from pyswarm.cli.deploy.planning.spec_diff import difference_line

    steps = plan.steps
    yield from (
        f"+ volume {directory.volume} on {host.name}, from {directory.portable}" for directory, host in plan.seeds
    )
    yield from (
        f"+ volume {ref}, with its present files" for recording in plan.recordings for ref in recording.new_refs
    )
    yield from (f"~ {change}" for change in plan.volumes)
    yield from (line for edits in plan.edits for line in edits.lines())
    yield from (f"+ network {spec['Name']}" for spec in steps.networks)
    yield from (f"~ {change}" for change in steps.isolations)
    yield from (f"+ {file.kind} {file.spec['Name']}" for file in steps.new_files)
    yield from (f"~ {file.kind} {file.spec['Name']}" for file in steps.present_files)
    yield from (
        f"- service {name}" for service in steps.gone if (name := service["Spec"]["Name"]) not in plan.services
    )
    for name, change in sorted(plan.services.items()):
        note = ": remove and create, as a mode cannot be changed" if change.action == "replace" else ""
        yield f"{'+' if change.action == 'create' else '~'} service {name}{note}"
        yield from map(difference_line, change.differences)
        yield from (f"    ~ {reason}" for reason in change.reasons)

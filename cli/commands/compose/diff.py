"""The command ``pyswarm compose diff``, which shows what ``compose up`` would change."""

from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.selection import plan_options, selected
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.typed_command import typed_up
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.common.text import escaped


@command("diff", "pyswarm compose diff\npyswarm compose diff --pull always --remove-orphans")
@click.option("--exit-code", is_flag=True, help="Exit with 1 if something would change")
@plan_options
@pass_client
def diff(client: Client, exit_code: bool, **options: Any) -> None:
    """Show what 'up' would change. The content of secrets and configs is never shown."""
    from pyswarm.cli.deploy.builds.images import outdated
    from pyswarm.cli.deploy.planning.diff import plan_lines, show_diff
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
    lines += plan_lines(plan, to_start(plan, translation, choices))
    unchanged = unchanged_line(project, translation, choices, plan, builds=not options["no_build"])
    show_diff(lines, unchanged, exit_code=exit_code)

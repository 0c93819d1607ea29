"""The command ``pyswarm stack diff``, which shows what ``stack deploy`` would change."""

from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.stack.options import plan_options
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import note, warn
from pyswarm.common.text import escaped


@command("diff", "pyswarm stack diff -c stack.yml app\npyswarm stack diff -c stack.yml --prune --exit-code app")
@click.option("--exit-code", is_flag=True, help="Exit with 1 if something would change")
@plan_options
@pass_client
def diff(client: Client, exit_code: bool, stack: str, **options: Any) -> None:
    """Show what 'deploy' would change. The content of secrets and configs is never shown."""
    from pyswarm.cli.deploy.history.record import deployments
    from pyswarm.cli.deploy.planning.diff import plan_lines, show_diff
    from pyswarm.cli.deploy.planning.stack_plan import StackPlanner
    from pyswarm.cli.deploy.planning.unapplied import nothing_to_do

    planner = StackPlanner(client, stack, **options)
    is_ours = any(deployment["Note"].get("IsFromFiles") for deployment in deployments(client, stack))
    ignored = {} if is_ours else planner.leave_out_ignored()
    plan = planner.plan()
    warn(None, [escaped(warning) for warning in plan.warnings])
    for name, settings in ignored.items():
        note(f"{name}: pyswarm's 'stack deploy' also applies what Docker's client ignores: {', '.join(settings)}")
    changes = {}
    for name, change in plan.services.items():
        if change.action != "update" or change.differences or change.has_new_image or change.has_new_content:
            changes[name] = change
        else:
            note(f"{name} is unchanged, but a deployment runs this job again")
    limits = ["see the warnings"] if plan.warnings else []
    unchanged = nothing_to_do(stack, plan.before, plan.before.services, limits, noun="stack")
    started = [name for name in planner.stopped_names(plan) if name not in changes]
    show_diff(list(plan_lines(plan._replace(services=changes), started)), unchanged, exit_code=exit_code)

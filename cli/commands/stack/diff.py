"""The command ``pyswarm stack diff``, which shows what ``stack deploy`` would change."""

from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.stack.options import plan_options
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import note, warn
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.deploy.planning.plan import ServiceChange


@command("diff", "pyswarm stack diff -c stack.yml app\npyswarm stack diff -c stack.yml --prune --exit-code app")
@click.option("--exit-code", is_flag=True, help="Exit with 1 if something would change")
@plan_options
@pass_client
def diff(client: Client, exit_code: bool, stack: str, **options: Any) -> None:
    """Show what 'deploy' would change. The content of secrets and configs is never shown."""
    from pyswarm.cli.deploy.planning.diff import plan_lines, show_diff
    from pyswarm.cli.deploy.planning.stack_plan import StackPlanner
    from pyswarm.cli.deploy.planning.unapplied import nothing_to_do

    plan = StackPlanner(client, stack, **options).plan()
    warn(None, [escaped(warning) for warning in plan.warnings])
    changes = {}
    for name, change in plan.services.items():
        if effect := _side_effect(change, plan.before.services.get(name)):
            note(f"{name} is unchanged, but a deployment {effect}")
        else:
            changes[name] = change
    limits = ["see the warnings"] if plan.warnings else []
    unchanged = nothing_to_do(stack, plan.before, plan.before.services, limits, noun="stack")
    show_diff(list(plan_lines(plan._replace(services=changes))), unchanged, exit_code=exit_code)


def _side_effect(change: "ServiceChange", service: "Service | None") -> str:
    """Returns what a deployment does to a service that matches its file, or "" if the service differs.

    Docker's client ignores ``depends_on``, so a service that has no start order at all has not drifted.
    """
    if service is None or change.action != "update" or change.has_new_image or change.has_new_content:
        return ""
    if not change.differences:
        return "runs this job again"
    has_order = bool(service["Spec"].get("Pyswarm", {}).get("DependsOn"))
    is_only_order = all(difference.path.startswith("DependsOn.") for difference in change.differences)
    return "gives it the start order of depends_on" if is_only_order and not has_order else ""

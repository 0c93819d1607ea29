"""The commands ``pyswarm swarm export``, ``swarm diff`` and ``swarm apply``."""

import sys
from contextlib import suppress

import click

from pyswarm.cli.api.backup_stores import holds_other_swarm
from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.swarmfile.apply import apply_changes
from pyswarm.cli.commands.swarmfile.bodies import file_body
from pyswarm.cli.commands.swarmfile.checks import SwarmChecks
from pyswarm.cli.commands.swarmfile.export import export_text
from pyswarm.cli.commands.swarmfile.load import SwarmFile, load
from pyswarm.cli.commands.swarmfile.plan import Change, SwarmPlanner
from pyswarm.cli.commands.swarmfile.state import SwarmState, read_state
from pyswarm.cli.deploy.planning.diff import show_diff
from pyswarm.cli.deploy.stack.leader_check import StackPart, by_field, in_batches
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.shared.errors import DaemonError, ReportedError, UsageError
from pyswarm.cli.shared.messages import conclude, warnings_last
from pyswarm.cli.shared.output import emit_lines, fail_with, note, warn, write_bytes

_PRUNE = click.option("--prune", is_flag=True, help="Remove what the file's sections do not have")
_UNCHANGED = "Nothing to do: the swarm matches the file."


@command("export", "pyswarm swarm export > swarm.yml")
@pass_client
def export(client: Client) -> None:
    """Print everything that belongs to no stack or project, as YAML.

    Secrets, credentials and the variables of services are written as references to files and variables.
    """
    write_bytes(sys.stdout, export_text(read_state(client).sections).encode())


@command("diff", "pyswarm swarm diff swarm.yml\npyswarm swarm diff --prune --exit-code swarm.yml")
@click.argument("path", metavar="FILE|-")
@click.option("--exit-code", is_flag=True, help="Exit with 1 if something would change")
@_PRUNE
@pass_client
def diff(client: Client, path: str, exit_code: bool, prune: bool) -> None:
    """Show what 'apply' would change. Secret values are never shown."""
    _, changes = _checked_plan(client, load(path), prune=prune)
    show_diff([line for change in changes for line in change.lines()], _UNCHANGED, exit_code=exit_code)


@command("apply", "pyswarm swarm apply swarm.yml\npyswarm swarm apply --prune --force swarm.yml")
@click.argument("path", metavar="FILE|-")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@_PRUNE
@pass_client
def apply(client: Client, path: str, force: bool, prune: bool) -> None:
    """Make the swarm match a file of 'swarm export'.

    The command checks the whole file, shows its plan and asks before it changes anything. A value that the swarm
    already has need not be given. Nodes, volumes and backups are never removed.
    """
    if path == "-" and not force:
        raise UsageError("a file from STDIN needs --force, because no question can be answered")
    state, changes = _checked_plan(client, load(path), prune=prune)
    emit_lines(line for change in changes for line in change.lines())
    if changes and not force and not is_confirmed(client):
        note("Nothing was changed.")
        raise ReportedError
    with warnings_last():
        apply_changes(client, state, changes)
        conclude("The swarm matches the file now." if changes else _UNCHANGED)


def _checked_plan(client: Client, file: SwarmFile, *, prune: bool) -> tuple[SwarmState, list[Change]]:
    """Returns the swarm, and the changes that make it match the file. Prints all problems, and then fails."""
    state = read_state(client)
    new_secrets, foreign_stores = _new_secrets(client, file, state), _foreign_stores(client, file, state)
    plan = SwarmPlanner(file, state, prune, new_secrets, foreign_stores).plan()
    changes = _without_stores_in_use(client, plan.changes)
    checks = SwarmChecks(client, file, state, changes)
    problems = [*plan.problems, *checks.problems()] or list(checks.refusals())
    fail_with([f"{problem.prefix}{problem}" for problem in problems])
    if plan.unmentioned:
        warn({"Warnings": [f"the file does not mention these, which stay: {', '.join(plan.unmentioned)}"]})
    warn({"Warnings": [f"{value.path} stays as it is, because {value.reason}" for value in plan.unset]})
    if plan.uncompared:
        note(f"Not compared, and left as they are: the credentials of {', '.join(plan.uncompared)}")
    return state, changes


def _new_secrets(client: Client, file: SwarmFile, state: SwarmState) -> set[str]:
    """Asks the leader which of the swarm's secrets have another content in the file, and returns their names."""
    parts = []
    for name, given in file.sections.get("secrets", {}).items():
        present = state.sections["secrets"].get(name)
        if present is not None and isinstance(given.get("content"), bytes):
            parts.append(StackPart("secret", name, file_body(name, {**present, "content": given["content"]})))
    answers = (client.post("/pyswarm/stacks/compare", by_field(batch)) for batch in in_batches(parts) if batch)
    return {name for answer in answers for name in answer["Secrets"]}


def _foreign_stores(client: Client, file: SwarmFile, state: SwarmState) -> set[str]:
    """Returns the names of the file's new backup stores whose buckets hold another swarm's backups."""
    found = set()
    for name, given in file.sections.get("backup_stores", {}).items():
        url, credentials = given.get("url"), given.get("credentials")
        if name not in state.sections["backup_stores"] and isinstance(url, str) and isinstance(credentials, str):
            # The checks report a bucket that cannot be read.
            with suppress(DaemonError):
                if holds_other_swarm(client, url, credentials=credentials):
                    found.add(name)
    return found


def _without_stores_in_use(client: Client, changes: list[Change]) -> list[Change]:
    """Returns the changes without the removal of a store that has backups, which the swarm would then forget."""
    removals = [change for change in changes if change.section == "backup_stores" and change.wanted is None]
    in_use = {backup["Store"] for backup in client.listed("pyswarm/backups")} if removals else set()
    kept = [change for change in removals if change.name in in_use]
    warn(None, [f"the {change.title} stays, because it has backups" for change in kept])
    return [change for change in changes if change not in kept]

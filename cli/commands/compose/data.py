"""The commands ``pyswarm compose backup`` and ``restore``, which back up and restore all data of a project
together. ``pyswarm stack`` has the same commands.
"""

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import project_name
from pyswarm.cli.deploy.history.lock import project_lock
from pyswarm.cli.deploy.project_data.requests import ask, newest_backup, operation
from pyswarm.cli.deploy.project_data.restore import plan_restore, require_complete, run, show, wait_until_restarted
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.parsing.spellings import duration_type
from pyswarm.cli.parsing.typed_command import project_noun, typed_group, typed_listing
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.output import emit, emit_lines
from pyswarm.cli.tasks.log_stream import MOMENT
from pyswarm.cli.tasks.progress.operation import wait_ended
from pyswarm.common.text import escaped, excerpt
from pyswarm.common.volumes.settings import parse_pause


def _pause_s(text: str) -> float:
    try:
        return parse_pause(text)
    except ValueError as exc:
        raise ValueError(f'invalid maximum pause "{excerpt(text)}": it must be {exc}') from exc


@command("backup", "pyswarm compose backup\npyswarm compose -p shop backup --to offsite")
@click.option("--to", "store", metavar="STORE", default="", help="Backup store [each volume's, or the default]")
@click.option("--max-pause", type=duration_type(_pause_s), default="5m", help="Fail rather than pause longer [5m]")
@pass_client
def backup(client: Client, store: str, max_pause: float) -> None:
    """Back up all volumes and paths of the project, and print the backups' IDs. These never expire.

    Containers that write to them are paused while the last changes are copied.
    """
    project = project_name()
    answer = ask(client, project, "backup", {"Store": store, "MaxPause": max_pause})
    errors = [f"{part['Reason']}; {newest_backup(part)}" for part in answer.get("LeftOut", ())]
    if not errors and not answer.get("Operations"):
        raise CliError(f"{project_noun()} {project} has no data to back up: {typed_listing()}")
    for operation_id in answer.get("Operations", ()):
        ended = wait_ended(client, operation(client, operation_id))
        if ended["State"] == "completed":
            emit_lines(ended["Result"].split())
        else:
            errors.append(ended["Error"] or f"the backup of {ended['Name']} was cancelled")
    if errors:
        raise CliError(escaped(f"not all data of {project_noun()} {project} was backed up: {'; '.join(errors)}"))


@command("restore", "pyswarm compose restore\npyswarm compose -p shop restore --at 2026-05-01T12:00")
@click.option("--at", type=MOMENT, help="Take the last backups before a time, or before so long ago (3h)")
@click.option("--from", "store", metavar="STORE", default="", help="Take the backups in this read-only store")
@click.option("--replaced", metavar="NAME", default="", help="Bring back the data that a restore has replaced")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@pass_client
def restore(client: Client, at: str | None, store: str, replaced: str, force: bool) -> None:
    """Put the newest backups of all volumes and paths of the project in place of its data.

    They are restored beside the data while the project runs. It is stopped for the swap, and the replaced data is
    kept.

    The first restore of a new deployment takes the backups of another swarm, if a read-only store has any.
    """
    if replaced and (at or store):
        raise UsageError(f"{'--at' if at else '--from'} and --replaced are incompatible")
    project = project_name()
    click.get_current_context().with_resource(project_lock(client, project, f"{typed_group()} restore"))
    plan = plan_restore(client, project, at=at or "", replaced=replaced, store=store)
    show(plan)
    for line in plan.mismatch_lines:
        emit(line)
    if not (force or plan.running_id or is_confirmed(client)):
        raise CliError("nothing was restored")
    run(client, plan, stay_stopped=False)
    try:
        wait_until_restarted(client, project)
    finally:
        # A missing volume may be the reason why a service does not start.
        require_complete(plan)

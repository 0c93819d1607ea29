"""The command ``pyswarm volume restore-unsent``, which goes back to the data that stayed on a volume's former host
after a failover, with the writes that never reached the new host.
"""

from collections.abc import Sequence
from datetime import UTC
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.api.rights import rights_of
from pyswarm.cli.commands.volume.copy_backups import back_up_copies
from pyswarm.cli.deploy.history.lock import project_lock
from pyswarm.cli.deploy.project_data.requests import ask_until_begun, operation
from pyswarm.cli.deploy.project_data.restore import (
    paused_host_warnings,
    show_replaced,
    show_stop,
    wait_until_restarted,
)
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.messages import conclude
from pyswarm.cli.shared.mismatches import mismatch_lines
from pyswarm.cli.shared.output import emit, note, table, truncated_id, warn
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.command_lines import command_line
from pyswarm.common.security.command_rights import Rights
from pyswarm.common.text import escaped
from pyswarm.common.volumes.names import is_path, on_host, split_ref

_ROUTE = "/pyswarm/unsent/restore"


@command(
    "restore-unsent",
    "pyswarm volume restore-unsent h3/shop@7c1e09ab\n"
    "pyswarm volume restore-unsent h3/shop_data-unsent h3/shop_wal-unsent\n"
    "pyswarm volume restore-unsent h2:/srv/wiki/db",
)
@click.argument("refs", metavar="NODE/PROJECT@ID|NODE/VOLUME|NODE:/PATH...", nargs=-1, required=True)
@click.option("--dry-run", is_flag=True, help="Only list the data, and show how to delete it")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@pass_client
def restore_unsent(client: Client, refs: tuple[str, ...], dry_run: bool, force: bool) -> None:
    """Go back to the data that a failover has left on a node.

    'pyswarm status' prints NODE/PROJECT@ID, which stands for all of a project's data from one failover. You can
    also name volumes and paths from one failover, and then have to name all of those that one task writes.
    They are backed up, and then restored together where their tasks run now. The present data is kept.
    """
    plan = client.post(_ROUTE, {"Copies": refs}, plan="1")
    if dry_run:
        _show_plan(plan["Parts"])
        note("Nothing was restored. If you do not need the unsent data:")
        _show_removal(plan["Parts"], rights_of(client))
        return
    project = plan.get("Project", "")
    if project:
        click.get_current_context().with_resource(project_lock(client, project, "volume restore-unsent"))
    _show_plan(plan["Parts"])
    show_stop(project, plan.get("MountPoints", []))
    if project:
        warn(None, paused_host_warnings(client, project))
    for line in mismatch_lines(plan):
        emit(line)
    if not force and not is_confirmed(client):
        raise CliError("nothing was restored")
    copies = [part["Unsent"] for part in plan["Parts"]]
    backup_ids = list(back_up_copies(client, copies).values())
    (operation_id,) = ask_until_begun(client, _ROUTE, {"Copies": copies, "Backups": backup_ids})["Operations"]
    time = follow(client, read_with_retries(lambda: operation(client, operation_id), note))["Result"]
    if project:
        show_replaced(project, time)
    else:
        note(f"The replaced data is kept beside each volume, under a name that ends with {time}.")
    note("The unsent data stays on its host and in a backup. Once you no longer need it:")
    _show_removal(plan["Parts"], rights_of(client))
    note(f"  {command_line('pyswarm backup rm', *map(truncated_id, backup_ids))}")
    if project:
        wait_until_restarted(client, project)
        conclude(f"Project {project} has its data from {split_ref(copies[0])[0]} again.")


def _show_plan(parts: Sequence[Any]) -> None:
    rows = [["VOLUME", "GETS", "HOST LAST SEEN", "FAILED OVER"]]
    for part in parts:
        dates = [_date(part[key]) if part.get(key) else "unknown" for key in ("SeenAt", "At")]
        host, name = split_ref(part["Volume"])
        rows.append([escaped(on_host(host, part.get("DisplayName", name))), escaped(part["Unsent"]), *dates])
    emit(table(rows))
    times = [part["At"] for part in parts if part.get("At")]
    period = f", from {_date(min(times, key=parse_time))} until now" if times else ""
    emit(f"This undoes all writes since the failover{period}.")
    for caution in dict.fromkeys(part["Note"] for part in parts if part.get("Note")):
        emit(escaped(caution))


def _date(text: str) -> str:
    return f"{parse_time(text).astimezone(UTC):%Y-%m-%d %H:%M} UTC"


def _show_removal(parts: Sequence[Any], rights: Rights) -> None:
    """Prints how to delete the data that a failover has left on the former host."""
    volumes = []
    for part in parts:
        node, name = split_ref(part["Unsent"])
        if is_path(name):
            exception = f", except for {', '.join(part['Spared'])}" if part.get("Spared") else ""
            note(escaped(f"  Delete the files in {name} on {node}{exception}"))
        else:
            volumes.append(part["Unsent"])
    if volumes:
        note(escaped(f"  {rights.offered(command_line('pyswarm volume rm', *volumes))}"))

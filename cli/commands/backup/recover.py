"""The command ``pyswarm backup recover``, which removes lost nodes and restores their volumes from backups."""

from datetime import UTC, datetime
from typing import Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.mismatches import mismatch_lines
from pyswarm.cli.shared.output import emit, fail_with, table, warn
from pyswarm.cli.shared.units import ago
from pyswarm.cli.shared.unread_stores import repeat_last, unread_store_warnings
from pyswarm.cli.tasks.progress.operation import follow


@command("recover", "pyswarm backup recover\npyswarm backup recover h2 --node h5")
@click.argument("lost", metavar="[LOST-NODE...]", nargs=-1)
@click.option("--node", metavar="NODE", default="", help="Restore the volumes on this node")
@click.option("--consistent", is_flag=True, help="Use copies of one moment, even if a standby is newer")
@click.option("--force", "-f", is_flag=True, help="Do not prompt for confirmation")
@click.option("--detach", "-d", is_flag=True, help="Exit once the restores have begun")
@pass_client
def recover(client: Client, lost: tuple[str, ...], node: str, consistent: bool, force: bool, detach: bool) -> None:
    """Remove lost nodes, and restore their volumes from the newest backups.

    Without LOST-NODE, all nodes that are down count as lost. Their services start on the restored volumes.
    What was written after a volume's backup is lost. Volumes that one task writes are restored from their newest
    common backup set.
    """
    query = [("node", node), *(("lost", ref) for ref in lost)]
    if consistent:
        query.append(("consistent", "1"))
    plan = client.request("GET", "/pyswarm/swarm/recovery", query)
    if not plan["Nodes"]:
        emit("No node is lost.")
        return
    _show(plan)
    warn(None, unread_store_warnings(plan))
    if not force and not is_confirmed(client):
        raise CliError("nothing was recovered")
    # Only the nodes that were shown are recovered, even if others have gone down in the meantime.
    confirmed = {"Lost": [found["ID"] for found in plan["Nodes"]], "Node": node, "Consistent": consistent}
    begun = client.post("/pyswarm/swarm/recover", confirmed)
    repeat_last(unread_store_warnings(begun))
    errors = []
    for volume in begun["Volumes"]:
        try:
            if volume["Problem"]:
                raise CliError(volume["Problem"])
            if follow(client, client.get(f"/pyswarm/operations/{volume['OperationID']}"), detach=detach):
                emit(f"Restored {volume['Name']} on {volume['Hostname']}")
        except CliError as exc:
            errors.append(f"{volume['Name']} was not restored: {exc}")
    fail_with(errors)


def _show(plan: dict[str, Any]) -> None:
    """Prints the plan of ``backup recover``: the lost nodes that will be removed, and for each volume the age of
    the backup to restore and the new host.
    """
    if removed := [f"{node['Hostname']} ({node['ID'][:12]})" for node in plan["Nodes"] if not node["Removed"]]:
        emit(f"These nodes are down, and will be removed from the swarm: {', '.join(removed)}")
    if not plan["Volumes"]:
        return
    now = datetime.now(UTC)
    rows = []
    for volume in plan["Volumes"]:
        if volume["Problem"]:
            rows.append((volume["Name"], "", f"none: {volume['Problem']}"))
        else:
            rows.append((volume["Name"], ago(volume["BackupAt"], now), volume["Hostname"]))
    emit(table([("VOLUME", "BACKUP", "NEW HOST"), *rows]))
    emit("What was written after these backups is lost.")
    if mixed := [volume["Name"] for volume in plan["Volumes"] if volume.get("IsMixed")]:
        emit(f"The copies of {', '.join(mixed)} are of different moments, from which a database may not start.")
    if times := [volume["ConsistentAt"] for volume in plan["Volumes"] if volume.get("ConsistentAt")]:
        emit(f"With --consistent, they continue from one moment instead: {ago(min(times), now)}.")
    for line in mismatch_lines(plan):
        emit(line)

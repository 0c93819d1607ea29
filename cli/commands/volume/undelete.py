"""``pyswarm volume undelete`` and ``volume ls --deleted``, for the deleted volumes in the trash of all nodes."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.commands.volume.copy_backups import back_up_copies
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.output import Row, emit, list_rows, note, truncated_id, warn
from pyswarm.cli.shared.units import ago, human_bytes, human_duration, parse_time
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.volumes.names import on_host
from pyswarm.common.volumes.trash_refs import trash_ref

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import TrashEntry

_ROUTE = "/pyswarm/trash/undelete"
_COLUMNS = {
    "Name": "VOLUME NAME", "Node": "NODE", "ID": "ID", "Deleted": "DELETED", "Expires": "EXPIRES IN",
    "Size": "SIZE", "Labels": "LABELS",
}  # fmt: skip
_DEFAULT = ("Name", "Node", "ID", "Deleted", "Expires", "Size")


def list_deleted(client: Client, query: dict[str, str], form: str | None, *, quiet: bool) -> None:
    """Prints the volumes in the trash, the most recently deleted first."""
    answer = client.get("/pyswarm/trash", **query)
    warn(answer)
    entries: list[TrashEntry] = answer["Entries"]
    if quiet:
        for entry in entries:
            emit(on_host(entry["Hostname"], trash_ref(entry["Name"], entry["ID"])))
        return
    now = datetime.now(UTC)
    rows: list[Row] = [
        {
            "Name": entry["Name"],
            "Node": entry["Hostname"],
            "ID": entry["ID"],
            "Deleted": ago(entry["DeletedAt"], now),
            "Expires": human_duration((parse_time(entry["ExpiresAt"]) - now).total_seconds()),
            "Size": human_bytes(entry["DiskBytes"]) if entry["DiskBytes"] else "",
            "Labels": ",".join(f"{key}={text}" for key, text in sorted(entry["Labels"].items())),
        }
        for entry in entries
    ]
    list_rows(rows, _COLUMNS, form, _DEFAULT)


@command(
    "undelete",
    "pyswarm volume undelete shop_data\npyswarm volume undelete shop@5d41c0-3\n"
    "pyswarm volume undelete --replace h2/shop_data shop_wal@3mfq0c8kx1ab",
)
@click.argument("refs", metavar="[NODE/]VOLUME[@ID]...", nargs=-1, required=True)
@click.option("--replace", is_flag=True, help="Swap the data of the volume in its place, and keep what that had")
@pass_client
def undelete(client: Client, refs: tuple[str, ...], replace: bool) -> None:
    """Bring deleted volumes back from the trash, with their settings and backups.

    If the trash has several volumes of one name, add the ID from 'pyswarm volume ls --deleted'. The name
    PROJECT@ID, which 'compose down -v' prints, stands for all volumes that it has deleted.

    With --replace, the services that use the volumes are stopped for the swap, and all volumes are swapped
    together. After an interruption, repeat the command.
    """
    answer = client.post(_ROUTE, {"Volumes": refs, "Replace": replace})
    warn(answer)
    if any(volume.get("Copy") for volume in answer["Volumes"]):
        _swap(client, refs, answer)
    for volume in answer["Volumes"]:
        emit(volume["Volume"])


def _swap(client: Client, refs: Sequence[str], answer: Any) -> None:
    """Swaps in the copies as which the volumes have come back, and waits until the services run again."""
    # Imported here, so that `volume ls` does not need the code of deployments.
    from pyswarm.cli.deploy.history.lock import project_lock
    from pyswarm.cli.deploy.project_data.requests import ask_until_begun, operation
    from pyswarm.cli.deploy.project_data.restore import wait_until_restarted

    project = answer.get("Project", "")
    if project:
        click.get_current_context().with_resource(project_lock(client, project, "volume undelete"))
    swapped = [volume for volume in answer["Volumes"] if volume.get("Copy")]
    backups = back_up_copies(client, (volume["Copy"] for volume in swapped if volume.get("NeedsBackup")))
    begun = ask_until_begun(client, _ROUTE, {"Volumes": refs, "Replace": True, "Swap": True, "Backups": backups})
    if not begun.get("OperationID"):
        return  # Another command has swapped the data meanwhile.
    time = follow(client, read_with_retries(lambda: operation(client, begun["OperationID"]), note))["Result"]
    for volume in swapped:
        if volume["Copy"] in backups:
            note(f"Any former data of {volume['Volume']} is kept beside it, under a name that ends with {time}.")
        else:
            way_back = quoted_command("pyswarm volume restore --replace", volume["Copy"], volume["Volume"])
            note(f"The former data of {volume['Volume']} is kept as {volume['Copy']}: {way_back} brings it back")
    if backups:
        note("The undeleted data also stays on its host and in a backup. Once you no longer need it there:")
        note(f"  {command_line('pyswarm volume rm', *backups)}")
        note(f"  {command_line('pyswarm backup rm', *map(truncated_id, backups.values()))}")
    if project:
        wait_until_restarted(client, project)

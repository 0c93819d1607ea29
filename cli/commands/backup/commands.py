"""The commands ``backup ls``, ``verify``, ``download`` and ``rm``, and ``volume backup`` and ``volume
restore``.
"""

import re
import sys
from contextlib import nullcontext, redirect_stdout, suppress
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.rights import rights_of
from pyswarm.cli.commands.backup.single_file import unwrapping
from pyswarm.cli.deploy.storage import transfer
from pyswarm.cli.parsing.base import command, is_confirmed, may_be_stale, pass_client
from pyswarm.cli.parsing.spellings import DURATION_TEXT
from pyswarm.cli.shared.errors import CliError, DaemonError, UsageError
from pyswarm.cli.shared.input_files import is_visible
from pyswarm.cli.shared.output import Row, each, emit, emit_lines, list_rows, warn
from pyswarm.cli.shared.units import ago, parse_time
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.command_lines import command_line
from pyswarm.common.security.command_rights import Rights
from pyswarm.common.system import strict_path
from pyswarm.common.text import escaped
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.archive import HEADER_BYTES, read_header
from pyswarm.common.volumes.names import is_path, on_host, split_ref
from pyswarm.common.volumes.settings import BTRFS

_COLUMNS = {
    "ID": "ID", "Volume": "VOLUME", "Created": "CREATED", "CreatedAt": "CREATED AT", "Size": "SIZE",
    "Added": "ADDED", "Store": "STORE", "Trigger": "TRIGGER", "Verified": "VERIFIED", "Repository": "REPOSITORY",
    "Snapshot": "SNAPSHOT", "State": "STATE", "Stores": "STORE",
}  # fmt: skip
_DEFAULT = ("ID", "Volume", "Created", "Size", "Added", "Stores", "Trigger")
_ID = re.compile(r"[0-9a-z]{1,25}")
_DETACH = click.option("-d", "--detach", is_flag=True, help="Print the operation's ID and do not wait")
_READER = click.option("--node", default="", help="Node that reads the backup [the volume's, or this manager]")


@command("backup", "pyswarm volume backup data\npyswarm volume backup --max-pause 30s --to offsite h2/data")
@click.argument("ref", metavar="[NODE/]VOLUME")
@click.option("--to", "store", metavar="STORE", default="", help="Backup store [the volume's, or the default]")
@click.option("--max-pause", type=DURATION_TEXT, default="5m", help="Fail rather than pause for longer [5m]")
@_DETACH
@pass_client
def create(client: Client, ref: str, store: str, max_pause: str, detach: bool) -> None:
    """Back up a volume, and print the backup's ID.

    A btrfs volume is read from a snapshot. For any other volume, the containers that write to it are paused while
    the last changes are copied.
    """
    node, name = split_ref(ref)
    path = _volume_path(name)
    found = client.get("/pyswarm/volumes", node=node, name=name)["Volumes"]
    if len(found) == 1 and found[0]["Pyswarm"].get("Usage", {}).get("FileSystem") != BTRFS and max_pause != "0":
        notice = f"Volume {name} has no snapshots: containers that write to it are paused for up to {max_pause}."
        print(escaped(notice), file=sys.stderr)
    query = {"node": node, "store": store, "max-pause": max_pause}
    _finish(client, client.request("POST", f"{path}/backup", query), detach=detach)


@command(
    "restore",
    "pyswarm volume restore --replace 3mfq0c8kx1ab data\n"
    "pyswarm volume restore 3mfq0c8kx1ab data2\npyswarm volume restore --node h2 db.tar data2",
)
@click.argument("source", metavar="BACKUP|FILE|-")
@click.argument("name", metavar="[NODE/]VOLUME")
@click.option("--replace", is_flag=True, help="Swap the data of an existing volume, and keep what it had")
@click.option("--node", default="", help="Node of the new volume [the original's, or the one with the fewest]")
@click.option("--size", metavar="BYTES", help="Size of the new volume [the original's]")
@click.option("--fs", metavar="NAME", help='File system of the new volume ("btrfs", "xfs") [the original\'s]')
@click.option("-f", "--force", is_flag=True, help="Do not prompt before one volume of a set is replaced")
@_DETACH
@pass_client
def restore(client: Client, source: str, name: str, node: str, replace: bool, detach: bool, **flags: Any) -> None:
    """Restore a backup or a tar archive into a new volume, or replace a volume's data.

    Services that mount a new volume are placed on its node.

    With --replace, the volume's tasks are stopped for the swap. The replaced data becomes a volume, whose name is
    printed. Give that name in place of BACKUP to swap again.
    """
    prefix, name = split_ref(name)
    if prefix and node not in ("", prefix):
        raise UsageError(f"two nodes are named: {prefix} and {node}")
    path = f"{_volume_path(name)}/restore"
    force = flags.pop("force")
    if replace:
        _confirm_if_in_set(client, node or prefix, name, force=force)
    query = {"node": node or prefix, "replace": "1" if replace else ""}
    settings = {flag: text for flag, text in flags.items() if text is not None}
    is_id = _ID.fullmatch(source) and not (is_visible(source) and strict_path.is_file(source))
    if is_id or (replace and source not in ("", "-") and not is_visible(source)):
        operation = client.post(path, settings, backup=source, **query)
        warn(operation)
        if replace and is_id:
            _warn_if_foreign(client, source, name)
        finished = follow(client, operation, detach=detach)
    elif detach:
        raise UsageError("--detach needs a backup: an archive is sent by this command")
    else:
        finished = _restore_archive(client, source, path, settings, query, replace=replace)
    if finished is None or not (result := finished["Result"]):
        return
    if finished["Kind"] == "replacement":
        _print_kept_data(result, finished["Name"], rights_of(client), is_host_path=is_path(name))
    emit(result)


def _restore_archive(
    client: Client, source: str, path: str, settings: dict[str, Any], query: dict[str, str], *, replace: bool
) -> Any:
    """Restores a volume from the tar archive ``source``: starts the restore at the API's ``path``, uploads the
    archive, and waits for the end. Returns the API's object for the finished restore.

    A new volume gets the size and file system in the archive's header, unless ``settings`` has others.
    """
    with transfer.archive_reader(source) as read:
        if not (start := read(HEADER_BYTES)):
            raise CliError(f"{source} is empty")
        archived = read_header(start)
        if archived is not None and archived.size_bytes and not replace:
            settings = {"size": str(archived.size_bytes), "fs": archived.filesystem, **settings}
        return transfer.upload(client, client.post(path, settings, **query), start, read)


def _print_kept_data(kept: str, volume: str, rights: Rights, *, is_host_path: bool) -> None:
    """Tells the user that the data of ``volume`` which a restore has replaced is kept under the name ``kept``, and
    how to bring it back or remove it.
    """
    way_back = command_line("pyswarm volume restore --replace", kept, volume)
    removal = "delete it on that host" if is_host_path else rights.offered(command_line("pyswarm volume rm", kept))
    notice = (
        f"The replaced data is kept as volume {kept}.",
        f"  Bring it back: {way_back}",
        f"  Remove it:     {removal}",
    )
    print(*map(escaped, notice), sep="\n", file=sys.stderr)


def _confirm_if_in_set(client: Client, node: str, name: str, *, force: bool) -> None:
    """Warns if the volume ``name``, whose data a restore is to replace, belongs to a backup set: volumes that are
    backed up at the same moment. The restore leaves the set's other volumes unchanged.

    On a terminal and without ``force``, then asks for confirmation and raises CliError unless the user agrees.
    """
    found = [volume["Pyswarm"] for volume in client.get("/pyswarm/volumes", name=name)["Volumes"]]
    # For a volume whose node is gone, the user names the node that is to get it.
    found = [volume for volume in found if node in (volume["Hostname"], volume["NodeID"])] or found
    others = sorted({ref for volume in found for ref in volume.get("SetMembers", ())})
    if not others:
        return
    warning = (
        f"{name} forms a set with {', '.join(others)}, which this command leaves unchanged. A database may not "
        "start from volumes of different moments; 'pyswarm compose restore' and 'pyswarm stack restore' restore "
        "all data together"
    )
    warn(None, [escaped(warning)])
    if not force and _has_terminal() and not is_confirmed(client):
        raise CliError("nothing was restored")


def _has_terminal() -> bool:
    return sys.stdin.isatty()


def _warn_if_foreign(client: Client, backup_id: str, name: str) -> None:
    """Warns if the backup was made of a volume with another name than ``name``. That may be intended, as for
    staging, but the user may also have copied the wrong line of a list.
    """
    found = [backup for backup in client.get("/pyswarm/backups") if backup["ID"].startswith(backup_id)]
    if len(found) == 1 and found[0]["Volume"] != name:
        warn(None, [escaped(f"backup {backup_id} is of volume {_volume_of(found[0])}, not of {name}")])


@command("ls", "pyswarm backup ls\npyswarm backup ls -q data")
@click.argument("ref", metavar="[[NODE/]VOLUME]", default="")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only display IDs")
@pass_client
@may_be_stale
def ls(client: Client, ref: str, form: str | None, quiet: bool) -> None:
    """List the backups of all volumes or of one, the latest first."""
    backups = client.get("/pyswarm/backups")
    found = [backup for backup in backups if ref in ("", backup["Volume"], _volume_of(backup))]
    if not found and (uids := _volume_uids(client, ref)):
        found = [backup for backup in backups if backup.get("VolumeUID") in uids]
    found.sort(key=lambda backup: parse_time(backup["CreatedAt"]), reverse=True)
    if quiet:
        emit_lines([backup["ID"] for backup in found])
        return
    now = datetime.now(UTC)
    rows = [_row(backup, now) for backup in found]
    is_all_good = all(row["State"] == "good" for row in rows)
    list_rows(rows, _COLUMNS, form, _DEFAULT if is_all_good else (*_DEFAULT, "State"))


def _volume_uids(client: Client, ref: str) -> set[str]:
    """Returns the UID of the volume that ``NODE/VOLUME`` names, if the swarm lists that volume. The node may be
    given by its ID, which tells hosts with one hostname apart, and which backups do not have.
    """
    node, name = split_ref(ref)
    if node:
        with suppress(DaemonError):
            volumes = client.get("/pyswarm/volumes", node=node, name=name)["Volumes"]
            return {str(uid) for volume in volumes if (uid := volume["Pyswarm"].get("UID"))}
    return set()


def _row(backup: Any, now: datetime) -> Row:
    return {
        **{key: backup[key] for key in ("ID", "CreatedAt", "Store", "Repository", "Snapshot")},
        "Stores": ", ".join([backup["Store"], *backup.get("Hosts", ())[1:]]),
        "Volume": _volume_of(backup),
        "Created": ago(backup["CreatedAt"], now),
        "Size": human_bytes(backup["SizeBytes"]),
        "Added": human_bytes(backup["AddedBytes"]),
        "Trigger": _trigger(backup),
        "State": backup.get("State", "good"),
        "Verified": ago(backup["VerifiedAt"], now) if backup["VerifiedAt"] else "",
    }


def _trigger(backup: Any) -> str:
    """Returns what has caused a backup: ``schedule``, ``deployment`` or ``manual``."""
    if backup["Scheduled"]:
        return "schedule"
    return "deployment" if backup.get("ForDeployment") else "manual"


@command("verify", "pyswarm backup verify 3mfq0c8kx1ab")
@click.argument("ref", metavar="BACKUP")
@_READER
@_DETACH
@pass_client
def verify(client: Client, ref: str, node: str, detach: bool) -> None:
    """Read all data of a backup on each of its hosts, and compare its checksums."""
    _finish(client, client.post(f"{_backup_path(ref)}/verify", node=node), detach=detach)


@command(
    "download",
    "pyswarm backup download 3mfq0c8kx1ab -o db.tar\n"
    "pyswarm backup download 3mfq0c8kx1ab --path uploads/logo.png -o logo.png",
)
@click.argument("ref", metavar="BACKUP")
@click.option("-o", "--output", metavar="FILE", default="-", help="Write to a file instead of STDOUT")
@click.option("--path", default="", help="Get only this file or directory, named from the top of the volume")
@_READER
@pass_client
def download(client: Client, ref: str, output: str, path: str, node: str) -> None:
    """Save a backup as a tar archive, which is not encrypted.

    If --path names a regular file, its content is saved instead, unless the output's name ends with ".tar".
    """
    path = "/".join(part for part in path.split("/") if part not in ("", "."))
    if path.encode(errors="ignore").decode() != path:
        raise UsageError("--path must be UTF-8: name the directory that has the file")
    # The progress must not get into an archive on standard output.
    with transfer.archive_writer(output) as save, redirect_stdout(sys.stderr):
        operation = client.request("POST", f"{_backup_path(ref)}/download", {"node": node, "path": path})
        with unwrapping(save, keeps_archive=output.endswith(".tar")) if path else nullcontext(save) as write:
            transfer.download(client, operation, write)


@command("rm", "pyswarm backup rm 3mfq0c8kx1ab")
@click.argument("refs", metavar="BACKUP [BACKUP...]", nargs=-1, required=True)
@pass_client
def rm(client: Client, refs: tuple[str, ...]) -> None:
    """Remove one or more backups. Their data is deleted in the background."""
    each(refs, lambda ref: warn(client.delete(_backup_path(ref), warnings="1")))


def _finish(client: Client, operation: Any, *, detach: bool) -> None:
    """Waits for an operation and prints its result, such as the backup's ID. With ``detach``, prints only the
    operation's ID. Raises CliError if the operation fails or is cancelled.
    """
    if (finished := follow(client, operation, detach=detach)) is not None:
        emit(finished["Result"])


def _volume_of(backup: Any) -> str:
    return on_host(backup["Hostname"], backup["Volume"])


def _volume_path(name: str) -> str:
    if not name:
        raise UsageError("the volume's name is missing")
    return f"/pyswarm/volumes/{quote(name, safe='')}"


def _backup_path(ref: str) -> str:
    if not ref:
        raise UsageError("the backup's ID is missing")
    return f"/pyswarm/backups/{quote(ref, safe='')}"

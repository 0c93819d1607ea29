"""The commands ``pyswarm backup store``, which manages the S3 buckets that hold backups, and ``pyswarm backup
key``, which prints the key that decrypts the backups.
"""

import sys
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import click

from pyswarm.cli.api.backup_stores import add_read_only, holds_other_swarm
from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import LazyCommand, LazyGroup, command, pass_client
from pyswarm.cli.shared.errors import CliError, Unsupported, UsageError
from pyswarm.cli.shared.key_files import read_recovery_key
from pyswarm.cli.shared.output import each, emit, emit_lines, list_rows, note, warn
from pyswarm.cli.shared.pacing import rounds
from pyswarm.cli.shared.units import ago
from pyswarm.cli.specs.large_backups import apply_large_backups
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.text import escaped
from pyswarm.common.values.sizes import human_size

_COLUMNS = {"Name": "NAME", "URL": "URL", "Default": "DEFAULT", "SwarmSaved": "SWARM SAVED", "Status": "STATUS"}
_POLL_S = 1.0

store = LazyGroup(
    "store",
    entries={
        "add": LazyCommand("commands.backup.store", "add", "Add an S3 store"),
        "ls": LazyCommand("commands.backup.store", "ls", "List S3 stores", "list"),
        "rm": LazyCommand("commands.backup.store", "rm", "Remove one or more stores", "remove"),
    },
    help="Manage the S3 stores of backups",
    epilog="\b\nExample:\n  pyswarm backup store ls",
    context_settings={"help_option_names": ["--help"]},
    no_args_is_help=True,
)


@command(
    "add",
    "echo ACCESS_KEY:SECRET_KEY | pyswarm secret create s3key -\n"
    "pyswarm backup store add offsite s3://s3.example.org/backups --secret s3key\n"
    "pyswarm backup store add old s3://s3.example.org/old --secret s3key --read-only --recovery-key-file old.key",
)
@click.argument("name")
@click.argument("url", metavar="s3://HOST/BUCKET[/PREFIX]")
@click.option("--secret", required=True, metavar="SECRET", help="Secret that has the S3 key")
@click.option("--read-only", is_flag=True, help="Read another swarm's backups, and never write to the store")
@click.option("--recovery-key-file", metavar="FILE", help="With --read-only: file with that swarm's recovery key")
@pass_client
def add(client: Client, name: str, url: str, secret: str, read_only: bool, recovery_key_file: str | None) -> None:
    """Add an S3 store, and print the recovery key.

    The first store is the default for all backups. Each store also gets the swarm's own backup, and the images
    that no registry has. The secret has the line ACCESS_KEY:SECRET_KEY, or AWS_ACCESS_KEY_ID=... and
    AWS_SECRET_ACCESS_KEY=... Managers keep a copy of it; add the store again to change its key. For a server
    without TLS, use s3+http://.

    Volumes above 20 GB go to the store only if you agree. The command names them, and asks on a terminal.

    With --read-only, this swarm can restore the backups of another swarm, and the S3 key only has to list and get.
    That swarm's recovery key opens all of its secrets. The managers keep the key, and no command shows it again.
    """
    if read_only:
        _add_read_only(client, name, url, secret, read_recovery_key(recovery_key_file))
        return
    if recovery_key_file is not None:
        raise UsageError("--recovery-key-file needs --read-only")
    _confirm_sharing(client, name, url, secret)
    key = client.post("/pyswarm/backup-stores/add", {"Name": name, "URL": url, "Secret": secret})["RecoveryKey"]
    emit(f"Added the backup store {name}.\n")
    print_key(key)
    added = [found for found in client.listed("pyswarm/backup-stores") if found["Name"] == name]
    _print_warnings(added)
    _settle_large_data(client, [volume for found in added for volume in found.get("LargeLeftOut", ())])


def _add_read_only(client: Client, name: str, url: str, secret: str, recovery_key: str) -> None:
    """Adds a read-only store, and waits until the managers have listed its backups."""
    add_read_only(client, name, url, secret=secret, recovery_key=recovery_key)
    emit(f"Added the read-only backup store {name}.")
    emit("Its recovery key opens all secrets of the other swarm. The managers keep the key, and never show it.")
    for number, _ in enumerate(rounds(_POLL_S)):
        stores = [found for found in client.listed("pyswarm/backup-stores") if found["Name"] == name]
        if errors := [found["Error"] for found in stores if found["Error"]]:
            raise CliError(escaped(f"its backups cannot be listed yet, and the managers keep trying: {errors[0]}"))
        if all(found["UpToDate"] for found in stores):
            break
        if number == 0:
            note("Waiting for the list of its backups")
    count = sum(backup["Store"] == name for backup in client.get("/pyswarm/backups"))
    emit(f"It has {count} backup{'' if count == 1 else 's'} of volumes: 'pyswarm backup ls' lists them.")


def _confirm_sharing(client: Client, name: str, url: str, secret: str) -> None:
    """Warns if the bucket holds another swarm's backups. On a terminal, then raises CliError unless the user wants
    both swarms to write to the bucket.
    """
    try:
        if not holds_other_swarm(client, url, secret=secret):
            return
    except Unsupported:
        return
    options = (option("--secret", secret), option("--read-only"), option("--recovery-key-file", "FILE"))
    reading = quoted_command("pyswarm backup store add", name, url, *options)
    warning = f"{url} holds the backups of another swarm, which only a read-only store shows: {reading}"
    warn(None, [escaped(warning)])
    if _is_terminal() and not click.confirm("Write this swarm's backups to that bucket too?"):
        raise CliError("no store was added")


def _settle_large_data(client: Client, left_out: list[dict[str, Any]]) -> None:
    """Names the large volumes whose backups stay out of S3, and on a terminal offers to send them there."""
    for volume in left_out:
        if obstacle := volume.get("Obstacle"):
            warn(None, [escaped(f"{_with_size(volume)} is not backed up to S3 or to a host: {obstacle}")])
    names = escaped(", ".join(_with_size(volume) for volume in left_out if not volume.get("Obstacle")))
    if not names:
        return
    warn(None, [f"this large data stays out of S3, and would not survive the loss of all hosts: {names}"])
    if not (_is_terminal() and click.confirm("Back up all large data to S3 too, which may cost money?")):
        emit("To back it up to S3 too: pyswarm swarm update --large-backups s3")
        return
    swarm = client.get("/swarm")
    apply_large_backups(swarm["Spec"], {"large_backups": "s3", "large_data_bytes": None})
    client.post("/swarm/update", swarm["Spec"], version=str(swarm["Version"]["Index"]))
    emit("Large data is backed up to S3 from now on.")


def _with_size(volume: dict[str, Any]) -> str:
    return f"{volume['Volume']} ({human_size(volume['SizeBytes'])})"


def _is_terminal() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty()


def _print_warnings(stores: list[dict[str, Any]]) -> None:
    warn(None, [f"backup store {found['Name']}: {found['Warning']}" for found in stores if found.get("Warning")])


@command("key", "pyswarm backup key -q > recovery.key")
@click.option("--quiet", "-q", is_flag=True, help="Only display the key")
@pass_client
def key(client: Client, quiet: bool) -> None:
    """Print the recovery key, which opens every backup of this swarm.

    From then on, the key encrypts the files of 'pyswarm swarm backup' too, so keep it outside the swarm.
    """
    text = client.get("/pyswarm/recovery-key")["RecoveryKey"]
    if quiet:
        emit(text)
    else:
        print_key(text)


def print_key_to_terminal(client: Client) -> None:
    """Prints the swarm's recovery key, which decrypts its backups, if the output is a terminal. Otherwise it names
    the command that prints the key.

    The key gives access to all secrets, so it must not get into the log of a script.
    """
    if sys.stdout.isatty():
        print_key(client.get("/pyswarm/recovery-key")["RecoveryKey"])
    else:
        emit("Keep the recovery key outside the swarm: 'pyswarm backup key' prints it.")


def print_key(text: str) -> None:
    """Prints the recovery key, which decrypts all backups of the swarm, with advice on where to keep it."""
    emit(f"The recovery key opens every backup of this swarm, and all of its secrets:\n\n    {text}\n")
    emit("Keep it outside the swarm, such as in a password manager. Once the swarm is lost,")
    emit("no backup can be restored without it.")


@command("ls", "pyswarm backup store ls")
@click.option("--quiet", "-q", is_flag=True, help="Only display names")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@pass_client
def ls(client: Client, quiet: bool, form: str | None) -> None:
    """List S3 stores.

    A store is "up to date" when it has the swarm as it is now, and its images. Without a store, backups go to the
    disk of another node.
    """
    stores = client.listed("pyswarm/backup-stores")
    if quiet:
        emit_lines(found["Name"] for found in stores)
        return
    now = datetime.now(UTC)
    list_rows([_row(found, now) for found in stores], _COLUMNS, form, list(_COLUMNS))
    _print_warnings(stores)


def _row(found: dict[str, Any], now: datetime) -> dict[str, Any]:
    return {
        "Name": found["Name"],
        "URL": found["URL"],
        "Default": "*" if found["Default"] else "",
        "SwarmSaved": ago(found["SwarmSavedAt"], now) if found["SwarmSavedAt"] else "",
        "Status": _status(found),
    }


def _status(found: dict[str, Any]) -> str:
    if found.get("ReadOnly"):
        return f"read-only: {found['Error']}" if found["Error"] else "read-only"
    return str(found["Error"] or ("up to date" if found["UpToDate"] else "saving"))


@command("rm", "pyswarm backup store rm offsite")
@click.argument("names", metavar="STORE [STORE...]", nargs=-1, required=True)
@click.option("--force", "-f", is_flag=True, help="Forget the backups in the store too")
@pass_client
def rm(client: Client, names: tuple[str, ...], force: bool) -> None:
    """Remove one or more stores.

    Nothing in the bucket is deleted: restic still reads it with the recovery key.
    """
    query = {"force": "true"} if force else {}
    each(names, lambda name: client.delete(f"/pyswarm/backup-stores/{quote(name, safe='')}", **query))

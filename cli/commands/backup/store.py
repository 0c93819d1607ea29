"""The commands ``pyswarm backup store``, which manages the S3 buckets that hold backups, and ``pyswarm backup
key``, which prints the key that decrypts the backups.
"""

import sys
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import LazyCommand, LazyGroup, command, pass_client
from pyswarm.cli.shared.output import each, emit, emit_lines, list_rows, warn
from pyswarm.cli.shared.units import ago
from pyswarm.cli.specs.large_backups import apply_large_backups
from pyswarm.common.text import escaped
from pyswarm.common.values.sizes import human_size

_COLUMNS = {"Name": "NAME", "URL": "URL", "Default": "DEFAULT", "SwarmSaved": "SWARM SAVED", "Status": "STATUS"}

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
    "pyswarm backup store add offsite s3://s3.example.org/backups --secret s3key",
)
@click.argument("name")
@click.argument("url", metavar="s3://HOST/BUCKET[/PREFIX]")
@click.option("--secret", required=True, metavar="SECRET", help="Secret that has the S3 key")
@pass_client
def add(client: Client, name: str, url: str, secret: str) -> None:
    """Add an S3 store, and print the recovery key.

    The first store is the default for all backups. Each store also gets the swarm's own backup, and the images
    that no registry has. The secret has the line ACCESS_KEY:SECRET_KEY, or AWS_ACCESS_KEY_ID=... and
    AWS_SECRET_ACCESS_KEY=... Managers keep a copy of it; add the store again to change its key. For a server
    without TLS, use s3+http://.

    Volumes above 20 GB go to the store only if you agree. The command names them, and asks on a terminal.
    """
    key = client.post("/pyswarm/backup-stores/add", {"Name": name, "URL": url, "Secret": secret})["RecoveryKey"]
    emit(f"Added the backup store {name}.\n")
    print_key(key)
    added = [found for found in client.listed("pyswarm/backup-stores") if found["Name"] == name]
    _print_warnings(added)
    _settle_large_data(client, [volume for found in added for volume in found.get("LargeLeftOut", ())])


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
        "Status": found["Error"] or ("up to date" if found["UpToDate"] else "saving"),
    }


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

"""``pyswarm swarm backup`` and ``pyswarm swarm restore``."""

import sys
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

import click

from pyswarm.cli.api.backup_key import swarms_backup_key
from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.swarm.commands import print_join_command
from pyswarm.cli.commands.swarm.lock import print_unlock_command
from pyswarm.cli.commands.swarm.restore_from_store import restore_from_store
from pyswarm.cli.commands.user import print_users
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError, UsageError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_file, read_input, with_line_feeds
from pyswarm.cli.shared.output import emit, note, warn
from pyswarm.cli.shared.output_files import write_file
from pyswarm.common.backups.swarm_file import ENCRYPTED_MAGIC, MAX_BACKUP_BYTES, decode_backup, head_of
from pyswarm.common.backupstores.daily_backups import FILE_NAME, BackupKey, encrypt_clear_files
from pyswarm.common.backupstores.keys import parse_recovery_key
from pyswarm.common.backupstores.s3_settings import is_s3_url
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.encrypted_backup import decrypt_backup, encrypt_backup, encryption_header_of
from pyswarm.common.system import strict_path
from pyswarm.common.system.text_files import is_utf16

_PASSPHRASE = click.option("--passphrase-file", metavar="FILE", help="File with a passphrase for the backup")
_BYTE_ORDER_MARK = "\ufeff"
_NEEDED_KEYS = {
    "passphrase": "the passphrase",
    "unlock key": "the unlock key of this moment, which 'pyswarm swarm unlock-key' prints",
    "recovery key": "the recovery key, which 'pyswarm backup key' prints",
}


def name_at(moment: datetime) -> str:
    """Returns the file name for a backup that is made at ``moment``. These names sort by time."""
    return f"swarm-{moment:%Y%m%d-%H%M%S}.backup"


def outdated(names: Iterable[str], made: str, keep: int) -> list[str]:
    """Returns the names of the old backups to delete from a directory, so that ``keep`` remain including the new
    backup ``made``.

    Other files are never returned. Backups with later names than ``made`` are neither returned nor counted: files
    from a clock that was ahead must not displace new backups.
    """
    others = sorted(name for name in names if FILE_NAME.fullmatch(name) and name < made)
    return others[: max(0, len(others) - keep + 1)]


@command(
    "backup",
    "pyswarm swarm backup swarm.backup\npyswarm swarm backup --keep 7 backups/\n"
    "pyswarm swarm backup - | gpg --encrypt -r ops > swarm.backup.gpg",
)
@click.argument("path", metavar="FILE|DIRECTORY|-")
@_PASSPHRASE
@click.option(
    "--keep", type=click.IntRange(min=1), metavar="N", help="In a DIRECTORY, remove all but the newest N backups"
)
@click.option("--daily", is_flag=True, help="Make this host's daily backup in a DIRECTORY, as its timer does")
@pass_client
def backup(client: Client, path: str, passphrase_file: str | None, keep: int | None, daily: bool) -> None:
    """Save the swarm to a file, which 'pyswarm swarm restore' reads.

    To be run on a manager. The file has services, tasks, networks, nodes, secrets and configs, tokens and the CA's
    key. It is encrypted with the passphrase if you give one, or else with the unlock key of this moment if the
    swarm locks its managers, or else with the recovery key. Until 'pyswarm backup key' has shown that key, the
    file is in clear text. Data in volumes is not in the file.
    """
    target = Path(path)
    in_folder = path != "-" and strict_path.is_dir(target)
    if (keep is not None or daily) and not in_folder:
        raise UsageError(f"{'--daily' if daily else '--keep'} needs a directory, and {path} is not one")
    if daily and not client.host.endpoint.url.startswith("unix://"):
        raise UsageError("--daily makes a host's own backup: run it on that manager")
    if path == "-" and sys.stdout.isatty():
        raise UsageError("a backup cannot be written to a terminal: give a file, or use '|'")
    client.host.announce()
    content, now = _received(client), datetime.now(UTC)
    cluster_id = head_of(content).cluster_id
    if (key := _key_of_backup(client, passphrase_file)) is not None:
        # By the ID, a host finds its own copy of the recovery key, and its daily backups.
        named_id = cluster_id if daily or key.kind == "recovery key" else ""
        content = encrypt_backup(content, key.text, key.kind, now.timestamp(), named_id)
    if path == "-":
        _write_to_stdout(content)
        _name_key(key)
        return
    if in_folder:
        target /= name_at(now)
    try:
        write_file(target, content)
        if keep is not None:
            for name in outdated([file.name for file in target.parent.iterdir()], target.name, keep):
                (target.parent / name).unlink()
        if daily and key is not None:
            encrypt_clear_files(target.parent, cluster_id, key, now.timestamp())
    except OSError as exc:
        raise CliError(f"cannot write {exc.filename or target}: {exc.strerror}") from exc
    if daily:
        client.post("/pyswarm/swarm/backup/daily", None, directory=str(target.parent.resolve()))
    emit(str(target))
    _name_key(key)


def _write_to_stdout(content: bytes) -> None:
    try:
        sys.stdout.buffer.write(content)
        sys.stdout.buffer.flush()
    except BrokenPipeError:
        raise
    except OSError as exc:
        raise CliError(f"cannot write the backup: {exc.strerror}") from exc


def _key_of_backup(client: Client, passphrase_file: str | None) -> BackupKey | None:
    """Returns the key that encrypts a backup: the passphrase in the file, or else the swarm's own key. Returns
    None if there is no such key.
    """
    if passphrase_file is None:
        return swarms_backup_key(client)
    if not (given := _without_mark(_passphrase_in(passphrase_file))):
        raise CliError(f"{passphrase_file} is empty")
    return BackupKey("passphrase", given)


def _name_key(key: BackupKey | None) -> None:
    """Says on standard error which key a new backup needs, or warns that the backup is in clear text."""
    if key is None:
        reason = "this backup is in clear text, as nobody has saved the recovery key"
        warn(None, [f"{reason}: run 'pyswarm backup key' to have later backups encrypted"])
    else:
        note(f"The backup is encrypted. To restore it, you need {_NEEDED_KEYS[key.kind]}.")


def _decrypted(content: bytes, name: str, passphrase_file: str | None) -> bytes:
    """Returns the backup decrypted, or unchanged if it is not encrypted. Prompts for the passphrase if no file was
    given and standard input is a terminal. Raises CliError if the passphrase is missing or wrong, or if the
    encrypted backup is damaged.
    """
    if not content.startswith(ENCRYPTED_MAGIC):
        return content
    try:
        lock = encryption_header_of(content, name)
        passphrase = _passphrase_in(passphrase_file)
        if lock is not None and not passphrase:
            made_on = datetime.fromtimestamp(lock.made_at_s, UTC)
            key, file_option = f"its {lock.opened_by} of {made_on:%Y-%m-%d %H:%M} UTC", "--passphrase-file"
            if lock.opened_by == "recovery key":
                key, file_option = "the swarm's recovery key", "--recovery-key-file"
            needed = f"{name} is encrypted: it needs {key}"
            if not sys.stdin.isatty():
                raise CliError(f"{needed}, in a file that {file_option} names")
            passphrase = click.prompt(needed, hide_input=True, err=True)
        if lock is not None and lock.opened_by == "recovery key":
            passphrase = parse_recovery_key(_without_mark(passphrase))
        # Up to release 0.3, the byte-order mark of a file became a part of the passphrase.
        plain = _without_mark(passphrase)
        *others, last = dict.fromkeys((passphrase, plain, _BYTE_ORDER_MARK + plain))
        for other in others:
            with suppress(InvalidArgument):
                return decrypt_backup(content, other, name)
        return decrypt_backup(content, last, name)
    except InvalidArgument as exc:
        raise CliError(str(exc)) from exc


def _without_mark(passphrase: str) -> str:
    return passphrase.removeprefix(_BYTE_ORDER_MARK).strip()


def _passphrase_in(path: str | None) -> str:
    """Returns the passphrase in a file, or an empty string if ``path`` is None. A UTF-8 byte-order mark is kept,
    as older releases made it part of the passphrase. Raises CliError if the file is unreadable or empty.
    """
    if path is None:
        return ""
    try:
        content = read_file(path, MAX_CREDENTIAL_BYTES)
        # The encoding does not depend on this host's locale, as the backup may be opened on another host.
        passphrase = with_line_feeds(content.decode("utf-16" if is_utf16(content) else "utf-8")).strip()
    except (OSError, UnicodeDecodeError) as exc:
        raise CliError(f"cannot read {path}: {getattr(exc, 'strerror', None) or 'it is not UTF-8'}") from exc
    if not passphrase:
        raise CliError(f"{path} is empty")
    return passphrase


def _received(client: Client) -> bytes:
    """Downloads a new backup of the swarm from the daemon, and checks that it can be decoded."""
    reply = client.stream("/pyswarm/swarm/backup", {})
    content = client.received(lambda: reply.read(MAX_BACKUP_BYTES))
    _check(content, "what the daemon sent")
    return content


def _check(content: bytes, name: str) -> None:
    try:
        decode_backup(content, name)
    except InvalidArgument as exc:
        raise CliError(str(exc)) from exc


@command(
    "restore",
    "pyswarm swarm restore swarm.backup\n"
    "pyswarm swarm restore s3://s3.example.org/backups --s3-key-file s3.key --recovery-key-file recovery.key",
)
@click.argument("path", metavar="FILE|-|s3://HOST/BUCKET")
@_PASSPHRASE
@click.option("--s3-key-file", metavar="FILE", help="For a store: file with its key, as ACCESS_KEY:SECRET_KEY")
@click.option("--recovery-key-file", metavar="FILE", help="File with the recovery key")
@click.option("--advertise-addr", metavar="ADDR", default="", help='Advertised address ("<ip|interface>[:port]")')
@click.option(
    "--data-path-addr", metavar="ADDR", default="", help='Address for data path traffic ("<ip|interface>")'
)
@click.option("--listen-addr", metavar="ADDR", default="", help="Listen address [0.0.0.0:2377]")
@click.option("--force", "-f", is_flag=True, help="Restore even if a manager of the swarm still answers")
@pass_client
def restore(
    client: Client,
    path: str,
    passphrase_file: str | None,
    s3_key_file: str | None,
    recovery_key_file: str | None,
    advertise_addr: str,
    data_path_addr: str,
    listen_addr: str,
    force: bool,
) -> None:
    """Start a swarm again from a backup, with this node as its only manager.

    To be run on a host that is in no swarm, and only when no manager of the swarm is left. If the file is
    encrypted, it asks for the passphrase, for the unlock key that the swarm had when the backup was made, or for
    the recovery key, unless this host has kept that key as a manager. From a backup store it takes the newest
    backup, and asks for the recovery key.
    """
    given = {
        "advertise-addr": advertise_addr,
        "data-path-addr": data_path_addr,
        "listen-addr": listen_addr,
        "force": "true" if force else "",
    }
    query = {name: value for name, value in given.items() if value}
    if is_s3_url(path):
        if passphrase_file is not None:
            raise UsageError("a store's backups have no passphrase: use --recovery-key-file")
        node_id = restore_from_store(client, path, s3_key_file, recovery_key_file, query)
    elif s3_key_file is not None:
        raise UsageError("--s3-key-file needs the URL of a store, which begins with s3://")
    elif passphrase_file is not None and recovery_key_file is not None:
        raise UsageError("--passphrase-file and --recovery-key-file are incompatible")
    else:
        key_file = recovery_key_file if passphrase_file is None else passphrase_file
        node_id = _restore_from_file(client, path, key_file, query)
    emit(f"Swarm restored: current node ({node_id}) is its only manager.\n")
    emit("Nodes that knew a manager at this host's address rejoin automatically. On others:\n")
    print_join_command(client, "worker")
    if client.get("/swarm")["Spec"]["EncryptionConfig"]["AutoLockManagers"]:
        print_unlock_command(client)
    if users := client.listed("pyswarm/users"):
        emit("These users were restored, with the rights and certificates that they had at the backup:\n")
        print_users(users)
        emit("\nRepeat each 'pyswarm user rm' and 'pyswarm user update' that came after it.")
    if is_s3_url(path):
        emit("Services wait for their volumes. Once the new hosts have joined, restore those with:\n")
        emit("    pyswarm backup recover\n")


def _restore_from_file(client: Client, path: str, key_file: str | None, query: dict[str, str]) -> str:
    """Restores the swarm from a file, and returns the node's ID. Without ``key_file``, a backup that needs the
    recovery key first goes to the daemon as it is, because the host may have that key.
    """
    try:
        content = read_input(path, MAX_BACKUP_BYTES)
    except OSError as exc:
        raise CliError(f"cannot read {path}: {exc.strerror}") from exc
    if key_file is None and _host_may_have_key(content):
        try:
            return str(client.post("/pyswarm/swarm/restore", content, **query))
        except DaemonError as exc:
            if ErrorCause.NEEDS_KEY not in exc.causes:
                raise
    content = _decrypted(content, path, key_file)
    _check(content, path)
    return str(client.post("/pyswarm/swarm/restore", content, **query))


def _host_may_have_key(content: bytes) -> bool:
    """Returns whether the content is encrypted with the recovery key, and names its swarm."""
    try:
        header = encryption_header_of(content)
    except InvalidArgument:
        return False
    return header is not None and header.opened_by == "recovery key" and bool(header.cluster_id)

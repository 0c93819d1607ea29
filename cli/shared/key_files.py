"""Reads the files with the keys for a bucket of backups."""

import sys

import click

from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_input
from pyswarm.common.backupstores.keys import parse_recovery_key
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system.text_files import text_of


def read_recovery_key(path: str | None) -> str:
    """Returns the recovery key in a file. Without a ``path``, it asks for the key on a terminal."""
    try:
        return parse_recovery_key(_recovery_key_text(path))
    except InvalidArgument as exc:
        raise CliError(str(exc)) from exc


def _recovery_key_text(path: str | None) -> str:
    if path is not None:
        try:
            return text_of(read_key_file(path))
        except UnicodeDecodeError as exc:
            raise CliError(f"cannot read {path}: it is not UTF-8") from exc
    if not sys.stdin.isatty():
        raise UsageError("a store needs --recovery-key-file")
    return str(click.prompt("Recovery key", hide_input=True, err=True))


def read_key_file(path: str) -> bytes:
    """Returns the content of a file with a key. Raises CliError if the file cannot be read."""
    try:
        return read_input(path, MAX_CREDENTIAL_BYTES)
    except OSError as exc:
        raise CliError(f"cannot read {path}: {exc.strerror}") from exc

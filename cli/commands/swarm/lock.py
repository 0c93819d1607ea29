"""``pyswarm swarm unlock`` and ``pyswarm swarm unlock-key``."""

import sys

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_input_line
from pyswarm.cli.shared.output import emit
from pyswarm.common.system.text_files import text_of


def print_unlock_command(client: Client) -> None:
    """Prints the key that unlocks a manager after a restart, and how to use it. Raises CliError if the swarm has
    no such key.
    """
    emit(
        "To unlock a swarm manager after it restarts, run the `pyswarm swarm unlock`\n"
        "command and provide the following key:\n\n"
        f"    {_unlock_key(client)}\n\n"
        "Please remember to store this key in a password manager, since without it you\n"
        "will not be able to restart the manager."
    )


def _unlock_key(client: Client) -> str:
    key = str(client.get("/swarm/unlockkey")["UnlockKey"])
    if not key:
        raise CliError("no unlock key is set")
    return key


def read_unlock_key() -> str:
    """Returns the key that unlocks a manager. Asks for it on the terminal, or else reads it from standard
    input.
    """
    if sys.stdin.isatty():
        return str(click.prompt("Please enter unlock key", hide_input=True, err=True)).strip()
    try:
        return text_of(read_input_line(MAX_CREDENTIAL_BYTES)).strip()
    except OSError as exc:
        raise CliError(f"cannot read the unlock key from STDIN: {exc.strerror}") from exc
    except UnicodeDecodeError as exc:
        raise CliError("cannot read the unlock key from STDIN: it is neither UTF-8 nor UTF-16") from exc


@command("unlock", "pyswarm swarm unlock\npyswarm swarm unlock < unlock-key.txt")
@pass_client
def unlock(client: Client) -> None:
    """Unlock this host's manager.

    Needed after each start of its daemon if the swarm locks its managers. The key is read from the terminal, or
    from the standard input.
    """
    state = client.get("/info")["Swarm"]["LocalNodeState"]
    if state == "inactive":
        raise CliError("This node is not part of a swarm")
    if state != "locked":
        raise CliError("swarm is not locked")
    client.post("/swarm/unlock", {"UnlockKey": read_unlock_key()})


@command("unlock-key", "pyswarm swarm unlock-key\npyswarm swarm unlock-key --rotate -q")
@click.option("-q", "--quiet", is_flag=True, help="Only display token")
@click.option("--rotate", is_flag=True, help="Rotate unlock key")
@pass_client
def unlock_key(client: Client, quiet: bool, rotate: bool) -> None:
    """Manage the unlock key.

    After a rotation, keep the old key until all managers are running: an offline manager still needs it.
    """
    if rotate:
        swarm = client.get("/swarm")
        if not swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"]:
            raise CliError("cannot rotate because autolock is not turned on")
        version = str(swarm["Version"]["Index"])
        client.post("/swarm/update", swarm["Spec"], version=version, rotateManagerUnlockKey="true")
        if not quiet:
            emit("Successfully rotated manager unlock key.\n")
    if quiet:
        emit(_unlock_key(client))
    else:
        print_unlock_command(client)

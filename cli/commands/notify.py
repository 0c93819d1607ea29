"""The commands of ``pyswarm notify``, which manage the URLs to which the swarm sends notifications of its
problems.
"""

import math
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, TypeVar

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.parsing.spellings import duration_type
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_input
from pyswarm.cli.shared.output import each, emit, emit_lines, list_rows, warn
from pyswarm.cli.shared.units import ago, parse_duration, parse_time
from pyswarm.common.command_lines import command_line
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system.text_files import text_of
from pyswarm.common.text import capitalized
from pyswarm.common.types.notify import HEARTBEAT, check_name, check_url

T = TypeVar("T")

_PATH = "/pyswarm/notify"
_COLUMNS = {"Name": "NAME", "Scheme": "SCHEME", "Status": "STATUS"}
_NOBODY = "nobody is told when something breaks: add a target with 'pyswarm notify add NAME URL'"


@command(
    "add",
    "pyswarm notify add ops ntfys://ntfy.example.org/ops    # or - for STDIN",
)
@click.argument("name")
@click.argument("url", metavar="URL|-")
@pass_client
def add(client: Client, name: str, url: str) -> None:
    """Send the swarm's problems to a URL.

    Give a URL of Apprise, or an http:// or https:// URL to get JSON. With "-" the URL is read from STDIN, which
    keeps it out of the shell's history. It is never shown again; add the name again to change it.
    """
    add_target(client, name, given_url(name, url))
    emit(f"Added {name}. To try it, run: {command_line('pyswarm notify test', name)}")


def given_url(name: str, argument: str) -> str:
    """Returns the URL for the notification target ``name``: the argument itself, or standard input for ``-``.
    Raises CliError if the name or the URL is invalid.
    """
    _checked(check_name, name)
    try:
        url = text_of(read_input("-", MAX_CREDENTIAL_BYTES)).strip() if argument == "-" else argument
    except (OSError, UnicodeDecodeError) as exc:
        raise CliError(f"cannot read the URL from STDIN: {getattr(exc, 'strerror', 'it is not UTF-8')}") from None
    _checked(check_url, name, url)
    return url


def _checked(check: Callable[..., T], *given: str) -> T:
    """Calls a validation function and returns its result, and turns its InvalidArgument into CliError."""
    try:
        return check(*given)
    except InvalidArgument as exc:
        raise CliError(str(exc)) from None


def add_target(client: Client, name: str, url: str) -> None:
    """Adds a notification target, or replaces the URL of the target with this name."""
    client.post(f"{_PATH}/add", {"Name": name, "URL": url})


def heartbeat_url(argument: str) -> str:
    """Returns the validated heartbeat URL, which the leader calls regularly to show that it is alive. The URL is
    the argument itself, or standard input for ``-``. Raises CliError if it is unreadable or invalid.
    """
    return given_url(HEARTBEAT, argument)


def set_heartbeat(client: Client, url: str) -> None:
    """Sets the URL that the leader calls regularly to show that it is alive. An empty URL removes the
    heartbeat.
    """
    if url:
        add_target(client, HEARTBEAT, url)
    elif HEARTBEAT in _names(client):
        client.delete(f"{_PATH}/{HEARTBEAT}")


def print_receivers(client: Client) -> None:
    """Prints the names of the notification targets (the URLs to which the swarm sends its problems), or that there
    are none.
    """
    if names := [name for name in _names(client) if name != HEARTBEAT]:
        emit(f"Problems are sent to: {', '.join(names)}. 'pyswarm notify test' tries that.")
    else:
        emit(f"{capitalized(_NOBODY)}.")


def _names(client: Client) -> list[str]:
    return [target["Name"] for target in client.get(_PATH)["Targets"]]


@command("ls", "pyswarm notify ls")
@click.option("--quiet", "-q", is_flag=True, help="Only display names")
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@pass_client
@may_be_stale
def ls(client: Client, quiet: bool, form: str | None) -> None:
    """List the targets of notifications."""
    found = client.get(_PATH)
    if quiet:
        emit_lines(target["Name"] for target in found["Targets"])
        return
    list_rows([_row(target) for target in found["Targets"]], _COLUMNS, form, list(_COLUMNS))
    if found["SilentUntil"]:
        warn(None, [f"no problem is announced until {parse_time(found['SilentUntil']):%Y-%m-%d %H:%M} UTC"])


def _row(target: dict[str, Any]) -> dict[str, str]:
    since = target["FailingSince"]
    status = f"failing since {ago(since, datetime.now(UTC))}: {target['Error']}" if since else "ok"
    return {"Name": target["Name"], "Scheme": target["Scheme"], "Status": status}


@command("rm", "pyswarm notify rm ops")
@click.argument("names", metavar="NAME [NAME...]", nargs=-1, required=True)
@pass_client
def rm(client: Client, names: tuple[str, ...]) -> None:
    """Remove one or more targets."""
    each([_checked(check_name, name) for name in names], lambda name: client.delete(f"{_PATH}/{name}"))


@command("test", "pyswarm notify test\npyswarm notify test ops")
@click.argument("names", metavar="[NAME...]", nargs=-1)
@pass_client
def test(client: Client, names: tuple[str, ...]) -> None:
    """Send a test message from the leader.

    Without NAME, all targets get one, and the heartbeat URL is called.
    """
    if not (chosen := [_checked(check_name, name) for name in names] or _names(client)):
        raise CliError(_NOBODY)
    each(chosen, lambda name: client.post(f"{_PATH}/{name}/test"))


@command("silence", "pyswarm notify silence 30m\npyswarm notify silence 0")
@click.argument("duration_ns", metavar="DURATION", type=duration_type(parse_duration))
@pass_client
def silence(client: Client, duration_ns: int) -> None:
    """Announce no problem for some time, as during maintenance.

    Problems that are left at its end are announced then. 0 ends a silence.
    """
    if duration_ns < 0:
        raise UsageError("DURATION must not be negative")
    client.post(f"{_PATH}/silence", {"Seconds": math.ceil(duration_ns / 1e9)})
    emit("Problems are not announced for that time." if duration_ns else "Problems are announced again.")


def silence_reboot(client: Client, node_id: str, duration_s: int) -> None:
    """Suppresses for ``duration_s`` the notifications of the problems that a node's reboot causes."""
    client.post(f"{_PATH}/silence", {"Seconds": duration_s}, reboot=node_id)

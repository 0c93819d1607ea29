"""Waits for an *operation*, which is long work on volumes such as a backup or a move, and shows its progress."""

from itertools import chain
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, Detached
from pyswarm.cli.shared.output import emit, truncated_id, warn
from pyswarm.common.command_lines import command_line
from pyswarm.common.values.sizes import human_size

_POLL_S = 0.25
_UNFINISHED = ("running", "aborting")


def follow(client: Client, operation: Any, *, detach: bool = False, quiet: bool = False) -> Any:
    """Shows the progress and warnings of an operation (long work on volumes, such as a backup), and returns its
    final description from the API once it has completed. Raises CliError if it fails or is cancelled, and Detached
    after Ctrl-C.

    With ``detach``, only the operation's ID is printed and None is returned.
    """
    if detach:
        emit(operation["ID"])
        return None
    ended = wait_ended(client, operation, quiet=quiet)
    if ended["State"] != "completed":
        reason = f"failed: {ended['Error']}" if ended["Error"] else "was cancelled"
        raise CliError(f"the {ended['Kind']} of {ended['Name']} {reason}")
    return ended


def wait_ended(client: Client, operation: Any, *, quiet: bool = False) -> Any:
    """Shows the progress and warnings of an operation (long work on volumes, such as a backup), and returns its
    final description from the API once it has ended in any way. After Ctrl-C it raises Detached, and the operation
    goes on.
    """
    try:
        return show_until_ended(client, operation, quiet=quiet)
    except KeyboardInterrupt:
        display, short_id = Display(quiet), truncated_id(operation["ID"])
        display.say("Operation continuing in background.")
        display.say(
            f"Use `{command_line('pyswarm operation wait', short_id)}` or "
            f"`{command_line('pyswarm operation cancel', short_id)}`."
        )
        raise Detached from None


def show_until_ended(client: Client, operation: Any, *, quiet: bool = False) -> Any:
    """Does the same as ``wait_ended``, but leaves it to the caller to handle Ctrl-C."""
    display, title = Display(quiet), f"{operation['Kind']} of {operation.get('DisplayName', operation['Name'])}"
    path = f"/pyswarm/operations/{operation['ID']}"
    step = None
    for seen in chain([operation], polls(lambda: client.get(path), _POLL_S, tell=display.show_outage)):
        if seen["State"] not in _UNFINISHED:
            break
        show = display.set_passing if seen["Step"] == step else display.set
        show(title, described(seen))
        step = seen["Step"]
    display.set(title, seen["State"])
    warn(seen)
    return seen


def described(operation: Any) -> str:
    """Returns a line about an operation (long work on volumes, such as a backup). While it runs, that is its step,
    with what it waits for or with its bytes and rate. Once it has ended, that is its error or result.
    """
    if operation["State"] not in _UNFINISHED:
        return str(operation["Error"] or operation["Result"])
    return described_step(
        operation["Step"] if operation["State"] == "running" else "aborting", operation["Progress"]
    )


def described_step(step: str, progress: Any) -> str:
    """Returns an operation's step with what it waits for, or with its bytes and rate."""
    parts = [step]
    if progress["WaitsFor"]:
        parts.append(f"waiting for {progress['WaitsFor']}")
    elif progress["DoneBytes"]:
        total = f" of {human_size(progress['TotalBytes'])}" if progress["TotalBytes"] else ""
        parts.append(human_size(progress["DoneBytes"]) + total)
        if progress["BytesPerSecond"]:
            parts.append(f"{human_size(progress['BytesPerSecond'])}/s")
    return ", ".join(parts)

"""Waits for an *operation*, which is long work on volumes such as a backup or a move, and shows its progress."""

import math
import time
from collections.abc import Container
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.shared.errors import CliError, Detached
from pyswarm.cli.shared.output import emit, truncated_id, warn
from pyswarm.cli.tasks.progress.convergence import Display
from pyswarm.common.command_lines import command_line
from pyswarm.common.values.sizes import human_size

_POLL_S = 0.25
#: How often the numbers are updated without a terminal, where each update is a line of its own.
_LINE_INTERVAL_S = 5.0
_UNFINISHED = ("running", "aborting")


def follow(
    client: Client, operation: Any, *, detach: bool = False, quiet: bool = False, warned: Container[str] = ()
) -> Any:
    """Shows the progress and warnings of an operation (long work on volumes, such as a backup), and returns its
    final description from the API once it has completed. Raises CliError if it fails or is cancelled, and Detached
    after Ctrl-C.

    With ``detach``, only the operation's ID is printed and None is returned. The warnings in ``warned`` are not
    shown again.
    """
    if detach:
        emit(operation["ID"])
        return None
    ended = wait_ended(client, operation, quiet=quiet, warned=warned)
    if ended["State"] != "completed":
        reason = f"failed: {ended['Error']}" if ended["Error"] else "was cancelled"
        raise CliError(f"the {ended['Kind']} of {ended['Name']} {reason}")
    return ended


def wait_ended(client: Client, operation: Any, *, quiet: bool = False, warned: Container[str] = ()) -> Any:
    """Shows the progress and warnings of an operation (long work on volumes, such as a backup), and returns its
    final description from the API once it has ended in any way. After Ctrl-C it raises Detached, and the operation
    goes on.
    """
    try:
        return show_until_ended(client, operation, quiet=quiet, warned=warned)
    except KeyboardInterrupt:
        display, short_id = Display(quiet), truncated_id(operation["ID"])
        display.say("Operation continuing in background.")
        display.say(
            f"Use `{command_line('pyswarm operation wait', short_id)}` or "
            f"`{command_line('pyswarm operation cancel', short_id)}`."
        )
        raise Detached from None


def show_until_ended(client: Client, operation: Any, *, quiet: bool = False, warned: Container[str] = ()) -> Any:
    """Does the same as ``wait_ended``, but leaves it to the caller to handle Ctrl-C."""
    display, title = Display(quiet), f"{operation['Kind']} of {operation['Name']}"
    path = f"/pyswarm/operations/{operation['ID']}"
    shown, shown_s = ("", ""), -math.inf
    while operation["State"] in _UNFINISHED:
        phase = (operation["Step"], operation["Progress"]["WaitsFor"])
        if display.is_terminal or phase != shown or time.monotonic() - shown_s >= _LINE_INTERVAL_S:
            display.set(title, described(operation))
            shown, shown_s = phase, time.monotonic()
        time.sleep(_POLL_S)
        operation = read_with_retries(lambda: client.get(path), lambda text: display.set("manager", text))
    display.set(title, operation["State"])
    warn({"Warnings": [text for text in operation.get("Warnings") or () if text not in warned]})
    return operation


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

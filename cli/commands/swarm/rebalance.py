"""The command ``pyswarm swarm rebalance``, which moves tasks to even out their number on the hosts."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import poll_until
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError, Detached
from pyswarm.cli.shared.output import emit, note, table
from pyswarm.cli.tasks.states import has_ended, is_live, is_running
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task

_POLL_S = 0.2


@command("rebalance", "pyswarm swarm rebalance --dry-run\npyswarm swarm rebalance")
@click.option("--dry-run", is_flag=True, help="Only show which tasks would move")
@pass_client
def rebalance(client: Client, dry_run: bool) -> None:
    """Even out the number of tasks on the hosts, as after one was added or has come back.

    Tasks move one at a time, and each stops only once its replacement is ready. Those with data, and workers that
    may have to run alone, stay. The exit code is 1 if a task could not be moved.
    """
    even_out(client, dry_run=dry_run)


def even_out(client: Client, *, dry_run: bool = False) -> None:
    """Fetches the task moves that would balance the hosts, and makes them one at a time. With ``dry_run``, only
    prints them. Raises CliError at the end if a move has failed.
    """
    moves = client.get("/pyswarm/rebalance")
    if not moves:
        emit("Nothing to move: the hosts are as even as data, placement rules and single workers allow")
        return
    if dry_run:
        rows = [[escaped(move[key]) for key in ("Name", "Source", "Target")] for move in moves]
        emit(table([["TASK", "FROM", "TO"], *rows]))
        return
    failed = []
    for number in range(len(moves)):
        if error := _try_move(client, moves, number):
            failed.append(error)
    if failed:
        raise CliError(f"{len(failed)} of {len(moves)} moves failed; the first: {failed[0]}")
    emit(f"Moved {len(moves)} {'tasks' if len(moves) > 1 else 'task'}")


def _try_move(client: Client, moves: list[Any], number: int) -> str:
    """Moves the task of ``moves[number]`` to its target node, and waits until that is done. Returns why the move
    has failed, or an empty string on success.
    """
    move = moves[number]
    emit(escaped("Moving {Name} from {Source} to {Target}".format_map(move)) + f" ({number + 1}/{len(moves)})")
    click.echo(nl=False)  # flushes
    try:
        path = f"/pyswarm/services/{move['ServiceID']}/move"
        error = _wait(client, move, client.post(path, slot=str(move["Slot"]), node=move["TargetID"])["ID"])
    except DaemonError as exc:
        if exc.code not in (FailedPrecondition.code, NotFound.code):
            raise
        error = str(exc)
    except KeyboardInterrupt:
        note(escaped(f"The swarm finishes the move of {move['Name']}. Run the command again for the others."))
        raise Detached from None
    if error:
        note(escaped(error))
    return error


def _wait(client: Client, move: Any, new_id: str) -> str:
    """Waits until a move's new task runs and the old task has stopped, which frees resources that the next move
    may need. Returns an error message if the new task does not come up, or else an empty string.
    """

    def outcome() -> str | None:
        tasks = [
            t for t in client.listed("tasks", {"service": [move["ServiceID"]]}) if t.get("Slot") == move["Slot"]
        ]
        new = next((task for task in tasks if task["ID"] == new_id), None)
        if new is None or not is_live(new):
            return f"{move['Name']} did not come up on {move['Target']}: {_cause(new)}"
        if is_running(new) and not any(_is_stopping(client, task) for task in tasks if task is not new):
            return ""
        return None

    return poll_until(outcome, lambda error: error is not None, _POLL_S) or ""


def _is_stopping(client: Client, task: Task) -> bool:
    """Returns whether a task has not ended yet and is on a ready node. The end of a task on any other node would
    not be reported, so it is not waited for.
    """
    if has_ended(task) or not task.get("NodeID"):
        return False
    return any(node["Status"]["State"] == "ready" for node in client.listed("nodes", {"id": [task["NodeID"]]}))


def _cause(task: Task | None) -> str:
    if task is None:
        return "its task was removed"
    return task["Status"].get("Err") or task["Status"]["Message"]

"""The commands ``pyswarm compose history`` and ``rollback``, which list a project's past deployments and return to
one of them. ``pyswarm stack`` has the same commands.
"""

from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import project_name
from pyswarm.cli.deploy.history.lock import project_lock
from pyswarm.cli.deploy.history.record import Recorder, deployments
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.parsing.typed_command import project_command, project_noun, typed_group
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.messages import conclude
from pyswarm.cli.shared.output import Row, emit, emit_lines, list_rows, note, truncated_id, warn
from pyswarm.cli.shared.units import ago
from pyswarm.common.command_lines import in_quotes, option
from pyswarm.common.text import abridged, escaped

if TYPE_CHECKING:
    from pyswarm.cli.deploy.project_data.restore import RestorePlan
    from pyswarm.common.types.deployment import RollbackPlan

_COLUMNS = {
    "Number": "NUMBER", "Created": "CREATED", "CreatedAt": "CREATED AT", "User": "USER", "Commit": "COMMIT",
    "Status": "STATUS", "Backup": "BACKUP", "Changes": "CHANGES",
}  # fmt: skip
_COMMIT_CHARS = 8
_MAX_CHANGES = 4


@command("history", "pyswarm compose history\npyswarm compose -p shop history --format json")
@click.option("--format", "form", metavar="FORMAT", help='"table", "json" or a Go template')
@click.option("--no-trunc", is_flag=True, help="Do not truncate output")
@pass_client
def history(client: Client, form: str | None, no_trunc: bool) -> None:
    """List the project's last five deployments, and the last healthy one.

    A deployment's backup is the one that it made before its changes, which 'rollback --data' to the deployment
    before it restores. The changes of other clients, such as 'docker stack deploy' and 'service update', are
    listed too, but no backup is made before them.
    """
    project, now = project_name(), datetime.now(UTC)
    listed = {deployment["Number"]: deployment for deployment in deployments(client, project)}
    rows = [_row(listed, number, now, in_full=no_trunc or form == "json") for number in listed]
    list_rows(rows, _COLUMNS, form, [name for name in _COLUMNS if name != "CreatedAt"])
    if not rows:
        note(f"{project_noun().capitalize()} {project} has no history: it begins with the next deployment.")


def _backups(listed: dict[int, Any], number: int, *, in_full: bool) -> str:
    """Returns the backups that deployment ``number`` has made. The API lists them with the deployment before."""
    backup_ids = listed[number - 1]["Backups"] if number - 1 in listed else []
    return abridged([truncated_id(key, in_full) for key in backup_ids], len(backup_ids) if in_full else 1)


def _row(listed: dict[int, Any], number: int, now: datetime, *, in_full: bool) -> Row:
    deployment, backups = listed[number], [_backups(listed, number, in_full=in_full)]
    if deployment["Backups"] and number + 1 not in listed:
        backups.append(f"{_backups(listed, number + 1, in_full=in_full)} (made by {number + 1})")
    summary, missing = deployment["Note"], deployment["MissingImages"]
    changes = abridged(summary["Changes"], len(summary["Changes"]) if in_full else _MAX_CHANGES)
    remark = "no backup before" if deployment["IsObserved"] else ""
    return {
        "Number": deployment["Number"],
        "Created": ago(deployment["CreatedAt"], now),
        "CreatedAt": deployment["CreatedAt"],
        "User": " on ".join(filter(None, (deployment["User"], summary["Client"]))),
        "Commit": summary["Commit"] if in_full else _short(summary["Commit"]),
        "Status": deployment["State"] + (f", image gone: {', '.join(missing)}" if missing else ""),
        "Backup": ", ".join(filter(None, backups)),
        "Changes": "; ".join(filter(None, (changes, remark))),
    }


def _short(commit: str) -> str:
    """Returns a commit's abbreviated hash, with its ``-dirty`` suffix if it has one."""
    digits, dash, rest = commit.partition("-")
    return digits[:_COMMIT_CHARS] + dash + rest


@command("rollback", "pyswarm compose rollback\npyswarm compose -p shop rollback --data 12")
@click.argument("number", metavar="[NUMBER]", type=click.IntRange(1, 10**9 - 1), required=False)
@click.option("--data", is_flag=True, help="Also restore the backup that the deployment after it has made")
@click.option("--dry-run", is_flag=True, help="Only show what would change")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation of --data")
@pass_client
def rollback(client: Client, number: int | None, data: bool, dry_run: bool, force: bool) -> None:
    """Return to the last healthy deployment before the present one, or to NUMBER, as a rolling update.

    It needs no files, build or registry. No job runs, and services that were added since are removed. After
    a rollback without --data, one with --data and no NUMBER takes the data back to that same deployment.
    """
    project, noun = project_name(), project_noun()
    if dry_run:
        _show(client, project, number or 0, with_data=data, waits=False)
        return
    from pyswarm.cli.deploy.current.snapshot import poll_snapshot
    from pyswarm.cli.deploy.history.rollback import remove_added
    from pyswarm.cli.deploy.move_in.guard import require_no_compose
    from pyswarm.cli.deploy.planning.databases import replaced_by_rollback, require_known_end
    from pyswarm.cli.deploy.project_data.rollback import roll_back
    from pyswarm.cli.deploy.waiting.watch import wait_until_up

    with project_lock(client, project, f"{typed_group()} rollback") as lock:
        plan, restoring = _show(client, project, number or 0, with_data=data, waits=True)
        if any(step.is_created for step in plan.services):
            require_no_compose(client, project, "a rollback would start the project beside them")
        present = poll_snapshot(client, project)
        databases = replaced_by_rollback(present, plan)
        require_known_end(present, databases)
        if restoring is not None and not (force or is_confirmed(client)):
            raise CliError("nothing was rolled back")
        recorder, change = Recorder(client, lock), f"rollback to {plan.number}{' with data' if data else ''}"
        recorder.begin({"Commit": plan.commit, "Changes": [change], "RollbackTo": plan.number, "WithData": data})
        with recorder.applying():
            before, is_pruned = roll_back(client, lock, plan, restoring, databases, with_data=data)
        with recorder.waiting():
            wait_until_up(client, project, list(plan.running), before, is_changed=True)
            if not is_pruned:
                remove_added(client, lock, plan)
    conclude(f"{noun.capitalize()} {project} is back at deployment {plan.number}")


def _show(
    client: Client, project: str, number: int, *, with_data: bool, waits: bool
) -> "tuple[RollbackPlan, RestorePlan | None]":
    """Prints and returns the plan for rolling a project back to its deployment ``number``. 0 lets the leader
    choose, usually the last healthy deployment before the present one. The second result is the plan for restoring
    that deployment's data, or None if no data is to be restored.

    If data is to be restored and ``waits`` is set, a restore that is already running is followed to its end first.
    Raises CliError if the rollback is impossible, for example if ``with_data`` is set and the deployment has no
    backup.
    """
    from pyswarm.cli.deploy.history.rollback import plan_lines, plan_rollback
    from pyswarm.cli.deploy.project_data import restore

    plan, restoring = plan_rollback(client, project, number, with_data=with_data), None
    if with_data and not plan.backups:
        restore_at = project_command(project, "restore", option("--at", "TIME"))
        raise CliError(
            f"no backup was taken on leaving deployment {plan.number}, so nothing was rolled back: "
            f"{in_quotes(project_command(project, 'history'))} shows which deployments have made one, and "
            f"{in_quotes(restore_at)} restores the data of another time"
        )
    if with_data and not plan.replaced:
        restoring = restore.plan_restore(client, project, backup_ids=plan.backups)
    if restoring is not None and restoring.running_id and waits:
        # The running restore may be for other backups, so the plan is made again after its end.
        restore.show(restoring)
        restore.run(client, restoring, stay_stopped=True)
        return _show(client, project, plan.number, with_data=with_data, waits=waits)
    commit = f" (commit {_short(plan.commit)})" if plan.commit else ""
    emit_lines([f"Rollback of {project} to deployment {plan.number}{commit}:"])
    emit_lines(list(plan_lines(plan)) or ["No service, secret or config differs."])
    warn(None, [escaped(text) for text in plan.notes])
    if restoring is not None:
        restore.show(restoring)
    elif with_data:
        emit("An earlier attempt has restored the data, which now stays as it is.")
        restore.show_replaced(project, plan.replaced)
    return plan, restoring

"""Makes the changes of a rollback, which may restore the project's data first."""

from contextlib import suppress
from typing import NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.deploy.applying.stopping import stop_databases
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot, poll_snapshot
from pyswarm.cli.deploy.history.lock import HeldProjectLock
from pyswarm.cli.deploy.history.rollback import announce, apply
from pyswarm.cli.deploy.project_data import restore
from pyswarm.cli.deploy.project_data.requests import ask, operation
from pyswarm.cli.parsing.typed_command import project_command, project_noun
from pyswarm.cli.shared.errors import Unsupported
from pyswarm.cli.shared.output import emit_lines, note
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.command_lines import option
from pyswarm.common.types.deployment import RollbackPlan


class AppliedRollback(NamedTuple):
    """A rollback whose services have their earlier specs, and may not be up yet."""

    #: The snapshot with which the wait for the services begins.
    before: ProjectSnapshot
    #: Whether the services that were added since are removed already.
    is_pruned: bool


def roll_back(
    client: Client,
    lock: HeldProjectLock,
    plan: RollbackPlan,
    restoring: restore.RestorePlan | None,
    databases: list[str],
    *,
    with_data: bool,
) -> AppliedRollback:
    """Restores the data as in ``restoring``, if that is given, and makes the changes of ``plan``. ``databases``
    are the services that must end before other services get their data.
    """
    project = lock.project
    if restoring is None:
        # A restore would stop all services.
        stop_databases(client, project, databases, replaced=databases)
    if with_data:
        # While a manager runs the previous release, this command has to make the steps itself.
        with suppress(Unsupported):
            return AppliedRollback(_leave_to_leader(client, lock, plan, restoring), is_pruned=True)
    if restoring is not None:
        again = project_command(project, "rollback", option("--data"), str(plan.number))
        note(f"If this command is interrupted, the {project_noun()} may stay stopped until you run: {again}")
        restore.run(client, restoring, stay_stopped=True)
        stop_databases(client, project, databases, replaced=databases)
    before = poll_snapshot(client, project)
    apply(client, lock, plan, with_data=with_data)
    return AppliedRollback(before, is_pruned=False)


def _leave_to_leader(
    client: Client, lock: HeldProjectLock, plan: RollbackPlan, restoring: restore.RestorePlan | None
) -> ProjectSnapshot:
    """Has the leader carry a rollback with data through, and follows its operations. Returns a snapshot from after
    the restore. Raises Unsupported, before any change, if a manager runs the previous release.
    """
    project, before = lock.project, poll_snapshot(client, lock.project)
    body = {"Backups": restoring.backup_ids if restoring is not None else []}
    answer = ask(client, project, "rollback/data", body, token=lock.token, number=str(plan.number))
    note("The managers finish this rollback even if the command is interrupted.")
    if restoring is not None:
        restore.follow_restore(client, restoring, answer["Operations"][0])
        before = poll_snapshot(client, project)
    announce(plan)
    emit_lines(f"Removing service {name}" for name in plan.removed_last)
    follow(client, read_with_retries(lambda: operation(client, answer["Operations"][-1]), note), quiet=True)
    return before

"""Plans, shows and follows the restore of a project's data."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.api.rights import rights_of
from pyswarm.cli.deploy.current.snapshot import take_snapshot
from pyswarm.cli.deploy.project_data.requests import ask, operation
from pyswarm.cli.deploy.waiting.watch import wait_until_up
from pyswarm.cli.parsing.typed_command import project_command, project_noun
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.mismatches import mismatch_lines
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.cli.shared.output import emit, note, table, truncated_id, warn
from pyswarm.cli.shared.units import ago, parse_time
from pyswarm.cli.shared.unread_stores import repeat_last, unread_store_warnings
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.command_lines import in_quotes, option, quoted_command
from pyswarm.common.text import escaped


class RestorePlan(NamedTuple):
    """The managers' plan for restoring a project's data: the volumes that get other data (``parts``), and those
    ``left_out``.

    While an earlier restore is in progress, ``running_id`` is the ID of its operation, and there are no parts.
    """

    project: str
    parts: list[Any]
    left_out: list[Any]
    replaced: str
    running_id: str
    mount_points: Sequence[str] = ()
    store_warnings: Sequence[str] = ()
    #: The lines about changed secrets. ``show`` leaves them out, as a rollback puts most secrets back.
    mismatch_lines: Sequence[str] = ()
    #: The read-only store that has the backups, if they are another swarm's.
    store: str = ""
    #: The warnings about tasks that cannot start again on their paused hosts.
    pause_warnings: Sequence[str] = ()

    @property
    def backup_ids(self) -> list[str]:
        """The IDs of the backups that the volumes get."""
        return [part["BackupID"] for part in self.parts if part.get("BackupID")]


def plan_restore(
    client: Client,
    project: str,
    *,
    backup_ids: Sequence[str] = (),
    at: str = "",
    replaced: str = "",
    store: str = "",
) -> RestorePlan:
    """Asks the managers what a restore of the project would do, and returns their plan without carrying it out.

    The restore takes the backups ``backup_ids``. With ``replaced``, the time stamp of an earlier restore, it
    brings back the data which that restore has replaced. Otherwise it takes the newest backups, up to the time
    ``at`` (in seconds since 1970) if that is given, and from the read-only ``store`` if that is. Raises CliError
    if there is nothing to restore.
    """
    body = {"Backups": list(backup_ids), "Replaced": replaced} | ({"At": _rfc3339(at)} if at else {})
    body |= {"Store": store} if store else {}
    answer = ask(client, project, "restore", body, plan="1")
    parts, left_out, running = (answer.get(key, []) for key in ("Parts", "LeftOut", "Operations"))
    store_warnings = unread_store_warnings(answer)
    if store and parts and answer.get("Store") != store:
        # The previous release ignores the store.
        raise CliError("--from needs an upgrade of the managers: run 'pyswarm swarm upgrade'")
    if not parts and not running:
        warn(None, store_warnings)
        reasons = [f"{part['Volume']}: {_why_left_out(part)}" for part in left_out]
        if answer.get("Store") and len(reasons) > 1:
            # One of several commands may be that for an outdated backup, so the user has to see them all.
            warn(None, list(map(escaped, reasons)))
            reasons = [f"no volume gets a backup from the read-only store {answer['Store']}"]
        # The longest reason is the one that names a command, if any does.
        reason = max(reasons, key=len, default="it has no data")
        raise CliError(escaped(f"nothing of {project_noun()} {project} can be restored: {reason}"))
    return RestorePlan(
        project,
        parts,
        left_out,
        replaced,
        running[0] if running else "",
        answer.get("MountPoints", []),
        store_warnings,
        mismatch_lines(answer),
        answer.get("Store", ""),
        paused_host_warnings(client, project) if parts else (),
    )


def paused_host_warnings(client: Client, project: str) -> list[str]:
    """Returns a warning for each paused host that runs services of the project. A restore stops their tasks, and
    such a host takes no new ones.
    """
    snapshot = take_snapshot(client, project)
    names_by_node: dict[str, set[str]] = {}
    for name, service in snapshot.services.items():
        for task in () if is_job(mode_of(service["Spec"])) else snapshot.running(service):
            if snapshot.nodes[task["NodeID"]]["Spec"]["Availability"] == "pause":
                names_by_node.setdefault(task["NodeID"], set()).add(name)
    hostnames = {node_id: node_display_name(node) for node_id, node in snapshot.nodes.items()}
    warnings = []
    for node_id, names in names_by_node.items():
        activation = quoted_command("pyswarm node update --availability active", node_ref(node_id, hostnames, {}))
        text = f"{', '.join(sorted(names))} cannot start again on {hostnames[node_id]}, which is paused"
        warnings.append(escaped(rights_of(client).reworded(f"{text}: to allow that, run {activation}")))
    return sorted(warnings)


def _rfc3339(seconds: str) -> str:
    try:
        return datetime.fromtimestamp(float(seconds), UTC).isoformat()
    except (OverflowError, ValueError, OSError) as exc:
        raise CliError(f"invalid time: {exc}") from exc


def show(plan: RestorePlan) -> None:
    """Prints the plan of a restore: the backup that each volume gets and its age, what stays as it is, and which
    writes are lost.
    """
    if plan.running_id:
        emit(f"A restore of {plan.project} is in progress, and this command waits for it.")
        return
    now = datetime.now(UTC)
    if plan.replaced:
        emit(table([["VOLUME", "GETS"], *([escaped(part["Volume"]), "its replaced data"] for part in plan.parts)]))
    else:
        rows = [["VOLUME", "BACKUP", "DATA FROM"]]
        for part in plan.parts:
            rows.append([escaped(part["Volume"]), truncated_id(part["BackupID"]), ago(part["At"], now)])
        emit(table(rows))
        if plan.store:
            emit(f"These are the backups of another swarm, from the read-only store {plan.store}.")
    for part in plan.parts:
        if part.get("NewHost"):
            emit(escaped(f"{part['Volume']} is restored on {part['NewHost']}, as its host is gone."))
        if part.get("Note"):
            emit(escaped(f"{part['Volume']}: {part['Note']}."))
    warn(None, [escaped(f"{part['Volume']} stays as it is: {_why_left_out(part)}") for part in plan.left_out])
    warn(None, list(plan.store_warnings))
    if not (plan.replaced or plan.store):
        since = min(parse_time(part["At"]) for part in plan.parts).astimezone()
        emit(f"This undoes all writes since {since:%Y-%m-%d %H:%M:%S %Z}.")
    show_stop(plan.project, plan.mount_points)
    warn(None, list(plan.pause_warnings))


def show_stop(project: str, mount_points: Sequence[str]) -> None:
    """Prints that a restore stops the project while the restored data takes the place of the present data. For
    each of the ``mount_points``, which are data paths that are mount points on their hosts, it adds that the stop
    lasts while that backup is written.

    If ``project`` is empty, the text speaks of the service that uses the data.
    """
    stopped = project_noun() if project else "service"
    emit(f"The {stopped} is stopped for the swap, and its present data is kept.")
    for ref in mount_points:
        emit(escaped(f"{ref} is a mount point, so the {stopped} is also stopped while that backup is written."))


def _why_left_out(part: Any) -> str:
    """Returns why a volume is left out of the restore. If it has a backup, adds the command that restores it all
    the same.
    """
    if not part.get("BackupID"):
        return str(part["Reason"])
    command = quoted_command("pyswarm volume restore --replace", truncated_id(part["BackupID"]), part["Volume"])
    return f"{part['Reason']}; {command} restores it for all of them"


def run(client: Client, plan: RestorePlan, *, stay_stopped: bool) -> None:
    """Starts the planned restore of a project, or joins the restore that is in progress, and waits until the
    restored data has taken the place of the present data.

    The managers finish the restore even if this command is interrupted.
    """
    operation_id = plan.running_id
    if not operation_id:
        body = {"Backups": plan.backup_ids, "Replaced": plan.replaced, "StayStopped": stay_stopped}
        body |= {"Store": plan.store} if plan.store else {}
        (operation_id,) = ask(client, plan.project, "restore", body)["Operations"]
    follow_restore(client, plan, operation_id)


def follow_restore(client: Client, plan: RestorePlan, operation_id: str) -> None:
    """Waits for the operation that carries out the planned restore, and prints the way back."""
    time = follow(client, read_with_retries(lambda: operation(client, operation_id), note))["Result"]
    if plan.left_out and not plan.store:
        warn_last([_left_out_in_words(plan)])
    repeat_last(plan.store_warnings)
    # The replaced data of a host that is gone stays there, where no restore finds it.
    if plan.running_id or not all(part.get("NewHost") for part in plan.parts):
        show_replaced(plan.project, time)


def _left_out_in_words(plan: RestorePlan) -> str:
    return escaped(f"the restore has left out {', '.join(part['Volume'] for part in plan.left_out)}")


def require_complete(plan: RestorePlan) -> None:
    """Raises CliError if a restore from a read-only store has left out a volume or a backup. Such a volume has no
    earlier state of the same data, and is usually empty.
    """
    if plan.store and plan.left_out:
        raise CliError(f"{_left_out_in_words(plan)}, so the {project_noun()} has only a part of its data")


def show_replaced(project: str, time: str) -> None:
    """Prints the command that brings back the data that a restore has replaced."""
    note(f"The replaced data is kept with each volume, under a name that ends with {time}.")
    way_back = project_command(project, "restore", option("--replaced", time))
    note(f"  Bring it back: {way_back}")


def wait_until_restarted(client: Client, project: str) -> None:
    """Waits until the services that a restore has started again are up, and warns of the services that were
    stopped before it. Jobs are left out.
    """
    snapshot = take_snapshot(client, project)
    non_jobs = {
        name: service for name, service in snapshot.services.items() if not is_job(mode_of(service["Spec"]))
    }
    if stopped := sorted(name for name, service in non_jobs.items() if is_stopped(service)):
        start = in_quotes(project_command(project, "start"))
        warn_last([f"stopped as before: {', '.join(stopped)}; {start} starts them"])
    if names := sorted(name for name, service in non_jobs.items() if not is_stopped(service)):
        wait_until_up(client, project, names, snapshot, is_changed=True)

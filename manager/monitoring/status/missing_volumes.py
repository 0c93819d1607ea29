"""Finds the volumes whose data is no longer on their host, for the status. Pure."""

from collections.abc import Iterator

from msgspec.structs import replace

from pyswarm.common.command_lines import in_quotes
from pyswarm.common.types import Node, Volume
from pyswarm.common.types.copies import SetAside
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import instruction
from pyswarm.manager.resources.volume_records.claims import binds
from pyswarm.manager.resources.volume_records.copies import recoveries, removal_command
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.moved_paths import moved_since_restore
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.resources.volume_records.stopped import later_host_advice, tasks_using
from pyswarm.manager.resources.volume_records.stranded import hostname_of, is_needed


def missing_volumes(view: View) -> Iterator[tuple[Volume, Problem]]:
    """Yields each volume that is missing on its host, or has a newer copy on another host, together with its
    problem.

    The volumes of a node that is down or removed are left out, as they are part of that node's problem.
    """
    moved_to = {volume.id: hostname for volume, hostname in moved_since_restore(view)}
    for volume in view.volumes.values():
        if volume.id in moved_to and not is_gone(view, volume.node_id):
            yield volume, _moved_path_problem(view, volume, moved_to[volume.id])
            continue
        data = Dataset(volume)
        if is_gone(view, volume.node_id) or not (data.is_missing_on_host or _newer_node(view, volume) is not None):
            continue
        problem = _problem(view, volume)
        if data.is_missing_on_host and (mark := set_aside_of(volume)) is not None:
            yield volume, _reworded_for_set_aside(view, volume, mark, problem)
        else:
            yield volume, _reworded_for_path(view, volume, problem) if is_path(volume.spec.name) else problem


def _moved_path_problem(view: View, volume: Volume, later_hostname: str) -> Problem:
    """Returns the problem of a path that has moved to another host since the backup of a restored swarm."""
    return replace(
        _problem(view, volume),
        title=f"{volume.spec.name} is outdated on {hostname_of(view, volume)}",
        cause=f"The path has moved to {later_hostname} since the backup from which the swarm was restored. "
        f"{_effect_on_tasks(view, volume)}",
        remedy=instruction(later_host_advice(view, volume, later_hostname)),
        commands=(),
    )


def _reworded_for_set_aside(view: View, volume: Volume, mark: SetAside, problem: Problem) -> Problem:
    """Returns the problem of a missing volume reworded for a copy that was set aside."""
    ways = [f"{what} with {in_quotes(command)}" for what, command in recoveries(view, volume)]
    return replace(
        problem,
        title=f"The set-aside copy {volume.spec.name} is gone from {hostname_of(view, volume)}",
        cause=f"The copy had former data of {mark.name}, and was deleted on its host. No task uses the copy.",
        remedy=" ".join([*map(instruction, ways), "To have the swarm forget the copy, run the command below."]),
        commands=(removal_command(view, volume),),
    )


def _reworded_for_path(view: View, volume: Volume, problem: Problem) -> Problem:
    """Returns the problem of a missing volume reworded for a host path."""
    path, hostname = volume.spec.name, hostname_of(view, volume)
    if disk := volume.absent_inner_disk:
        cause = f"The file system at {disk} has a part of {path}, and is not mounted."
        first = f"Mount {disk} on {hostname}"
    elif volume.mount_point in ("", "/"):
        cause, first = "It was deleted or renamed, or another file system hides it.", "Put it back"
    else:
        cause = f"It was on the file system at {volume.mount_point}, which is not mounted or no longer has it."
        first = f"Mount {volume.mount_point} on {hostname} or put the data back"
    ways = [*recoveries(view, volume), ("start empty", removal_command(view, volume))]
    return replace(
        problem,
        title=f"{volume.absent_inner_disk or path} is missing on {hostname}",
        cause=f"{cause} {_effect_on_tasks(view, volume)}",
        remedy=" Or ".join(
            [
                f"{first}, and its tasks can start.",
                *(f"{what} with {in_quotes(command)}." for what, command in ways),
            ]
        ),
        commands=(),
    )


def _problem(view: View, volume: Volume) -> Problem:
    name, hostname, removal = volume.spec.name, hostname_of(view, volume), removal_command(view, volume)
    remedy = (
        "The volume has no standby or backup within reach. "
        "Put it back on its host, or run the command below to start empty."
    )
    command = removal
    if ways := recoveries(view, volume):
        (first, command), *others = ways
        rest = [
            *(f"{what} with {in_quotes(other)}" for what, other in others),
            f"start empty with {in_quotes(removal)}",
        ]
        if _newer_node(view, volume) is not None:
            rest = []
        remedy = " Or ".join([instruction(first), *(f"{way}." for way in rest)])
    return Problem(
        severity=Severity.ERROR if any(binds(view, claim) for claim in volume.claims) else Severity.WARNING,
        kind="volume",
        subject_id=volume.id,
        aspect="missing",
        name=on_host(hostname, name),
        title=f"Volume {name} is {'missing' if Dataset(volume).is_missing_on_host else 'outdated'} on {hostname}",
        cause=f"{_cause(view, volume)} {_effect_on_tasks(view, volume)}",
        remedy=remedy,
        commands=(command,),
    )


def _effect_on_tasks(view: View, volume: Volume) -> str:
    """Returns a sentence that says whether tasks wait for a missing or outdated volume."""
    if not is_needed(view, volume):
        return "No task waits for it now."
    if any(task.is_serving for task in tasks_using(view, volume)):
        return "Its running tasks go on, but new tasks would wait, rather than start without their data."
    return "Its tasks wait, rather than start without their data."


def _cause(view: View, volume: Volume) -> str:
    if _newer_node(view, volume) is not None:
        return (
            "The volume has moved or failed over without this swarm's knowledge, as happens after 'swarm restore'."
        )
    if any(node_id != volume.node_id for node_id in volume.found_on):
        return "It was deleted on its host, or moved after the backup from which the swarm was restored."
    if volume.found_on:
        return "It was deleted on its host, where somebody has made a new volume of that name."
    return "It was deleted on its host."


def _newer_node(view: View, volume: Volume) -> Node | None:
    return view.nodes.get(volume.replication.newer_node_id)

"""Decides which volumes a command may remove that does not name them: a prune, or ``compose down -v``. Pure.

1. Neither command takes a copy that is set aside, incoming, outdated or a standby.
2. A prune spares a volume in which a service keeps data. It also spares a damaged volume with a standby or
   backups, because these copies would be deleted or expire with the volume.
3. ``compose down -v`` takes only what was made for the project, and has neither been declared external nor moved
   out.
4. It spares the volume of a ``./directory``. Docker Compose never deletes a bind mount's files, so scripts rely on
   that.
5. It spares Docker Compose's volumes while the project is not the swarm's, as after a failed ``up --move-in``.
"""

from collections.abc import Mapping

from pyswarm.common.docker.labels import STACK_LABEL, has_label
from pyswarm.common.docker.ownership import EXTERNAL_VOLUME_LABEL, is_volume_of_compose
from pyswarm.common.types import VolumeInfo, VolumePrune
from pyswarm.common.types.copies import CopyState, Provenance, SetAsideReason
from pyswarm.common.types.volume import is_anonymous

_SET_ASIDE = {
    SetAsideReason.UNSENT: "the data that a failover has left behind",
    SetAsideReason.REPLACED: "the data that a restore has replaced",
    SetAsideReason.STANDBY: "the standby of a lost volume",
    SetAsideReason.DELETED: "the data of a deleted volume",
}
_NOT_CURRENT: dict[CopyState | None, str] = {
    CopyState.INCOMING: "the data of an unfinished operation",
    CopyState.OUTDATED: "the data that a failover has left behind",
    CopyState.STANDBY: "a standby",
}


def provenance_in_labels(labels: Mapping[str, str]) -> Provenance:
    """Returns what its labels say about a volume of which the managers have stored no provenance."""
    return Provenance(made_for=labels.get(STACK_LABEL, ""), is_external=EXTERNAL_VOLUME_LABEL in labels)


def passes_prune_filters(order: VolumePrune, name: str, labels: Mapping[str, str]) -> bool:
    """Returns whether the order to prune selects a volume with this name and these labels."""
    return (
        name not in order.keep
        and (not order.anonymous or is_anonymous(name, labels))
        and all(has_label(labels, text) for text in order.labels)
        and not any(has_label(labels, text) for text in order.without)
    )


def may_prune(volume: VolumeInfo, *, has_copies: bool) -> bool:
    """Returns whether a prune may remove the volume once no container uses it. ``has_copies`` says that the volume
    has a standby or a backup.
    """
    is_damaged = volume.usage is not None and volume.usage.is_damaged
    return not (_protected_copy(volume) or volume.claims or (is_damaged and has_copies))


def kept_by_project(volume: VolumeInfo, project: str, *, directory: str, is_in_swarm: bool) -> str:
    """Returns why ``compose down -v`` must not remove a volume with the project's label, as a clause such as
    "it is external". Empty if the volume may be removed.

    ``directory`` is the project's directory or file that the volume keeps, if any. ``is_in_swarm`` says that the
    project had services until now, or that the swarm has finished taking it over.
    """
    provenance = volume.provenance or Provenance()
    if copy := _protected_copy(volume):
        return f"it is {copy}"
    if provenance.is_external:
        return "it is external"
    if directory:
        return f"it has the data of {directory}"
    if volume.state is CopyState.MOVED_OUT:
        return "Docker Compose has taken it back"
    if not is_in_swarm and is_volume_of_compose(volume.name, volume.labels, project):
        return "Docker Compose has made it"
    if provenance.made_for != project:
        return "nothing shows that it was made for this project"
    return ""


def _protected_copy(volume: VolumeInfo) -> str:
    """Returns a phrase for a copy that only a command which names it may remove. Empty for any other volume."""
    if volume.set_aside is not None:
        return _SET_ASIDE[volume.set_aside.reason]
    return _NOT_CURRENT.get(volume.state, "")

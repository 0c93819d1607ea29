"""Decides which stack a volume belongs to, and keeps stacks from mounting each other's volumes. Pure.

- ``stack deploy`` begins a volume's name with the stack's name and ``_``. But ``shop_eu_data`` may be a volume of
  ``shop`` or of ``shop_eu``.
- So a volume belongs to the stack that has it: one of the stack's services mounts it, or the volume has the
  stack's label.
- If several stacks have a volume, the owner is the stack with the longest name that begins the volume's name.
- A user who is limited to certain stacks may mount only volumes of those stacks.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.recorded_paths import bound_path, is_within, source_of
from pyswarm.common.errors import AlreadyExists, PermissionDenied
from pyswarm.common.text import excerpt
from pyswarm.common.types import Mount, Service, ServiceSpec, TaskSpec, User, Volume, VolumeInfo
from pyswarm.common.types.backup import Backup
from pyswarm.manager.access.users.confined_stacks import confined_stacks, is_named_for_stack
from pyswarm.manager.access.users.patterns import Pattern, patterns_of
from pyswarm.manager.access.users.visibility import callers_view, sees, stacks_in_words
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.ownership import awaits_stack
from pyswarm.manager.resources.volume_records.paths import paths_on


class _StackVolumes(NamedTuple):
    """A stack, and a pattern (``names``) for the names of volumes that the stack mounts or may otherwise own.
    ``stack`` is empty for a service without a stack.
    """

    stack: str
    names: Pattern

    @property
    def rank(self) -> int:
        """The strength of the stack's claim to the volumes: the length of the stack's name if their names begin
        with it and ``_``, and else 0. The stack with the highest rank owns a volume, and rank 0 owns nothing.
        """
        return len(self.stack) if self.names.prefix.startswith(f"{self.stack}_") else 0


def mounted_volumes(spec: ServiceSpec) -> list[tuple[Mount, Pattern]]:
    """Returns the spec's mounts of named volumes, each with the pattern of the names that its source can expand
    to.
    """
    mounts = [
        mount for mount in spec.task_template.container_spec.mounts if mount.type == "volume" and mount.source
    ]
    return list(zip(mounts, patterns_of(tuple(mount.source for mount in mounts), spec), strict=True))


def require_own_volumes(
    user: User, spec: ServiceSpec, before: ServiceSpec | None, view: View, on_nodes: Sequence[VolumeInfo] = ()
) -> None:
    """Raises PermissionDenied if the user is limited to stacks, and a task of ``spec`` could mount a volume that
    does not belong to them.

    ``before`` is the service's spec before the change. ``on_nodes`` are the volumes that the nodes' Docker engines
    have listed, as ``view``, the swarm's state, does not have a record of every volume.
    """
    mounts = mounted_volumes(spec)
    if not user.stacks or not mounts:
        return
    prefixes = tuple(f"{stack}_" for stack in user.stacks)
    # Another service's `{{.Node.Hostname}}_data` would otherwise take every name.
    uses = {use for use in _uses(view, spec, before, on_nodes) if use.names.prefix.startswith(prefixes)}
    ranks: dict[Pattern, int] = {}
    for use in uses:
        if use.stack in user.stacks:
            ranks[use.names] = max(use.rank, ranks.get(use.names, 0))
    foreign = [use for use in (*uses, *_reserved_restores(view, user.stacks)) if use.stack not in user.stacks]
    suspected = _suspected_owners(view, on_nodes, user.stacks)
    for mount, names in mounts:
        rivals = (*foreign, *suspected) if _stack_label_of(mount) else foreign
        is_taken = any(use.rank >= ranks.get(names, 0) and use.names.overlaps(names) for use in rivals)
        if is_taken or not names.prefix.startswith(prefixes) or _stack_label_of(mount) not in ("", *user.stacks):
            raise PermissionDenied(
                f"user {user.name} may not use volume {excerpt(mount.source)}: it does not belong to "
                f"{stacks_in_words(user)}"
            )


def require_own_path(user: User | None, node_id: str, path: str, view: View) -> None:
    """Raises PermissionDenied if ``path`` is, contains or lies in a host path of that node which the swarm has
    recorded as a project's data, and whose record the user does not see.
    """
    if user is None:
        return
    for recorded, record in paths_on(view, node_id).items():
        if (is_within(path, recorded) or is_within(recorded, path)) and not sees(user, record, view):
            raise PermissionDenied(
                f"user {user.name} may not write to {excerpt(path)}: it does not belong to "
                f"{stacks_in_words(user)} alone"
            )


def path_for_caller(view: View, record: Volume) -> str:
    """Returns the host path of ``record`` for a message, or words in its place if the sender of the current
    request may not see that path.
    """
    return record.spec.name if record.id in callers_view(view).volumes else "a path of another stack"


def bound_mount(spec: ServiceSpec, before: ServiceSpec | None, view: View, on_nodes: Sequence[VolumeInfo]) -> str:
    """Returns the source of the first new mount in ``spec`` that may name a volume with the option ``o: bind``, or
    an empty string.

    Such a mount is in fact a bind mount, as an engine mounts an existing volume with the options that it has,
    whatever the mount says. The mounts of other services count too, as their tasks create such a volume on further
    nodes.
    """
    bound = {Pattern(volume.name) for volume in on_nodes if bound_path(volume.options)}
    bound.update(Pattern(record.spec.name) for record in view.volumes.values() if bound_path(record.spec.options))
    for service in view.services.values():
        bound.update(names for mount, names in mounted_volumes(service.spec) if source_of(mount))
    kept = {names for _, names in mounted_volumes(before)} if before is not None else set()
    for mount, names in mounted_volumes(spec):
        if names not in kept and any(names.overlaps(other) for other in bound):
            return mount.source
    return ""


def contested_volumes(view: View, spec: ServiceSpec, before: ServiceSpec | None) -> list[tuple[Mount, Pattern]]:
    """Returns the volume mounts of ``spec`` that ``before`` lacks, and that could take another stack's volume by
    its name. Each mount comes with the pattern of the names that its source can expand to.

    These are the mounts whose volume's name begins with ``STACK_`` for the spec's stack, if that stack is confined
    or the name could also be a confined stack's. A stack is confined if a user with the role operator is or was
    limited to it.

    An admin who names a volume ``shop_data`` in the stack ``backup`` asks for the volume of ``shop``. But
    ``shop_eu_data`` is ambiguous, as it is also what ``stack deploy`` calls the volume ``data`` of ``shop_eu``.
    """
    confined = confined_stacks(view)
    if not confined:
        return []
    prefixes = ("",) if spec.labels.get(STACK_LABEL) in confined else tuple(f"{stack}_" for stack in confined)
    kept = {names for _, names in mounted_volumes(before)} if before is not None else set()
    return [
        (mount, names)
        for mount, names in mounted_volumes(spec)
        if names not in kept and is_named_for_stack(names.prefix, spec) and names.prefix.startswith(prefixes)
    ]


def require_no_adoption(
    view: View, spec: ServiceSpec, before: ServiceSpec | None, on_nodes: Sequence[VolumeInfo] = ()
) -> None:
    """Raises AlreadyExists if a service newly mounts, as its own stack's, a volume that another stack owns, and a
    user with the role operator is or was limited to one of the two stacks. That user could then reach the other
    stack's data.

    A mount of an external volume is allowed, as the admin has asked for that volume, unless the mount would make
    this stack its owner. ``before`` is the service's spec before the change, and ``on_nodes`` are the volumes that
    the nodes have listed.
    """
    contested = contested_volumes(view, spec, before)
    if not contested:
        return
    stack, confined = spec.labels[STACK_LABEL], confined_stacks(view)
    uses = {use for use in _uses(view, spec, before, on_nodes) if use.rank}
    suspected = _suspected_owners(view, on_nodes, (stack,))
    for mount, names in contested:
        is_external = _stack_label_of(mount) != stack
        owners = sorted(use for use in (uses if is_external else uses | suspected) if use.names.overlaps(names))
        own = [use for use in owners if use.stack == stack]
        for owner in owners:
            if owner.stack == stack or not names.prefix.startswith(f"{owner.stack}_"):
                continue
            is_outranked = any(use.rank > owner.rank and use.names.overlaps(owner.names) for use in own)
            if is_outranked or confined.isdisjoint((stack, owner.stack)):
                continue
            if not is_external or len(stack) > owner.rank:
                can_share = owner not in uses or len(stack) < owner.rank
                raise AlreadyExists(
                    f"volume {excerpt(mount.source)} belongs to the stack {owner.stack}: choose another name, "
                    f"{'declare it as external, ' if can_share else ''}or remove it and the services that "
                    "have mounted it"
                )


def _uses(
    view: View, spec: ServiceSpec, before: ServiceSpec | None, on_nodes: Sequence[VolumeInfo]
) -> Iterator[_StackVolumes]:
    """Yields which stack has which volumes, before a service gets ``spec``. The sources are the specs of services
    and of their tasks, and the labels of volumes.

    ``view`` may already show the change, so ``before`` stands in for that service's spec.
    """
    others = [service.spec for service in view.services.values() if service.spec.name != spec.name]
    # An automatic rollback restores the previous spec without any check.
    previous = [service.previous_spec for service in view.services.values()]
    for other in filter(None, (before, *others, *previous, *_running_specs(view))):
        yield from (_StackVolumes(other.labels.get(STACK_LABEL, ""), names) for _, names in mounted_volumes(other))
    stored = ((volume.spec.name, volume.spec.labels) for volume in view.volumes.values())
    for name, labels in (*stored, *((volume.name, volume.labels) for volume in on_nodes)):
        if stack := labels.get(STACK_LABEL):
            yield _StackVolumes(stack, Pattern(name))


def _running_specs(view: View) -> Iterator[ServiceSpec]:
    """Yields service specs that describe the tasks which have mounts and have not ended. An update that stalls
    keeps old tasks for any length of time.
    """
    last: dict[str, tuple[TaskSpec, dict[str, str]]] = {}
    for task in view.tasks.values():
        if not task.spec.container_spec.mounts or task.status.state.ended:
            continue
        # Most tasks have the same spec as the previous task of their service.
        if last.get(task.service_id) != (task.spec, task.service_labels):
            last[task.service_id] = task.spec, task.service_labels
            yield ServiceSpec(name=task.service_name, labels=task.service_labels, task_template=task.spec)


def _suspected_owners(view: View, on_nodes: Sequence[VolumeInfo], own_stacks: Sequence[str]) -> set[_StackVolumes]:
    """Returns the stacks that may own a volume in ``on_nodes`` that has no stack label, each with that volume's
    name.

    A stack counts if the volume's name begins with ``STACK_``, the stack is not among ``own_stacks``, and a user
    with the role operator is or was limited to it. That user could have filled the volume.

    Callers hold the result only against mounts that have a stack label, as such a mount's own volume would have
    the label too. An admin creates external volumes without it.
    """
    others = confined_stacks(view).difference(own_stacks)
    # The record of a restored volume has its stack's label, unless no stack's service has used the volume.
    restored = (record for record in view.volumes.values() if Dataset(record).is_from_restore)
    known = {(v.node_id, v.spec.name) for v in restored if not (awaits_stack(v) and v.claims)}
    unlabelled = {v.name for v in on_nodes if not v.labels.get(STACK_LABEL) and (v.node_id, v.name) not in known}
    # Each part of a name before an underscore may be the name of a stack.
    candidates = ((name[:at], name) for name in unlabelled for at, char in enumerate(name) if char == "_")
    return {_StackVolumes(stack, Pattern(name)) for stack, name in candidates if stack in others}


def _reserved_restores(view: View, own_stacks: Sequence[str]) -> Iterator[_StackVolumes]:
    """Yields each restored volume that belongs to no stack yet, with the stack for which its name is reserved: the
    longest that begins the name, among ``own_stacks`` and the stacks that the swarm knows of.

    An admin who restores a copy as ``shop_eu_copy`` does not mean to show it to the users of ``shop``. A stack
    without services counts too, because its data is usually restored before it is deployed again.
    """
    if not (awaiting := list(filter(awaits_stack, view.volumes.values()))):
        return
    labelled: list[Service | Volume | Backup] = [*view.services.values(), *view.volumes.values()]
    labelled += view.backups.values()
    stacks = {*own_stacks, *confined_stacks(view), *(each.spec.labels.get(STACK_LABEL, "") for each in labelled)}
    for volume in awaiting:
        if fitting := [stack for stack in stacks if stack and volume.spec.name.startswith(f"{stack}_")]:
            yield _StackVolumes(max(fitting, key=len), Pattern(volume.spec.name))


def _stack_label_of(mount: Mount) -> str:
    """Returns the stack that the mount's volume labels name, or an empty string."""
    return mount.volume_options.labels.get(STACK_LABEL, "") if mount.volume_options is not None else ""

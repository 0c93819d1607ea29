"""Which stack a volume belongs to. Pure.

``stack deploy`` begins a volume's name with the stack's and ``_``, but ``shop_eu_data`` may be of ``shop`` or of
``shop_eu``. It belongs to the one that has it: in a service, or by the label of a volume that remains.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import AlreadyExists, PermissionDenied
from pyswarm.common.text import excerpt
from pyswarm.common.types import Mount, ServiceSpec, User, VolumeInfo
from pyswarm.manager.access.patterns import Pattern, patterns_of
from pyswarm.manager.access.visibility import has_limited_operator, stacks_in_words
from pyswarm.manager.state import View


class _Use(NamedTuple):
    """A stack has volumes of these names. It is empty for a service without one."""

    stack: str
    names: Pattern

    @property
    def rank(self) -> int:
        """Of the stacks that have a volume, that with the highest rank owns it; 0 owns nothing."""
        return len(self.stack) if self.names.prefix.startswith(f"{self.stack}_") else 0


def mounted_volumes(spec: ServiceSpec) -> list[tuple[Mount, Pattern]]:
    """The mounts of named volumes, each with the names that it can expand to."""
    mounts = [
        mount for mount in spec.task_template.container_spec.mounts if mount.type == "volume" and mount.source
    ]
    return list(zip(mounts, patterns_of(tuple(mount.source for mount in mounts), spec), strict=True))


def require_own_volumes(
    user: User, spec: ServiceSpec, before: ServiceSpec | None, view: View, on_nodes: Iterable[VolumeInfo] = ()
) -> None:
    """Raises PermissionDenied if a task of ``spec`` could mount a volume that is not of the user's stacks.
    ``on_nodes`` are volumes that engines have, of which the store knows only those that keep data on a host."""
    mounts = mounted_volumes(spec)
    if not user.stacks or not mounts:
        return
    prefixes = tuple(f"{stack}_" for stack in user.stacks)
    labelled = (_Use(v.labels[STACK_LABEL], Pattern(v.name)) for v in on_nodes if v.labels.get(STACK_LABEL))
    # Another service's `{{.Node.Hostname}}_data` would otherwise take every name.
    uses = {use for use in (*_uses(view, spec, before), *labelled) if use.names.prefix.startswith(prefixes)}
    ranks: dict[Pattern, int] = {}
    for use in uses:
        if use.stack in user.stacks:
            ranks[use.names] = max(use.rank, ranks.get(use.names, 0))
    foreign = [use for use in uses if use.stack not in user.stacks]
    for mount, names in mounts:
        is_taken = any(use.rank >= ranks.get(names, 0) and use.names.overlaps(names) for use in foreign)
        if is_taken or not names.prefix.startswith(prefixes) or _label_of(mount) not in ("", *user.stacks):
            raise PermissionDenied(
                f"user {user.name} may not use volume {excerpt(mount.source)}: it does not belong to "
                f"{stacks_in_words(user)}"
            )


def require_no_adoption(view: View, spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Raises AlreadyExists if a service newly mounts as its stack's own a volume that another stack owns, whose
    operators could read and change the data. An external volume of another stack is what the admin asked for."""
    stack = spec.labels.get(STACK_LABEL, "")
    if not stack:
        return
    kept = {names for _, names in mounted_volumes(before)} if before is not None else set()
    new = [(mount, names) for mount, names in mounted_volumes(spec) if names not in kept]
    owners = {use for use in _uses(view, spec, before) if use.rank} if new else set()
    for mount, names in new:
        owner = max((use for use in owners if use.names.overlaps(names)), key=lambda use: use.rank, default=None)
        if owner is None or owner.stack == stack or not names.prefix.startswith(f"{owner.stack}_"):
            continue
        if not (has_limited_operator(view, owner.stack) or has_limited_operator(view, stack)):
            continue
        if _label_of(mount) == stack or _Use(stack, names).rank > owner.rank:
            raise AlreadyExists(
                f"volume {excerpt(mount.source)} belongs to the stack {owner.stack}: choose another name, or "
                "remove that volume and its mounts"
            )


def _uses(view: View, spec: ServiceSpec, before: ServiceSpec | None) -> Iterator[_Use]:
    """What all stacks have before a service gets ``spec``. The view may already show the change."""
    others = [service.spec for service in view.services.values() if service.spec.name != spec.name]
    for other in others if before is None else (before, *others):
        yield from (_Use(other.labels.get(STACK_LABEL, ""), names) for _, names in mounted_volumes(other))
    for volume in view.volumes.values():
        if stack := volume.spec.labels.get(STACK_LABEL):
            yield _Use(stack, Pattern(volume.spec.name))


def _label_of(mount: Mount) -> str:
    return mount.volume_options.labels.get(STACK_LABEL, "") if mount.volume_options is not None else ""

"""Limits the disk space that a user who is limited to certain stacks may reserve for volumes with a fixed size.
The limit is called the user's allowance. Pure.

All volumes of the user's stacks count, whoever made them. So do the volumes that the stacks' services are yet to
get.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import PermissionDenied
from pyswarm.common.services.colocation import follows
from pyswarm.common.types import Service, User, Volume
from pyswarm.common.types.conversion import CONVERSION, ConversionData
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.settings import own_options, with_options
from pyswarm.manager.access.users.visibility import stacks_in_words
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.managed import volumes_of_slot

#: For how many slots of a service the names of volumes are worked out. Each further slot counts as if it had
#: volumes of its own.
_MAX_SLOTS = 64


class _Demand(NamedTuple):
    """The volumes of one name that services may need. ``size_bytes`` is the disk space that each of them reserves,
    and ``copies`` is how many such volumes there may be.
    """

    size_bytes: int = 0
    copies: int = 0


def require_allowance(user: User | None, view: View, more_bytes: int = 0) -> None:
    """Raises PermissionDenied if the volumes of the user's stacks, plus ``more_bytes``, reserve more disk space
    than the user is allowed.

    Volumes that the stacks' services are yet to get count too. Nothing is checked if the user is None or is not
    limited to stacks.
    """
    if user is None or not user.stacks:
        return
    services = (s for s in view.services.values() if s.spec.labels.get(STACK_LABEL) in user.stacks)
    volumes = (volume for volume in _as_converted(view) if Dataset(volume).owners.is_charged_to(user.stacks))
    total = _reserved_bytes(volumes, _demands(services, view)) + more_bytes
    if total > user.volume_allowance_bytes:
        raise PermissionDenied(
            f"the volumes of {stacks_in_words(user)} would have {human_bytes(total)}, and user {user.name} has "
            f"an allowance of {human_bytes(user.volume_allowance_bytes)}; "
            f"{quoted_command('pyswarm user update', user.name, option('--volume-allowance', 'SIZE'))} by an "
            "admin raises it"
        )


def needs_more_space(old: Service | None, new: Service, view: View) -> bool:
    """Returns whether changing a service from ``old`` to ``new`` may lead to more or larger volumes with a fixed
    size, for which disk space is reserved. ``old`` is None for a new service.
    """
    before = _demands([old] if old is not None else [], view)
    pairs = ((demand, before.get(name, _Demand())) for name, demand in _demands([new], view).items())
    return any(now.size_bytes > was.size_bytes or now.copies > was.copies for now, was in pairs)


def _as_converted(view: View) -> Iterator[Volume]:
    """Yields all stored volumes. An ordinary volume that is being converted to a volume with a fixed size is
    yielded with the settings that it will have afterwards.
    """
    running = (op for op in view.operations.values() if op.spec.kind == CONVERSION and not op.state.ended)
    planned = {op.spec.volumes: msgspec.msgpack.decode(op.data, type=ConversionData).settings for op in running}
    return (replace(v, settings=planned.get((v.id,), v.settings)) for v in view.volumes.values())


def _demands(services: Iterable[Service], view: View) -> dict[str, _Demand]:
    """Returns, by volume name, the volumes with a fixed size that the services may come to have: the disk space
    that each reserves, and how many volumes of that name there may be on all nodes.
    """
    found: dict[str, _Demand] = {}
    nodes = max(len(view.nodes), 1)
    for service in services:
        if not service.managed_volumes:
            continue
        slots = _slot_count(service)
        # Tasks that do not follow their data may leave a volume on each node.
        copies = nodes if service.spec.mode.is_global or not follows(service.spec.pyswarm) else 1
        for slot in range(1, min(slots, _MAX_SLOTS) + 1):
            for volume in volumes_of_slot(service, service.spec, slot):
                known = found.get(volume.name, _Demand())
                # The last slot that is worked out also stands for all further slots.
                further_copies = (slots - _MAX_SLOTS) * copies if slot == _MAX_SLOTS else 0
                total_copies = min(known.copies + copies + further_copies, nodes + further_copies)
                settings = with_options(VolumeSettings(), own_options(volume.options))
                size_bytes = max(known.size_bytes, settings.reserved_bytes)
                found[volume.name] = _Demand(size_bytes, total_copies)
    return {name: demand for name, demand in found.items() if demand.size_bytes}


def _slot_count(service: Service) -> int:
    mode = service.spec.mode
    if mode.replicated_job is not None:
        return mode.replicated_job.total_completions or 1
    if mode.replicated is not None:
        return mode.replicated.replicas or 0
    return 1


def _reserved_bytes(volumes: Iterable[Volume], demands: dict[str, _Demand]) -> int:
    """Returns the disk space that the ``volumes`` reserve, plus the space for those volumes in ``demands`` that do
    not exist yet.

    ``demands`` has the size and the number of the volumes that services may need, by name. An existing volume
    counts with the demanded size if that is larger.
    """
    total, missing = 0, {name: demand.copies for name, demand in demands.items()}
    for volume in volumes:
        name, size_bytes = volume.spec.name, volume.settings.reserved_bytes
        if missing.get(name):
            missing[name] -= 1
            size_bytes = max(size_bytes, demands[name].size_bytes)
        total += size_bytes
    return total + sum(copies * demands[name].size_bytes for name, copies in missing.items())

"""Names volumes and host paths for people, and orders lists of them. Pure.

1. An anonymous volume is called by its service and mount, such as ``shop_redis: /data``. Commands need its name.
2. A list begins with the largest data. The managers know a volume's size from its newest backup.
"""

import re
from collections.abc import Iterable

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.volume import ImageMount
from pyswarm.common.volumes.derived_names import anonymous_name, possible_targets
from pyswarm.manager.consensus.state import View


def display_name(view: View, volume: Volume) -> str:
    """Returns what a text calls the volume."""
    mount = volume.spec.image_mount or _anonymous_mount(view, volume)
    return volume.spec.name if mount is None else mount.display_name


def with_display_names(view: View, refs: str) -> str:
    """Returns a text such as ``h1/a, b``, which names an operation's volumes, with their ``display_name``."""

    def renamed(found: re.Match[str]) -> str:
        names = (display_name(view, volume) for volume in view.volumes.named(found[0]))
        return next((name for name in names if name != found[0]), found[0])

    return re.sub(r"[\w.-]+", renamed, refs)


def _anonymous_mount(view: View, volume: Volume) -> ImageMount | None:
    """Returns where the volume is mounted if it is an anonymous volume of a Compose file, and otherwise None."""
    stem, _, slot = volume.spec.name.rpartition(".")
    if not slot.isdecimal():
        return None
    project = volume.spec.labels.get(STACK_LABEL, "")
    for claim in volume.claims:
        name = claim.service_name
        if (service := view.services.get(claim.service_id)) is not None:
            project = service.spec.labels.get(STACK_LABEL, "")
            targets = [mount.target for mount in service.spec.task_template.container_spec.mounts]
        else:
            targets = list(possible_targets(stem, name))
        for target in targets:
            if stem == anonymous_name(project, name.removeprefix(f"{project}_"), target):
                return ImageMount(service_name=name, slot=int(slot), target=target)
    return None


def backed_up_bytes(backups: Iterable[Backup]) -> dict[str, int]:
    """Returns the size of the files in each volume's newest backup, by the volume's ``uid``."""
    by_age = sorted(backups, key=lambda backup: backup.started_at)
    return {backup.repository.volume_id: backup.snapshot.size_bytes for backup in by_age}


def largest_first(view: View, volumes: Iterable[Volume]) -> list[Volume]:
    """Returns the volumes by falling size, and then by name. Without a backup, a volume's fixed size counts."""
    sizes = backed_up_bytes(view.backups.values())
    return sorted(
        volumes, key=lambda volume: (-sizes.get(volume.uid, volume.settings.size_bytes), volume.spec.name)
    )


def display_names(view: View, volumes: Iterable[Volume]) -> list[str]:
    """Returns the ``display_name`` of each volume, the largest volume first."""
    return [display_name(view, volume) for volume in largest_first(view, volumes)]

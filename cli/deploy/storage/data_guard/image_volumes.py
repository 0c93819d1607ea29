"""Tells which services stay on their hosts because of data in a ``VOLUME`` of their image. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.cluster.notices import ProjectNotice
from pyswarm.common.docker.labels import IMAGE_VOLUME_LABEL, IMAGE_VOLUMES_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot

_KEPT = (
    "keeps data in {path}, a VOLUME of its image, and so stays on {host}; "
    f"if that may be lost, give it the label {IMAGE_VOLUMES_LABEL}: cache"
)


def kept_with_data(snapshot: ProjectSnapshot, names: Iterable[str]) -> Iterator[ProjectNotice]:
    """Yields a notice for each of the named services that stays on its hosts, as it has data in its image's
    ``VOLUME``.
    """
    for name in names:
        service = snapshot.services.get(name)
        if service is None or service["Spec"]["Labels"].get(IMAGE_VOLUMES_LABEL) == "cache":
            continue
        newest = {task.get("Slot") or task.get("NodeID"): task for task in snapshot.current_tasks(service)}
        hostnames, targets = set(), set()
        for task in newest.values():
            for mount in task["Spec"]["ContainerSpec"].get("Mounts") or ():
                if IMAGE_VOLUME_LABEL in ((mount.get("VolumeOptions") or {}).get("Labels") or {}):
                    hostnames.add(snapshot.hostname(task))
                    targets.add(mount["Target"])
        if targets:
            hosts = ", ".join(sorted(filter(None, hostnames)))
            paths = ", ".join(sorted(filter(None, targets)))
            yield ProjectNotice(name, _KEPT, (("path", paths), ("host", hosts or "its host")))

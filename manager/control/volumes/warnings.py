"""Warns if creating or updating a service may harm its data. Docker does that silently."""

from collections.abc import Collection, Iterable, Iterator

from msgspec.structs import replace

from pyswarm.common.docker.databases import anonymous_database_paths
from pyswarm.common.docker.image_volumes import (
    added_volumes,
    clean_path,
    is_cache,
    keeps_image_volumes,
    mounted_paths,
)
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL, PROJECT_LABEL
from pyswarm.common.docker.unnamed_data import is_anonymous_on_disk, keeps_unnamed_data
from pyswarm.common.docker.update_order import START_FIRST, update_order
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.recent import remember
from pyswarm.common.text import excerpt
from pyswarm.common.types import ImageQuery, Service
from pyswarm.common.types.container import Mount
from pyswarm.common.types.service import TakeoverStage
from pyswarm.manager.access.users import callers_view
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.lasting_data import lasting_databases
from pyswarm.manager.resources.volume_records.mounts import outlives_task
from pyswarm.manager.volume_data.synchronous.warnings import kept_standbys, service_warnings
from pyswarm.proto.queries import IMAGE_VOLUMES

#: How many nodes are asked for the volumes of an image, and how long a user waits for them.
MAX_ASKED, ANSWER_TIMEOUT_S = 10, 0.5
_MAX_SHOWN = 5
_MAX_REMEMBERED_IMAGES = 1000


class VolumeWarnings:
    """Collects the warnings about a service's volumes after the service was created or updated. Runs on the leader
    only.
    """

    def __init__(self, store: Store, queries: QueryBroker) -> None:
        self._store = store
        self._queries = queries
        #: The ``VOLUME`` paths of images that are pinned to one content, by the image's name and key.
        #: Those of other images count only during one deployment, whose token is the third part of the key.
        self._declared: dict[tuple[str, str, str], list[str]] = {}

    async def of(self, service: Service, former: Service | None, deployment: str = "") -> list[str]:
        """Returns the warnings about the volumes of a service that was just created, or updated from ``former``.
        ``deployment`` is the token of the deployment that has done so, if any.

        A job service gets no warnings, and neither does an update that only scales the service.
        """
        if service.spec.mode.is_job or (former is not None and _is_scaled(former, service)):
            return []
        found = list(service_warnings(callers_view(self._store.view), service, former))
        declared = await self._image_volumes(service, deployment)
        written = _image_mounts(self._store.view, service)
        found += order_warnings(service, written)
        if PROJECT_LABEL in service.spec.labels:
            return [*found, *volume_warnings(service, ()), *_image_volume_warnings(service, declared, written)]
        kept = _brought_paths(self._store.view, service)
        if keeps_unnamed_data(service.spec):
            kept |= anonymous_database_paths(service.spec.task_template.container_spec, declared)
        return found + volume_warnings(service, declared, kept)

    def of_rollback(self, service: Service) -> list[str]:
        """Returns the warnings about the volumes of a service that was just rolled back."""
        view = self._store.view
        return [
            *kept_standbys(callers_view(view), service),
            *order_warnings(service, _image_mounts(view, service)),
        ]

    async def _image_volumes(self, service: Service, deployment: str) -> list[str]:
        """Returns the paths that the service's image declares with ``VOLUME``. The list is empty if none of the
        nodes that are asked has the image.

        The nodes are not asked again about a pinned image on which they have agreed, nor about any image during
        the same ``deployment``.
        """
        view, image, key = self._store.view, service.spec.image, service.spec.pyswarm.image_key
        for scope in ("", deployment):
            if (image, key, scope) in self._declared:
                return self._declared[image, key, scope]
        used = {task.node_id for task in view.tasks.by_service(service.id)}
        nodes = [node for node_id in self._queries.listening() if (node := view.nodes.get(node_id)) is not None]
        nodes.sort(key=lambda node: (node.manager_status is None, node.id not in used))
        query = ImageQuery(name=image, key=key)
        requests = {node.id: query for node in nodes[:MAX_ASKED]}
        try:
            answers = await self._queries.ask_all(IMAGE_VOLUMES, requests, at_most_s=ANSWER_TIMEOUT_S)
        except PyswarmError:
            # The service is stored already, so the request must not fail for the sake of a warning.
            return []
        declared = [paths for paths in map(answers.replies.get, requests) if paths is not None]
        found = declared[0] if declared else []
        is_agreed = bool(declared) and not answers.failed and all(paths == found for paths in declared)
        is_lasting = is_agreed and bool(key or "@" in image)
        if is_lasting or deployment:
            remember(self._declared, (image, key, "" if is_lasting else deployment), found, _MAX_REMEMBERED_IMAGES)
        return found


def _brought_paths(view: View, service: Service) -> set[str]:
    """Returns the paths of the anonymous volumes that a service has brought from Docker Swarm, and keeps."""
    if service.move_in is TakeoverStage.NONE or is_cache(
        service.spec.labels, service.spec.task_template.container_spec
    ):
        return set()
    mounts = (volume.spec.image_mount for volume in view.volumes.values())
    return {mount.target for mount in mounts if mount is not None and mount.service_id == service.id}


def volume_warnings(service: Service, image_volumes: Collection[str], kept: Collection[str] = ()) -> list[str]:
    """Returns warnings about a service's anonymous volumes. ``image_volumes`` are the paths that its image
    declares with ``VOLUME``, and ``kept`` those whose volumes have records. Pure.
    """
    mounts = service.spec.task_template.container_spec.mounts
    writable = [mount for mount in mounts if mount.type == "volume" and not mount.read_only]
    mounted = {clean_path(mount.target) for mount in mounts}
    # For each path, the words that say where its volume comes from.
    anonymous = {}
    for path in sorted(map(clean_path, image_volumes)):
        if path not in mounted:
            anonymous[path] = " (a VOLUME of the image)"
    for mount in writable:
        if is_anonymous_on_disk(mount):
            anonymous[clean_path(mount.target)] = ""
    if not keeps_unnamed_data(service.spec):
        risk = "every update and restart replaces it with an empty one"
    elif update_order(service.spec) == START_FIRST:
        risk = "it gets no backups, and with the order start-first every update replaces it with an empty one"
    else:
        risk = "it gets no backups, and starts empty on another host"
    return [
        f"service {service.spec.name} has an anonymous volume at {excerpt(path)}{origin}: {risk}. "
        "To keep the data, mount a named volume at exactly that path"
        for path, origin in [item for item in anonymous.items() if item[0] not in kept][:_MAX_SHOWN]
    ]


def _image_volume_warnings(
    service: Service, image_volumes: Collection[str], written: Iterable[Mount]
) -> Iterator[str]:
    """Yields a warning that a Compose service will stay on its node once it writes to a ``VOLUME`` of its image.

    The mounts in ``written`` have data already. They get no warning, as ``compose up`` itself names them.
    """
    container = service.spec.task_template.container_spec
    if not keeps_image_volumes(service.spec.labels, container):
        return
    known = mounted_paths(container) | {mount.target for mount in written}
    if paths := sorted(set(map(clean_path, image_volumes)) - known):
        yield (
            f"once {service.spec.name} writes to {', '.join(map(excerpt, paths[:_MAX_SHOWN]))}, a VOLUME of its "
            f"image, it stays on that host, unless it has the label {IMAGE_VOLUMES_LABEL}: cache"
        )


def order_warnings(service: Service, image_mounts: Iterable[Mount] = ()) -> Iterator[str]:
    """Yields what the order start-first means for a service's data: a database stops first all the same, and any
    other writable volume gets two writers. ``image_mounts`` are the mounts that the service's tasks have for the
    ``VOLUME`` paths of their image. Pure.
    """
    spec = service.spec
    # With a fixed port of the host or a fixed address, the old task stops first whatever the order is.
    if service.endpoint.exclusive_part:
        return
    configs = (("update", spec.update_config), ("rollback", spec.rollback_config))
    changes = [change for change, config in configs if config is not None and config.order == START_FIRST]
    container = spec.task_template.container_spec
    container = replace(container, mounts=(*container.mounts, *image_mounts))
    if changes and (found := next(lasting_databases(container), None)):
        mount, database = found
        yield (
            f"service {spec.name} has the {' and '.join(changes)} order start-first, but its old task stops "
            f"first, because two writers would corrupt the data of {database} at {excerpt(mount.target)}"
        )
        return
    names = (m.source for m in container.mounts if m.type == "volume" and not m.read_only and outlives_task(m))
    if shown := ", ".join(map(excerpt, list(dict.fromkeys(names))[:_MAX_SHOWN])):
        for change in changes:
            yield (
                f"service {spec.name} has the {change} order start-first: the old and the new task write to "
                f"volume {shown} at the same time, which can corrupt a database. Use stop-first, or mount it "
                "read-only"
            )


def _image_mounts(view: View, service: Service) -> list[Mount]:
    """Returns the mounts that the service's tasks have for ``VOLUME`` paths of their image, one for each path."""
    if is_cache(service.spec.labels, service.spec.task_template.container_spec):
        return []
    written = dict(item for task in view.tasks.by_service(service.id) for item in added_volumes(task.spec).items())
    return [Mount(type="volume", source=name, target=path) for path, name in written.items()]


def _is_scaled(former: Service, service: Service) -> bool:
    """Returns whether an update changes the number of replicas, but neither the task template nor the settings for
    updates and rollbacks.
    """
    old, new = former.spec, service.spec
    return old.mode != new.mode and all(
        getattr(old, field) == getattr(new, field)
        for field in ("task_template", "update_config", "rollback_config")
    )

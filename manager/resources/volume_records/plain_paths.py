"""Decides in which paths of its host a service outside Compose projects keeps data. Pure.

1. A replica that writes to a path stays on its host while that host can take it (``unnamed_volumes.py``).
2. If the service's constraints name one host, its paths are recorded once a task runs there
   (``volume_data/databases.py``). The service's ``pyswarm.path.TARGET`` labels apply as in a project.
3. Neither holds for a path without users' data, for a path with a template, or for a service that is global, a
   job or a cache, or has more replicas than one host may run.
"""

from collections.abc import Iterator
from contextlib import suppress

from pyswarm.common.docker.host_paths import may_hold_data, why_left_out
from pyswarm.common.docker.path_labels import EXCLUDE, PATH_LABEL_PREFIX
from pyswarm.common.docker.recorded_paths import MAX_PATHS, PathUse, normalized, source_of
from pyswarm.common.docker.templates import has_template
from pyswarm.common.docker.unnamed_data import keeps_unnamed_data
from pyswarm.common.domains.labels import labels_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.colocation import needs_several_hosts
from pyswarm.common.services.path_options import path_options
from pyswarm.common.types import ServiceSpec


def writes_to_host(spec: ServiceSpec) -> bool:
    """Returns whether the service writes data to a path of its host, and has not declared that data a cache."""
    return any(use.is_written and use.options.get("cache") != "true" for _, use, _ in _mounted(spec))


def recordable_paths(spec: ServiceSpec) -> dict[str, PathUse]:
    """Returns how the service uses each mounted path that the swarm can back up, and that no label excludes."""
    mounted = sorted(_mounted(spec), key=lambda found: (found[0], found[1].is_written))
    excluded = {path for path, _, is_excluded in mounted if is_excluded}
    uses = {path: use for path, use, _ in mounted if path not in excluded and not why_left_out(path)}
    return dict(list(uses.items())[:MAX_PATHS])


def _mounted(spec: ServiceSpec) -> Iterator[tuple[str, PathUse, bool]]:
    """Yields each mounted path that may have data, with how the service uses it and whether a label excludes it
    from backups. A label with an invalid value is ignored.
    """
    template = spec.task_template
    if not template.container_spec.mounts or not keeps_unnamed_data(spec):
        return
    if needs_several_hosts(spec.replicas, template.placement.max_replicas):
        return
    labels = {
        normalized(key.removeprefix(PATH_LABEL_PREFIX)): text.strip()
        for key, text in labels_of(spec).items()
        if key.startswith(PATH_LABEL_PREFIX)
    }
    for mount in template.container_spec.mounts:
        path, label = source_of(mount), labels.get(normalized(mount.target))
        if path in ("", "/") or has_template(path) or not may_hold_data(path):
            continue
        use = PathUse(is_written=not mount.read_only)
        if label and label != EXCLUDE:
            with suppress(InvalidArgument):
                use = PathUse(options=path_options(label))
        yield path, use, label == EXCLUDE

"""Decides whether changes of the overlay map may wait for the next write to etcd. Pure.

Each write makes every host update its networks. While many tasks of a large service are started or replaced, two
kinds of change can share a later write, because no request depends on them:

- A task whose own names resolve already becomes ready. Many other tasks of the service take its traffic meanwhile.
- The endpoint of a task that was withdrawn earlier is deleted.

Any other change is written at once, together with all changes that wait. So hosts never learn of a withdrawal
before they learn of the replacement. The last tasks of a burst do not wait either.
"""

from collections.abc import Iterable, Mapping

import msgspec

from pyswarm.common.types import Task
from pyswarm.manager.consensus.state import View
from pyswarm.overlay.etcd.model import EndpointEntry, EntryKey, OverlayState

#: A service has a burst while hosts know so many of its tasks as ready, and so many others are not ready.
MIN_READY_TASKS, MIN_UNREADY_TASKS = 20, 3


def may_wait(changed: Mapping[EntryKey, object], present: OverlayState, view: View) -> bool:
    """Returns whether there are changes, and all of them may wait. ``changed`` holds the previous values of the
    changed entries, and ``present`` all current entries.
    """
    services_on_networks = set()
    for before in changed.values():
        if not isinstance(before, EndpointEntry) or not _is_routine(before, present):
            return False
        services_on_networks.add((before.service_id, before.network_id))
    for service_id, network_id in services_on_networks:
        if not service_id or not _has_burst(view.tasks.by_service(service_id), network_id, changed, present):
            return False
    return bool(changed)


def _is_routine(before: EndpointEntry, present: OverlayState) -> bool:
    after = present.endpoints.get((before.network_id, before.endpoint_id))
    if before.started:
        return after == msgspec.structs.replace(
            before, ready=True, started=msgspec.UNSET, open_to_peers=msgspec.UNSET
        )
    return after is None and not before.ready


def _has_burst(
    tasks: Iterable[Task], network_id: str, changed: Mapping[EntryKey, object], present: OverlayState
) -> bool:
    ready_count = unready_count = 0
    for task in tasks:
        endpoint = present.endpoints.get((network_id, task.id))
        if endpoint is None or endpoint.away or ("endpoints", (network_id, task.id)) in changed:
            continue
        if endpoint.ready:
            ready_count += 1
        else:
            unready_count += 1
    return ready_count >= MIN_READY_TASKS and unready_count >= MIN_UNREADY_TASKS

"""Tells the dashboard's page whether a restart or a rollback may take a service down."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from pyswarm.cli.dashboard.request import PageRequest, PageRoute
from pyswarm.cli.tasks.canaries import canary_slots, has_canaries
from pyswarm.cli.tasks.states import is_running, is_wanted_running, slot_of
from pyswarm.common.docker.databases import database_mounts
from pyswarm.common.docker.update_order import START_FIRST, STOP_FIRST, rollback_order, update_order
from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.published_ports import ports_of
from pyswarm.common.types import ContainerSpec, Endpoint, ServiceSpec, UpdateConfig

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Task


def downtime(request: PageRequest) -> Any:
    """Returns the warnings of the service that the URL's path names."""
    with request.swarm.client() as client:
        service = client.one("services", request.params["ref"])
        return downtime_warnings(service, client.listed("tasks", {"service": [service["ID"]]}))


def downtime_warnings(service: Service, tasks: Sequence[Task]) -> dict[str, str]:
    """Returns a sentence for a ``Restart`` and one for a ``Rollback``. A sentence is empty if the service stays
    up.
    """
    spec = msgspec.convert(service["Spec"], ServiceSpec)
    running = [task for task in tasks if is_running(task) and is_wanted_running(task)]
    if spec.mode.is_job or not running:
        return {"Restart": "", "Rollback": ""}
    rollback = ""
    if "PreviousSpec" in service:
        previous = msgspec.convert(service["PreviousSpec"], ServiceSpec)
        is_same = means_same(spec.task_template, previous.task_template) and ports_of(spec) == ports_of(previous)
        has_stable = has_canaries(service) and any(slot_of(task) not in canary_slots(service) for task in running)
        if not (previous.mode.is_global or previous.replicas):
            rollback = f"The previous spec has no replicas, so {spec.name} will be down."
        elif not (is_same or has_stable):
            rollback = _warning(previous, running, is_rollback=True)
    return {"Restart": _warning(spec, running, is_rollback=False), "Rollback": rollback}


def _warning(spec: ServiceSpec, running: Sequence[Task], *, is_rollback: bool) -> str:
    """Returns a warning if a change to ``spec`` may stop all ``running`` tasks before a new task is ready."""
    config = (spec.rollback_config if is_rollback else spec.update_config) or UpdateConfig()
    count = len(running) if spec.mode.is_global else min(len(running), spec.replicas)
    # A maximum per node may leave no room for the new task.
    has_room = not spec.task_template.placement.max_replicas
    starts_first = has_room and order_of(spec, running, is_rollback=is_rollback) == START_FIRST
    if starts_first or 0 < config.parallelism < count:
        return ""
    reason = "all its tasks are replaced at once" if count > 1 else "it has only one task"
    return f"{spec.name} may be down until a new task is ready, as {reason}."


def order_of(spec: ServiceSpec, tasks: Sequence[Task], *, is_rollback: bool) -> str:
    """Returns the order in which a change to ``spec`` replaces the tasks. Whatever the spec says, the old task
    stops first if the service has a database's data, a fixed host port or a fixed address.
    """
    template = spec.task_template
    # Only tasks have the mounts for their image's volumes.
    containers = [msgspec.convert(task["Spec"]["ContainerSpec"], ContainerSpec) for task in tasks[:1]]
    is_database = any(any(database_mounts(container)) for container in (template.container_spec, *containers))
    if is_database or Endpoint(ports=ports_of(spec), fixed_addresses=template.fixed_addresses).exclusive_part:
        return STOP_FIRST
    return rollback_order(spec) if is_rollback else update_order(spec)


ROUTES = (PageRoute("GET", "/services/{ref}/downtime", downtime),)

"""Decides which tasks ``swarm rebalance`` can replace on another node without losing data or a request. Pure.

A task may move only if all of this is true:

- Its service is replicated, and has no unfinished update.
- It is the only task of its slot (replica) that is to run, and is running and healthy on a node that is ready and
  active.
- It has no volume, bind mount, host port or device, shares its network namespace with no other service, and need
  not stay with a Traefik proxy.
- Nothing suggests that it must not run twice for a moment.
"""

from collections.abc import Mapping, Sequence

from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.update_order import (
    START_FIRST,
    STOP_FIRST,
    shows_readiness,
    update_order,
    why_exclusive,
)
from pyswarm.common.services.service_versions import ServiceVersion
from pyswarm.common.types import Node, NodeAvailability, NodeState, Service, Task
from pyswarm.manager.tasks.orchestrator.dirty import is_clean
from pyswarm.manager.tasks.orchestrator.plan_rollback import is_unfinished


def why_stays(
    service: Service,
    newest: ServiceVersion,
    wanted: Sequence[Task],
    node: Node | None,
    partners: Mapping[str, str],
) -> str:
    """Returns why rebalancing cannot move a slot off its ``node``, or an empty string if the slot may move.

    ``newest`` is the service's newest version, and ``wanted`` are the slot's tasks that are to run. ``partners``
    maps the name of a service to the words for what ties it to its node, such as ``a sidecar``.
    """
    spec = service.spec
    if spec.mode.kind != "replicated":
        return f"it belongs to a {spec.mode.kind} service"
    if len(wanted) != 1 or not wanted[0].is_serving:
        return "it does not run, or is being replaced"
    task = wanted[0]
    if is_unfinished(service) or not is_clean(newest, task, node):
        return "the update of its service is not finished"
    if node is None or (node.status.state, node.spec.availability) != (NodeState.READY, NodeAvailability.ACTIVE):
        return "its node is not active"
    if task.status.traits is None:
        return "its node has not reported whether it has data"
    if task.status.traits.has_image_volume or any(m.type != "tmpfs" for m in task.spec.container_spec.mounts):
        return "it has a volume or a bind mount"
    if exclusive := partners.get(spec.name) or why_exclusive(task):
        return f"it has {exclusive}"
    return "it may have to run alone" if _runs_alone(service, task) else ""


def _runs_alone(service: Service, task: Task) -> bool:
    """Returns whether the task may have to run alone, so that its replacement must not start beside it.

    That is assumed for a Compose service whose update order is explicitly stop-first, and for a single replica
    that neither is updated start-first nor takes requests (on a domain, a declared port, or an exposed port with a
    health check). Outside Compose projects, stop-first is the default and so says nothing about the service.
    """
    order = update_order(service.spec)
    if order == STOP_FIRST and PROJECT_LABEL in service.spec.labels:
        return True
    return service.spec.replicas == 1 and order != START_FIRST and not shows_readiness(task)

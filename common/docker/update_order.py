"""Decides whether, in an update of a service, a new task can start before the old task stops. Pure.

``compose up`` writes into labels of the service what its spec has no field for, such as the ports under
``expose``, or that the Compose file sets no update order. A change of these labels replaces no task.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from pyswarm.common.docker.labels import (
    AUTO,
    EXPOSE_LABEL,
    HAS_SIDECARS_LABEL,
    PROJECT_LABEL,
    ROLLBACK_ORDER_LABEL,
    UPDATE_ORDER_LABEL,
)
from pyswarm.common.text import is_number
from pyswarm.common.types import PortConfig, Service, ServiceSpec, Task, UpdateConfig
from pyswarm.common.types.task import MADE_BY_REBALANCE, MADE_BY_UPDATE

START_FIRST: Final = "start-first"
STOP_FIRST: Final = "stop-first"

#: A protocol and a number.
Port = tuple[str, int]


def update_order(spec: ServiceSpec) -> str:
    """Returns the order of a service's updates: ``start-first``, ``stop-first``, or ``AUTO`` if the order is
    chosen for each task.
    """
    return _order(spec, spec.update_config, UPDATE_ORDER_LABEL)


def rollback_order(spec: ServiceSpec) -> str:
    """Returns the order of a service's rollbacks: ``start-first``, ``stop-first`` or ``AUTO``. If updates stop
    first, ``AUTO`` becomes ``stop-first``, as the service may have to run alone.
    """
    order = _order(spec, spec.rollback_config, ROLLBACK_ORDER_LABEL)
    return STOP_FIRST if order == AUTO and update_order(spec) == STOP_FIRST else order


def _order(spec: ServiceSpec, config: UpdateConfig | None, label: str) -> str:
    """Returns the order in ``config``, or ``AUTO`` for a service of a Compose project whose file has set no
    order.
    """
    order = (config or UpdateConfig()).order
    is_unset = config is None or (order == STOP_FIRST and spec.labels.get(label) == AUTO)
    return AUTO if is_unset and PROJECT_LABEL in spec.labels else order


def why_exclusive(task: Task) -> str:
    """Returns what the task has that may keep it from running at the same time as the task that replaces it, or
    that it replaces: "a writable mount", "a host port", "a fixed address", "a device" or "a shared network
    namespace". Returns "" if it has none of these. A tmpfs does not count as a writable mount, and the
    host's network counts as a host port.
    """
    spec, traits = task.spec, task.status.traits
    # An empty volume counts too, because a program may write to it only when it stops, as Redis does.
    if traits is not None and traits.has_image_volume:
        return "a writable mount"
    if any(mount.type != "tmpfs" and not mount.read_only for mount in spec.container_spec.mounts):
        return "a writable mount"
    if any(port.publish_mode == "host" for port in task.ports) or any(n.target == "host" for n in spec.networks):
        return "a host port"
    if spec.fixed_addresses:
        return "a fixed address"
    if spec.pyswarm.devices:
        return "a device"
    if spec.pyswarm.network_service or HAS_SIDECARS_LABEL in task.service_labels:
        return "a shared network namespace"
    return ""


def serves_clients(owner: Service | Task) -> bool:
    """Returns whether a service or a task is a server, which clients expect to run: it has a domain, publishes a
    port, or lists a port under ``expose``.
    """
    labels = owner.service_labels if isinstance(owner, Task) else owner.spec.labels
    return is_published(owner) or bool(declared_ports((), labels))


def is_published(owner: Service | Task) -> bool:
    """Returns whether a service or a task has a domain or publishes a port."""
    if isinstance(owner, Task):
        return owner.domain_port is not None or bool(owner.ports)
    return bool(owner.endpoint.domains or owner.endpoint.ports)


def shows_readiness(task: Task) -> bool:
    """Returns whether it can be observed when the task is ready: the task is a server, or its container has both
    an exposed port and a health check. Many images expose a port that their workers do not use.
    """
    return serves_clients(task) or (task.status.traits is not None and task.status.traits.has_checked_port)


def has_watched_ports(task: Task) -> bool:
    """Returns whether it matters from one release to the next that the task listens: it belongs to a Compose
    service with a domain or a declared port. Jobs are left out, and so are services with sidecars, because a
    socket may belong to a sidecar that is updated only after the service.
    """
    labels = task.service_labels
    if PROJECT_LABEL not in labels or HAS_SIDECARS_LABEL in labels or task.job_iteration is not None:
        return False
    return serves_clients(task)


def declared_ports(published: Iterable[PortConfig], labels: Mapping[str, str]) -> set[Port]:
    """Returns a service's container ports, each as protocol and number: the targets of the ``published`` ports,
    and the ports of the Compose file's ``expose``, which are in the service's ``labels``. Of a range, only the
    first port counts.
    """
    found = {(port.protocol, port.target_port) for port in published}
    for text in labels.get(EXPOSE_LABEL, "").split(","):
        numbers, _, protocol = text.partition("/")
        if is_number(first := numbers.partition("-")[0]):
            found.add((protocol.lower() or "tcp", int(first)))
    return found


def awaited_ports(task: Task) -> set[Port]:
    """Returns the published and exposed container ports, as protocol and number, on which a task without a health
    check must listen before it takes over from another task. The ports of the service's domains are awaited
    separately.

    The result is empty unless the task comes from an update of a Compose project or from a move that evens out the
    load of the nodes, and has nothing, such as a writable mount, that keeps it from running beside the old task.
    Other tasks do not wait for these ports, which may be unused.
    """
    is_update = PROJECT_LABEL in task.service_labels and (task.reason == MADE_BY_UPDATE or bool(task.replaces))
    if not (is_update or task.reason == MADE_BY_REBALANCE) or why_exclusive(task):
        return set()
    return declared_ports(task.ports, task.service_labels)

"""Finds the published ports that *bypass* the password or the list of clients of a service's domains. Pure.

1. A TCP port bypasses them if its target serves one of the domains, unless the port has a loopback address or the
   service has the label ``pyswarm.ports.allow``.
2. A domain that names no port is served on the port that the service's tasks have read from their image. A new
   image may have another port, so an agent rejects a task whose image's port would be bypassed. For a task that
   no agent checks in this way, any target may be that port until the task has read it.
3. While canaries wait, a port also leads to the stable version's target, and so must not bypass that either.
4. A rollback leaves out a bypassing port, unless that target is open to the same clients already.
"""

from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from pyswarm.common.docker.labels import DOMAIN_PORT_LABEL, PORTS_ALLOW_LABEL
from pyswarm.common.domains.labels import labels_of, protection_of, read_spec
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.port_families import UNKNOWN_PORT
from pyswarm.common.services.published_ports import is_on_loopback, ports_of, with_same_number
from pyswarm.common.services.service_versions import versions_of
from pyswarm.common.types import PortConfig, Service, ServiceSpec, Task

#: The port that serves a domain unless the domain names a port, or the image exposes exactly one.
DEFAULT_HTTP_PORT = 80
BYPASS_REMEDY = (
    "remove the port, publish it on a loopback address such as 127.0.0.1, or name its clients with the label "
    f"{PORTS_ALLOW_LABEL}"
)


def image_ports_of(tasks: Sequence[Task]) -> set[int]:
    """Returns the ports that a service's tasks have read from their image, for the domains that name no port.
    Tasks that have ended count only if no other task knows such a port.
    """
    reporting = [task for task in tasks if task.status.image_port]
    live = [task for task in reporting if not task.status.state.ended]
    return {task.status.image_port for task in live or reporting}


def possible_image_ports(tasks: Sequence[Task], *, do_agents_check: bool) -> set[int]:
    """Returns the image ports against which a change of a service is checked, with ``UNKNOWN_PORT`` if that may be
    any port. ``do_agents_check`` says that each new task will be held to its ``forbidden_image_ports``.
    """
    published = (task for task in tasks if _public_targets(task) and not task.status.state.ended)
    if any(not (task.status.image_port or task.forbidden_image_ports) for task in published):
        return {UNKNOWN_PORT}
    return image_ports_of(tasks) or {DEFAULT_HTTP_PORT if do_agents_check else UNKNOWN_PORT}


def forbidden_image_ports(service: Service, task: Task, others: Iterable[Task]) -> tuple[int, ...]:
    """Returns the ports on which the image of a new task must not serve the service's domains, because one of the
    task's published ports would then bypass their protection.

    A port is left out if the service's ``others`` tasks have that bypass already, as an earlier release has
    allowed: the tasks that have not ended, or else the newest task.
    """
    has_unnamed_port = any(str(domain) not in task.domain_target.ports for domain in service.endpoint.domains)
    if task.domain_port != UNKNOWN_PORT or not has_unnamed_port or not _is_protected_only_by_proxy(service.spec):
        return ()
    reporting = sorted((other for other in others if other.status.image_port), key=lambda other: other.created_at)
    present = [other for other in reporting if not other.status.state.ended] or reporting[-1:]
    bypassed = {other.status.image_port for other in present if other.status.image_port in _public_targets(other)}
    return tuple(sorted(_public_targets(task) - bypassed))


def bypassing_ports(spec: ServiceSpec, image_ports: Collection[int] = ()) -> list[PortConfig]:
    """Returns the bypassing ports of a spec. ``image_ports`` is a result of ``image_ports_of``."""
    return _ports_to_domains(spec, image_ports) if _is_protected_only_by_proxy(spec) else []


def bypassing_ports_of(service: Service, image_ports: Collection[int]) -> list[PortConfig]:
    """Returns the bypassing ports of all versions that a service runs.

    The labels of the newest version decide, because a list of clients that only the stable version has ends with
    the promotion.
    """
    if not _is_protected_only_by_proxy(service.spec):
        return []
    published = _public_ports(service.spec)
    found = (
        port for version in versions_of(service).running for port in _ports_to_domains(version.spec, image_ports)
    )
    return [port for port in dict.fromkeys(found) if with_same_number(port, published)]


def without_new_bypass(previous: ServiceSpec, present: ServiceSpec, image_ports: Collection[int]) -> ServiceSpec:
    """Returns ``previous``, the spec to which a rollback returns, without the bypassing ports whose target is not
    open in the ``present`` spec. ``previous`` has the access restrictions that the rollback keeps.
    """
    open_ports = bypassing_ports(present, image_ports) if protection_of(present) else _public_ports(present)
    open_targets = {port.target_port for port in open_ports}
    # If the present spec names the domains' port, no task has read it from the image.
    bypassing = bypassing_ports(previous, image_ports or _domain_ports(present, ()))
    closed = [port for port in bypassing if port.target_port not in open_targets]
    if not closed or previous.endpoint_spec is None:
        return previous
    ports = tuple(port for port in previous.endpoint_spec.ports if port not in closed)
    return replace(previous, endpoint_spec=replace(previous.endpoint_spec, ports=ports))


def bypass_text(spec: ServiceSpec, port: PortConfig, image_ports: Collection[int]) -> str:
    """Returns the line that says which protection of a service a bypassing port avoids, and what to do."""
    clients = f"clients of port {port.published_port or port.target_port}"
    labels = " and ".join(protection_of(spec))
    if UNKNOWN_PORT in _domain_ports(spec, image_ports):
        return (
            f"{clients} bypass {labels} if port {port.target_port} serves the domain: {BYPASS_REMEDY}. If another "
            f"port serves the domain, name that port with the label {DOMAIN_PORT_LABEL}"
        )
    return f"{clients} bypass {labels}: {BYPASS_REMEDY}"


def _is_protected_only_by_proxy(spec: ServiceSpec) -> bool:
    return bool(protection_of(spec)) and not labels_of(spec).get(PORTS_ALLOW_LABEL, "").strip()


def _public_ports(spec: ServiceSpec) -> list[PortConfig]:
    """Returns the TCP ports that a spec publishes on another address than a loopback address."""
    return list(filter(_is_public, ports_of(spec)))


def _public_targets(task: Task) -> set[int]:
    return {port.target_port for port in task.ports if _is_public(port)}


def _is_public(port: PortConfig) -> bool:
    return port.protocol == "tcp" and not is_on_loopback(port)


def _ports_to_domains(spec: ServiceSpec, image_ports: Collection[int]) -> list[PortConfig]:
    """Returns the public ports whose target may serve one of the spec's domains."""
    targets = _domain_ports(spec, image_ports)
    return [port for port in _public_ports(spec) if targets & {port.target_port, UNKNOWN_PORT}]


def _domain_ports(spec: ServiceSpec, image_ports: Collection[int]) -> set[int]:
    """Returns the tasks' ports that serve the spec's domains, with ``UNKNOWN_PORT`` for one that is not known."""
    try:
        labels = read_spec(spec)
    except InvalidArgument:
        return set()  # an earlier release has stored the labels without reading them
    ports = {labels.target.ports.get(str(domain), labels.port) for domain in labels.domains}
    if UNKNOWN_PORT in ports and image_ports:
        return ports - {UNKNOWN_PORT} | set(image_ports)
    return ports

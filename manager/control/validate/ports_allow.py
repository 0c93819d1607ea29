"""Checks the label that limits who reaches a service's published ports, and warns of open ones. Pure."""

from collections.abc import Iterator

from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL
from pyswarm.common.domain_options import empty_protection
from pyswarm.common.domains import labels_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.published_ports import OPEN_PORT_REMEDY, allowed_networks, open_databases
from pyswarm.common.types import Service, ServiceSpec


def check_ports_allow(spec: ServiceSpec) -> None:
    """Raises InvalidArgument for a label that would leave a port open."""
    labels = labels_of(spec)
    if allowed_networks(labels):
        for port in spec.endpoint_spec.ports if spec.endpoint_spec is not None else ():
            if port.publish_mode == "host" and not port.published_port:
                raise InvalidArgument(
                    f"{PORTS_ALLOW_LABEL} cannot protect port {port.target_port} in mode host while the engine "
                    "chooses its number: give it a published port"
                )
    # An empty label of the service is the way to override its containers'.
    elif (
        PORTS_ALLOW_LABEL in labels
        and not spec.task_template.container_spec.labels.get(PORTS_ALLOW_LABEL, "").strip()
    ):
        raise InvalidArgument(empty_protection(PORTS_ALLOW_LABEL))


def port_warnings(service: Service, before: Service | None) -> Iterator[str]:
    """The warnings for what a change has opened. ``before`` is None for a new service."""
    name, endpoint = service.spec.name, service.endpoint
    if endpoint.ports_allow and not endpoint.ports:
        yield f"service {name} publishes no port, so nothing is protected by {PORTS_ALLOW_LABEL}"
    if before is not None and before.endpoint.ports_allow and endpoint.ports and not endpoint.ports_allow:
        yield f"the update removes {PORTS_ALLOW_LABEL} from service {name}: everybody reaches its published ports"
    known = set(open_databases(before.endpoint)) if before is not None else set()
    for port, database in open_databases(endpoint):
        if (port, database) not in known:
            hosts = "its hosts" if port.publish_mode == "host" else "every host"
            yield (
                f"port {port.published_port or port.target_port} ({database}) of service {name} is open to "
                f"everybody on {hosts}, whatever the host's firewall says. {OPEN_PORT_REMEDY}"
            )

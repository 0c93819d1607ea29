"""Who may reach a service's published ports, and which of them are probably meant to be private. Pure."""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address

from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL
from pyswarm.common.domains.labels import labels_of, lost_protection
from pyswarm.common.domains.options import parse_allow
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.port_families import kept_families
from pyswarm.common.types import Endpoint, PortConfig, ServiceSpec, Task

#: By the TCP port on which they listen by default.
_DATABASES = {
    1433: "SQL Server",
    1521: "Oracle Database",
    2379: "etcd",
    3306: "MySQL or MariaDB",
    5432: "PostgreSQL",
    5984: "CouchDB",
    6379: "Redis or Valkey",
    7687: "Neo4j",
    8086: "InfluxDB",
    9042: "Cassandra",
    9200: "Elasticsearch or OpenSearch",
    11211: "Memcached",
    26257: "CockroachDB",
    27017: "MongoDB",
}
OPEN_PORT_REMEDY = (
    "Services on its networks need no published port. Remove it, or name the clients with a label such as "
    f"{PORTS_ALLOW_LABEL}=192.0.2.0/24"
)


def allowed_networks(labels: Mapping[str, str]) -> tuple[str, ...]:
    """The networks of the clients that may reach the published ports; empty for all. Raises InvalidArgument."""
    text = labels.get(PORTS_ALLOW_LABEL, "").strip()
    return parse_allow(text, f"label {PORTS_ALLOW_LABEL}") if text else ()


def allowed_by(spec: ServiceSpec) -> tuple[str, ...]:
    """``allowed_networks`` of a service. Raises InvalidArgument also if the list would not hold for some port."""
    allow = allowed_networks(labels_of(spec))
    for port in spec.endpoint_spec.ports if allow and spec.endpoint_spec is not None else ():
        if port.publish_mode == "host" and not port.published_port:
            raise InvalidArgument(
                f"{PORTS_ALLOW_LABEL} cannot protect port {port.target_port} in mode host while the engine "
                "chooses its number: give it a published port"
            )
    return allow


def kept_by_rollback(present: ServiceSpec, previous: ServiceSpec) -> dict[str, str]:
    """``lost_protection``, and the labels without which the published ports would be open to more clients."""
    kept, allow = lost_protection(present, previous), labels_of(present).get(PORTS_ALLOW_LABEL, "").strip()
    kept |= kept_families(present, previous)
    has_ports = previous.endpoint_spec is not None and previous.endpoint_spec.ports
    is_lost = allow and has_ports and not labels_of(previous).get(PORTS_ALLOW_LABEL, "").strip()
    return {**kept, PORTS_ALLOW_LABEL: allow} if is_lost else kept


def opened_ports(before: ServiceSpec, after: ServiceSpec) -> Iterator[str]:
    """Yields the warnings for an update that keeps publishing ports, but to more clients."""
    if PORTS_ALLOW_LABEL in kept_by_rollback(before, after):
        yield f"the update removes {PORTS_ALLOW_LABEL} from service {after.name}: everybody reaches its ports"
    for label in kept_families(before, after):
        yield (
            f"the update removes a port from the label {label} of service {after.name}: that port is no longer "
            "limited to one IP version"
        )


def restricted_host_ports(task: Task) -> list[PortConfig]:
    """The task's ports in mode ``host``, if it was created with the label."""
    ports = [port for port in task.ports if port.publish_mode == "host"]
    return ports if ports and _labels_of(task).get(PORTS_ALLOW_LABEL, "").strip() else []


def allowed_at_creation(task: Task) -> tuple[str, ...]:
    """``allowed_networks`` of the labels that the task was created with."""
    try:
        return allowed_networks(_labels_of(task))
    except InvalidArgument:
        return ()  # an earlier release has stored the label without reading it


def _labels_of(task: Task) -> dict[str, str]:
    return {**task.spec.container_spec.labels, **task.service_labels}


def open_databases(endpoint: Endpoint) -> Iterator[tuple[PortConfig, str]]:
    """The published ports that lead to a database and that everybody may reach, each with that database."""
    for port in () if endpoint.ports_allow else endpoint.ports:
        addr = ip_address(port.host_ip) if port.host_ip else None
        is_open = addr is None or addr.is_unspecified or addr.is_global
        if is_open and port.protocol == "tcp" and port.target_port in _DATABASES:
            yield port, _DATABASES[port.target_port]

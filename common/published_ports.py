"""Who may reach a service's published ports, and which of them are probably meant to be private. Pure."""

from collections.abc import Iterator, Mapping
from ipaddress import ip_address

from pyswarm.common.docker.labels import PORTS_ALLOW_LABEL
from pyswarm.common.domain_options import parse_allow
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Endpoint, PortConfig, Task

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

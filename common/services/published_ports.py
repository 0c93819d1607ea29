"""Who may reach a service's published ports, and which of them are probably meant to be private. Pure."""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network, IPv6Network, collapse_addresses, get_mixed_type_key, ip_address, ip_network

from msgspec.structs import replace

from pyswarm.common.docker.labels import DOMAIN_ALLOW_LABEL, MAX_LABEL_VALUE_CHARS, PORTS_ALLOW_LABEL
from pyswarm.common.domains.labels import labels_of, lost_protection
from pyswarm.common.domains.options import parse_allow
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.port_families import kept_families, port_key
from pyswarm.common.types import Endpoint, EndpointSpec, PortConfig, ServiceSpec, Task

#: The names of database servers, by the TCP port on which they listen by default.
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
    """Returns the networks whose clients may reach a service's published ports, from its label
    ``pyswarm.ports.allow``. Empty means all clients. Raises InvalidArgument.
    """
    text = labels.get(PORTS_ALLOW_LABEL, "").strip()
    return parse_allow(text, f"label {PORTS_ALLOW_LABEL}") if text else ()


def allowed_by(spec: ServiceSpec) -> tuple[str, ...]:
    """Returns the networks whose clients may reach the service's published ports. Empty means all clients.

    Raises InvalidArgument if the label is invalid, or cannot protect a port in mode ``host`` because the engine
    chooses its number.
    """
    allow = allowed_networks(labels_of(spec))
    if not allow or spec.endpoint_spec is None:
        return allow
    for port in spec.endpoint_spec.ports:
        if port.publish_mode == "host" and not port.published_port:
            raise InvalidArgument(
                f"{PORTS_ALLOW_LABEL} cannot protect port {port.target_port} in mode host while the engine "
                "chooses its number: give it a published port"
            )
    return allow


def kept_by_rollback(present: ServiceSpec, previous: ServiceSpec) -> dict[str, str]:
    """Returns the labels of the service spec ``present`` that a rollback to the spec ``previous`` must keep,
    because ``previous`` lacks them and would open a domain or published port to more clients.

    They are the labels that give domains a login or a list of allowed networks, that limit ports to some networks,
    and that limit ports to one IP version.
    """
    kept, allow = lost_protection(present, previous), labels_of(present).get(PORTS_ALLOW_LABEL, "").strip()
    kept |= kept_families(present, previous)
    is_lost = allow and ports_of(previous) and not labels_of(previous).get(PORTS_ALLOW_LABEL, "").strip()
    return {**kept, PORTS_ALLOW_LABEL: allow} if is_lost else kept


def kept_by_automatic_rollback(present: ServiceSpec, previous: ServiceSpec) -> dict[str, str]:
    """Returns the labels of ``kept_by_rollback``, and each list of allowed networks that the update has narrowed,
    with the networks that both specs allow.

    Nobody has asked for this rollback, so it must neither admit clients that the user has just excluded, nor show
    the previous release to new clients. If the two lists share no client, the previous list returns.
    """
    kept = kept_by_rollback(present, previous)
    for label in (DOMAIN_ALLOW_LABEL, PORTS_ALLOW_LABEL):
        try:
            before = parse_allow(labels_of(previous).get(label, ""))
            after = parse_allow(labels_of(present).get(label, ""))
        except InvalidArgument:
            continue  # a spec lacks the label, or an earlier release has stored it without reading it
        shared = _shared_networks(before, after)
        if shared and shared != merged_networks(before):
            kept[label] = _as_label(shared)
    return kept


def ports_of(spec: ServiceSpec) -> tuple[PortConfig, ...]:
    """Returns the ports that a service's spec publishes."""
    return spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()


def with_same_number(port: PortConfig, ports: Iterable[PortConfig]) -> list[PortConfig]:
    """Returns those of ``ports`` that have the protocol and the published number of ``port``. A port without a
    published number is known by its target.
    """
    key = port_key(port.protocol, port.published_port, port.target_port)
    return [other for other in ports if port_key(other.protocol, other.published_port, other.target_port) == key]


def is_on_loopback(port: PortConfig) -> bool:
    """Returns whether the port is published on a loopback address."""
    return bool(port.host_ip) and ip_address(port.host_ip).is_loopback


def is_on_host_address(port: PortConfig) -> bool:
    """Returns whether the port is published on an address that not every host has."""
    return not (is_on_loopback(port) or is_on_all_addresses(port))


def is_on_all_addresses(port: PortConfig) -> bool:
    """Returns whether the port has no address, or one that stands for all addresses of an IP version."""
    return not port.host_ip or ip_address(port.host_ip).is_unspecified


def with_present_addresses(
    previous: ServiceSpec, present: ServiceSpec, unusable: Container[PortConfig] = ()
) -> ServiceSpec:
    """Returns ``previous``, the spec to which a rollback returns, with each port on its ``present`` addresses if
    these restrict it: they are loopback addresses, or the port would be published on all addresses. The addresses
    of the ``unusable`` present ports are not kept.

    The service has at most its present number of replicas if a kept address leaves them fewer places: a port in
    mode ``host`` allows one replica on each host, and most addresses belong to one host.
    """
    moves = {port: _restricting(port, present, unusable) for port in ports_of(previous)}
    staying = [port for port, kept in moves.items() if not kept]
    ports: list[PortConfig] = []
    has_fewer_places = False
    for port, kept in moves.items():
        if not kept:
            ports.append(port)
        for other in kept:
            # A number can be published on only one address of each IP version.
            if all((":" in twin.host_ip) != (":" in other.host_ip) for twin in with_same_number(port, staying)):
                ports.append(replace(port, publish_mode="host", host_ip=other.host_ip))
            has_fewer_places |= not is_on_loopback(other) or port.publish_mode == "ingress"
    if set(ports) == set(moves):
        return previous
    if has_fewer_places and previous.mode.kind == present.mode.kind and 0 < present.replicas < previous.replicas:
        previous = replace(previous, mode=present.mode)
    endpoint_spec = replace(previous.endpoint_spec or EndpointSpec(), ports=tuple(dict.fromkeys(ports)))
    return replace(previous, endpoint_spec=endpoint_spec)


def _restricting(port: PortConfig, present: ServiceSpec, unusable: Container[PortConfig]) -> list[PortConfig]:
    """Returns the ``present`` ports whose addresses the earlier ``port`` keeps in a rollback."""
    same = with_same_number(port, (other for other in ports_of(present) if other.publish_mode == "host"))
    if any(map(is_on_all_addresses, same)) or not (is_on_all_addresses(port) or all(map(is_on_loopback, same))):
        return []
    return [other for other in same if other not in unusable]


def _as_label(networks: Sequence[IPv4Network | IPv6Network]) -> str:
    """Returns a label's value with as many of the first networks as fit, because a service with a longer label
    could not be updated. Leaving networks out locks clients out, but admits nobody.
    """
    text = ",".join(str(each.network_address if each.num_addresses == 1 else each) for each in networks)
    return f"{text},"[: MAX_LABEL_VALUE_CHARS + 1].rpartition(",")[0]


def merged_networks(texts: Sequence[str]) -> list[IPv4Network | IPv6Network]:
    """Returns the shortest sorted list of networks that has the same addresses as the networks ``texts``."""
    networks = [ip_network(text) for text in texts]
    ipv4 = [network for network in networks if isinstance(network, IPv4Network)]
    ipv6 = [network for network in networks if isinstance(network, IPv6Network)]
    return [*collapse_addresses(ipv4), *collapse_addresses(ipv6)]


def _shared_networks(first: Sequence[str], second: Sequence[str]) -> list[IPv4Network | IPv6Network]:
    """Returns the shortest sorted list of networks whose addresses are in both lists."""
    shared, outer = [], None
    # In this order, a network follows the one that contains it, which can only come from the other merged list.
    for network in sorted(merged_networks(first) + merged_networks(second), key=get_mixed_type_key):
        if outer is not None and network.overlaps(outer):
            shared.append(network)
        else:
            outer = network
    return shared


def opened_ports(before: ServiceSpec, after: ServiceSpec) -> Iterator[str]:
    """Yields a warning if an update of a service keeps publishing ports but removes the label
    ``pyswarm.ports.allow``, and one for each label from which it removes a port that was limited to IPv4 or IPv6.
    """
    if PORTS_ALLOW_LABEL in kept_by_rollback(before, after):
        yield f"the update removes {PORTS_ALLOW_LABEL} from service {after.name}: everybody reaches its ports"
    for label in kept_families(before, after):
        yield (
            f"the update removes a port from the label {label} of service {after.name}: that port is no longer "
            "limited to one IP version"
        )


def restricted_host_ports(task: Task) -> list[PortConfig]:
    """Returns the task's ports in mode ``host`` if the task was created with the label ``pyswarm.ports.allow``;
    otherwise an empty list.
    """
    ports = [port for port in task.ports if port.publish_mode == "host"]
    return ports if ports and _labels_of(task).get(PORTS_ALLOW_LABEL, "").strip() else []


def allowed_at_creation(task: Task) -> tuple[str, ...]:
    """Returns the networks whose clients may reach a task's published ports, by the labels that the task was
    created with. Empty means all clients, and is also the result for an invalid label.
    """
    try:
        return allowed_networks(_labels_of(task))
    except InvalidArgument:
        return ()  # an earlier release has stored the label without reading it


def _labels_of(task: Task) -> dict[str, str]:
    return {**task.spec.container_spec.labels, **task.service_labels}


def open_databases(endpoint: Endpoint) -> Iterator[tuple[PortConfig, str]]:
    """Yields each published TCP port that everybody may reach and whose target is the default port of a well-known
    database server, with the name of that server.
    """
    if endpoint.ports_allow:
        return
    for port in endpoint.ports:
        addr = ip_address(port.host_ip) if port.host_ip else None
        is_open = addr is None or addr.is_unspecified or addr.is_global
        if is_open and port.protocol == "tcp" and port.target_port in _DATABASES:
            yield port, _DATABASES[port.target_port]

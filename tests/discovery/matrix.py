"""Asks for every form of name from several containers, and writes queries and answers without ids or addresses."""

import ipaddress
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from discovery.deployment import ALIASES, NETWORKS, SERVICES, Container
from support.lookups import records

#: Tasks on one network, on two, with ndots and on an internal network, then standalone containers.
_CLIENTS = ("one/h1", "near/h1", "dots/h1", "hidden/h1", "far/h2", "solo/h1", "mixed/h1", "both/h1", "remote/h2")
_INTERNAL_CLIENT = "hidden/h1"
_PARALLEL_QUERIES = 32
_TIMEOUT_S = 2.0
EXTERNAL_NAME, EXTERNAL_ADDR = "www.example.org", "192.0.2.80"


class Query(NamedTuple):
    """A cell of the matrix."""

    client: str
    qtype: str
    name: str


Matrix = dict[Query, tuple[str, ...]]


def ask_all(containers: Sequence[Container], vips: Mapping[str, str]) -> Matrix:
    """Returns the answer to every query. An answer without records is empty, whatever its response code."""
    addrs = {addr: f"{each.label}@{network}" for each in containers for network, addr in each.addrs.items()}
    # Docker's swarm does not show a container's address on the egress bridge.
    addrs = {addr: label for addr, label in addrs.items() if not label.endswith("@docker_gwbridge")} | dict(vips)
    names = dict(_names(containers))
    labels = {name: label for label, name in names.items() if label.startswith("name:")} | addrs
    queries = [
        *(("A", label, name) for label, name in names.items()),
        *(("A/tcp", name, name) for name in ("tasks.far", "plain", EXTERNAL_NAME)),
        *(("AAAA", name, name) for name in ("near", "far-1", EXTERNAL_NAME)),
        *(("TXT", name, name) for name in ("dots.example.test", EXTERNAL_NAME)),
        *(("PTR", label, ipaddress.ip_address(addr).reverse_pointer) for addr, label in addrs.items()),
    ]
    asked = [(client, *query) for client in containers if client.label in _CLIENTS for query in queries]

    def ask(client: Container, qtype: str, label: str, name: str) -> tuple[Query, tuple[str, ...]]:
        found = _records(client, name, qtype)
        return Query(client.label, qtype, label), tuple(sorted(labels.get(each, each) for each in found))

    with ThreadPoolExecutor(_PARALLEL_QUERIES) as pool:
        return dict(pool.map(lambda each: ask(*each), asked))


def _records(client: Container, name: str, qtype: str) -> list[str]:
    qtype, _, transport = qtype.partition("/")
    try:
        return records(client.pid, name, qtype, tcp=transport == "tcp", timeout_s=_TIMEOUT_S)
    except TimeoutError:
        # On an internal network, engine 20.10 does not reply to a query for an unknown name.
        return [] if client.label == _INTERNAL_CLIENT else ["timeout"]


def _names(containers: Sequence[Container]) -> Iterator[tuple[str, str]]:
    """Yields each name with its label, alone and with each network's name after it."""
    plain = [*SERVICES, *ALIASES, *(f"tasks.{name}" for name in (*SERVICES, *ALIASES)), "near.1", "far.1", "FAR"]
    bare = {name: name for name in plain}
    for each in containers:
        bare |= {f"name:{each.label}": each.name, f"id:{each.label}": each.short_id}
        if each.hostname != each.short_id:
            bare[each.hostname] = each.hostname
    for label, name in bare.items():
        yield label, name
        yield from ((f"{label}.{network}", f"{name}.{network}") for network in NETWORKS)
    yield from ((name, name) for name in ("unknown", EXTERNAL_NAME))

"""What clients are told of zones. Pure."""

from collections.abc import Collection, Iterator
from datetime import datetime
from math import ceil
from typing import NamedTuple

from pyswarm.common.docker.labels import DNS_LABEL, PUBLIC_ADDR_LABEL
from pyswarm.common.docker.secret_versions import split_name
from pyswarm.common.text import abridged
from pyswarm.common.types import Node
from pyswarm.common.types.zone import Zone, ZoneHost, ZoneStatus
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.zones.hosts import address_of, is_last, is_wanted, published_addrs


class ZoneWarning(NamedTuple):
    """Something that keeps a name or a host out of a zone. ``key`` is the same for as long as it lasts."""

    key: str
    title: str
    cause: str
    remedy: str


def zone_status(view: View, zone: Zone, now: datetime) -> ZoneStatus:
    """The zone, without its credentials."""
    nodes = sorted(view.nodes.values(), key=lambda node: (node.description.hostname, node.id))
    published = published_addrs(zone)
    return ZoneStatus(
        name=zone.name,
        provider=zone.spec.provider,
        server=zone.spec.server,
        secret_name=secret_name(view, zone),
        names=tuple(zone.addrs),
        hosts=tuple(_host(zone, node, nodes, published, now) for node in nodes),
        checked_at=zone.checked_at,
        error=zone.error,
        warnings=tuple(f"{each.cause}: {each.remedy}" for each in zone_warnings(zone, nodes)),
    )


def secret_name(view: View, zone: Zone) -> str:
    """The name of the secret with the zone's credentials; empty if it is gone."""
    secret = view.secrets.get(zone.spec.secret_id)
    return split_name(secret.spec.name)[0] if secret is not None else ""


def zone_warnings(zone: Zone, nodes: Collection[Node]) -> Iterator[ZoneWarning]:
    """The names that point elsewhere, and the hosts without an address."""
    for name, records in zone.conflicts.items():
        yield ZoneWarning(
            name,
            f"Domain {name} points elsewhere",
            f"the name {name} has the record {records}, which is not the swarm's",
            "remove that at your DNS provider if the swarm should serve the name",
        )
    lacking = [node for node in nodes if is_wanted(node) and not address_of(node, zone.name)]
    if names := sorted(node.description.hostname or node.id for node in lacking):
        yield ZoneWarning(
            "hosts",
            f"Zone {zone.name} lacks some hosts",
            f"no public IPv4 address is known of {abridged(names)}",
            f"give it with 'pyswarm node update --label-add {PUBLIC_ADDR_LABEL}=ADDRESS {names[0]}', "
            f"or keep the host out with the label {DNS_LABEL}=false",
        )


def _host(zone: Zone, node: Node, nodes: Collection[Node], published: Collection[str], now: datetime) -> ZoneHost:
    addr = address_of(node, zone.name)
    gone = next((each for each in zone.withdrawals if each.addr == addr and addr not in published), None)
    return ZoneHost(
        node_id=node.id,
        hostname=node.description.hostname,
        addr=addr,
        published=addr in published,
        last=addr in published and is_last(node, zone.name, nodes),
        withdrawn_at=gone.at if gone is not None else None,
        cached_for_s=max(ceil((gone.cached_until - now).total_seconds()), 0) if gone is not None else 0,
    )

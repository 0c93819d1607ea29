"""Which records the swarm wants in each zone. Pure."""

from collections.abc import Collection
from typing import NamedTuple

from pyswarm.common.domains.labels import names_of, wildcard_of
from pyswarm.common.nodes.public_addrs import known_addrs
from pyswarm.common.text import MAX_HOSTNAME_CHARS
from pyswarm.common.types.zone import Zone
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.zones.hosts import address_of
from pyswarm.manager.resources.zones.records import name_and_parents

#: The values of the records of one type, by name.
Values = dict[str, tuple[str, ...]]

CHALLENGE_LABEL = "_acme-challenge"


class WantedRecords(NamedTuple):
    """What a zone should have: ``addrs`` for each of ``names``, and the TXT values of ACME's ``challenges``."""

    names: frozenset[str]
    addrs: tuple[str, ...]
    challenges: Values
    #: The address of each node for this zone, healthy or not; and all their addresses.
    host_addrs: frozenset[str]
    known_addrs: frozenset[str]


def zone_of(view: View, name: str) -> Zone | None:
    """The innermost zone that has the name."""
    return next(filter(None, map(view.zones.get, name_and_parents(name))), None)


def names_by_zone(view: View) -> dict[str, set[str]]:
    """The names that need records, in each zone that has some."""
    names = set(names_of(domain for service in view.services.values() for domain in service.endpoint.domains))
    # In DNS, a wildcard does not answer for a name that has any record below it (RFC 4592).
    names |= {above for name in names for above in name_and_parents(name) if wildcard_of(above) in names}
    found: dict[str, set[str]] = {}
    for name in names:
        if zone := zone_of(view, name):
            found.setdefault(zone.id, set()).add(name)
    return found


def challenge_name(name: str) -> str:
    """Where the CA looks for the answer to a DNS-01 challenge. A wildcard shares it with the rest of its name."""
    return f"{CHALLENGE_LABEL}.{name.removeprefix('*.')}"


def wanted_records(view: View, zone: Zone, names: Collection[str], addrs: tuple[str, ...]) -> WantedRecords:
    """Returns what the zone should have, for these names and addresses."""
    answers: list[Values] = []
    for record in view.domain_certificates.values():
        if record.is_used and record.order and record.order.txt_value and zone_of(view, record.name) is zone:
            name = challenge_name(record.name)
            if len(name) <= MAX_HOSTNAME_CHARS:
                answers.append({name: (record.order.txt_value,)})
    nodes = tuple(view.nodes.values())
    return WantedRecords(
        names=frozenset(names),
        addrs=addrs,
        challenges=merged(*answers),
        host_addrs=frozenset(address_of(node, zone.name) for node in nodes),
        known_addrs=frozenset().union(*map(known_addrs, nodes)),
    )


def merged(*all_values: Values) -> Values:
    """Returns the values that each name has in any of the arguments."""
    union: dict[str, set[str]] = {}
    for values in all_values:
        for name, of_name in values.items():
            union.setdefault(name, set()).update(of_name)
    return {name: tuple(sorted(union[name])) for name in sorted(union)}

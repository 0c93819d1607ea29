"""Decides which DNS records the swarm wants in each zone. Pure.

1. Each host name in a service's domains gets A records, in the innermost zone that contains it. All names of a
   zone get the same addresses, which ``hosts.py`` chooses.
2. A name above such a name gets A records too if a service's wildcard covers it. In DNS, the records below a name
   keep a wildcard from answering for that name.
3. Each pending DNS-01 challenge of a name in use gets a TXT record at ``_acme-challenge``, unless that would make
   the name too long.
"""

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
    """The records that a zone should have: A records with ``addrs`` for each of ``names``, and the TXT values of
    ACME's ``challenges``.
    """

    names: frozenset[str]
    addrs: tuple[str, ...]
    challenges: Values
    #: ``host_addrs`` has each node's address for this zone, whether or not the node is healthy. ``known_addrs``
    #: has all addresses of all nodes.
    host_addrs: frozenset[str]
    known_addrs: frozenset[str]


def zone_of(view: View, name: str) -> Zone | None:
    """Returns the innermost of the swarm's DNS zones that contains the name, or None."""
    return next(filter(None, map(view.zones.get, name_and_parents(name))), None)


def names_by_zone(view: View) -> dict[str, set[str]]:
    """Returns the DNS names that need A records for the services' domains, by the ID of the swarm's DNS zone that
    contains them. Zones without such names are left out.
    """
    names = set(names_of(domain for service in view.services.values() for domain in service.endpoint.domains))
    # In DNS, a wildcard does not answer for a name that has any record below it (RFC 4592).
    names |= {above for name in names for above in name_and_parents(name) if wildcard_of(above) in names}
    found: dict[str, set[str]] = {}
    for name in names:
        if zone := zone_of(view, name):
            found.setdefault(zone.id, set()).add(name)
    return found


def challenge_name(name: str) -> str:
    """Returns the name of the TXT record in which the CA looks for the answer to a name's DNS-01 challenge.
    ``*.example.org`` has the same record as ``example.org``.
    """
    return f"{CHALLENGE_LABEL}.{name.removeprefix('*.')}"


def wanted_records(view: View, zone: Zone, names: Collection[str], addrs: tuple[str, ...]) -> WantedRecords:
    """Returns the records that the zone should have: A records with these addresses for these names, and the TXT
    records of its pending DNS-01 challenges.
    """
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
    """Merges mappings from names to record values: returns for each name the sorted union of its values."""
    union: dict[str, set[str]] = {}
    for values in all_values:
        for name, of_name in values.items():
            union.setdefault(name, set()).update(of_name)
    return {name: tuple(sorted(union[name])) for name in sorted(union)}

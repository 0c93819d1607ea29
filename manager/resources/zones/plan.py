"""Which records of a zone to change. Pure.

The swarm owns values, not names: it removes only what it has published, and the addresses of its own hosts.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.domains.labels import names_of, wildcard_of
from pyswarm.common.nodes.public_addrs import known_addrs
from pyswarm.common.text import MAX_HOSTNAME_CHARS, abridged
from pyswarm.common.types.zone import Withdrawal, Zone
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.zones.hosts import address_of, published_addrs
from pyswarm.manager.resources.zones.protocol import (
    CHALLENGE_LABEL,
    DNS_PORT,
    TTL_S,
    Change,
    RecordSet,
    Reply,
    Request,
)

Values = dict[str, tuple[str, ...]]

#: That of Cloudflare's proxied records, which no change lowers.
_FIXED_TTL_S = 300


class Wanted(NamedTuple):
    """What a zone should have: ``addrs`` for each of ``names``, and the TXT values of ACME's ``challenges``."""

    names: frozenset[str]
    addrs: tuple[str, ...]
    challenges: Values
    #: The address of each node for this zone, healthy or not; and all their addresses.
    host_addrs: frozenset[str]
    known_addrs: frozenset[str]


class Plan(NamedTuple):
    """The changes, and the fields of `Zone` once they are made. ``replaced_ttl_s`` is the longest TTL of the A
    records that they replace."""

    changes: tuple[Change, ...]
    addrs: Values
    challenges: Values
    originals: Values
    conflicts: dict[str, str]
    replaced_ttl_s: int


def zone_of(view: View, name: str) -> Zone | None:
    """The innermost zone that has the name."""
    return next(filter(None, map(view.zones.get, _up_from(name))), None)


def names_by_zone(view: View) -> dict[str, set[str]]:
    """The names that need records, in each zone that has some."""
    names = set(names_of(domain for service in view.services.values() for domain in service.endpoint.domains))
    # In DNS, a wildcard does not answer for a name that has any record below it (RFC 4592).
    names |= {above for name in names for above in _up_from(name) if wildcard_of(above) in names}
    found: dict[str, set[str]] = {}
    for name in names:
        if zone := zone_of(view, name):
            found.setdefault(zone.id, set()).add(name)
    return found


def challenge_name(name: str) -> str:
    """Where the CA looks for the answer to a DNS-01 challenge. A wildcard shares it with the rest of its name."""
    return f"{CHALLENGE_LABEL}.{name.removeprefix('*.')}"


def wanted_records(view: View, zone: Zone, names: Collection[str], addrs: tuple[str, ...]) -> Wanted:
    """What the zone should have, for these names and addresses."""
    nodes = tuple(view.nodes.values())
    host_addrs = frozenset(address_of(node, zone.name) for node in nodes)
    answers: list[Values] = [
        {challenge_name(record.name): (record.order.txt_value,)}
        for record in view.domain_certificates.values()
        if record.is_used and record.order and record.order.txt_value and zone_of(view, record.name) is zone
        # A record that cannot exist would fail the changes of all names.
        if len(challenge_name(record.name)) <= MAX_HOSTNAME_CHARS
    ]
    return Wanted(
        frozenset(names), addrs, _merged(*answers), host_addrs, frozenset().union(*map(known_addrs, nodes))
    )


def plan_changes(zone: Zone, wanted: Wanted, records: Sequence[RecordSet]) -> Plan:
    """Compares what is wanted with the ``records`` that were read."""
    found = {(record.name, record.type): record.values for record in records}
    changes: list[Change] = []
    addrs: Values = {}
    challenges: Values = {}
    conflicts: dict[str, str] = {}
    # With a long TTL, an adopted record would lead visitors to a dead host for hours.
    long_lived = {
        (record.name, record.type)
        for record in records
        if record.type == "A" and record.ttl_s > (_FIXED_TTL_S if record.name in zone.addrs else TTL_S)
    }

    def keep(name: str, kind: str, ours: Collection[str], foreign: Iterable[str]) -> None:
        before, after = found.get((name, kind), ()), tuple(sorted({*ours, *foreign}))
        if before != after or (ours and (name, kind) in long_lived):
            changes.append(Change(name, kind, before, after))
        if ours:
            (addrs if kind == "A" else challenges)[name] = tuple(sorted(ours))

    for name in sorted(wanted.names.union(zone.addrs)):
        present, owned = set(found.get((name, "A"), ())), set(zone.addrs.get(name, ()))
        foreign = present - owned - wanted.host_addrs
        if name not in wanted.names:
            keep(name, "A", (), (present - owned) | wanted.host_addrs.intersection(zone.originals.get(name, ())))
        elif detour := _detour(zone.name, name, found):
            if detour.removeprefix("CNAME ") not in wanted.names:
                conflicts[name] = detour
        elif not present and (others := set(found.get((name, "AAAA"), ())) - wanted.known_addrs):
            conflicts[name] = f"AAAA {abridged(sorted(others))}"
        else:
            if foreign:
                conflicts[name] = f"A {abridged(sorted(foreign))}"
            if not foreign or present & owned:
                keep(name, "A", wanted.addrs or present - foreign, foreign)
    for name in sorted({*wanted.challenges, *zone.challenges}):
        if not (detour := _detour(zone.name, name, found)):
            foreign = set(found.get((name, "TXT"), ())).difference(zone.challenges.get(name, ()))
            keep(name, "TXT", wanted.challenges.get(name, ()), foreign)
        elif name in wanted.challenges:
            conflicts[name] = detour
    changed = {(change.name, change.type) for change in changes}
    ttls_s = [record.ttl_s for record in records if record.type == "A" and (record.name, "A") in changed]
    originals = {
        name: values
        for name in addrs
        if (values := zone.originals.get(name) if name in zone.addrs else found.get((name, "A")))
    }
    return Plan(tuple(changes), addrs, challenges, originals, conflicts, max(ttls_s, default=0))


def before_changes(zone: Zone, plan: Plan, now: datetime) -> Zone:
    """The zone as it is stored before the changes, any of which may fail or be the leader's last act."""
    replaced = {change.name: change.before for change in plan.changes if change.type == "A"}
    # The address of a host that is dropped from an adopted name is published until then.
    adopted = {
        name: values for name, values in replaced.items() if name not in plan.conflicts and name in plan.addrs
    }
    return replace(
        zone,
        addrs=_merged(zone.addrs, plan.addrs, adopted),
        challenges=_merged(zone.challenges, plan.challenges),
        originals=zone.originals | plan.originals,
        cached_until=max(zone.cached_until, now + timedelta(seconds=plan.replaced_ttl_s)),
    )


def after_changes(zone: Zone, wanted: Wanted, plan: Plan, now: datetime) -> Zone:
    """The zone as it is stored once its records are up to date."""
    cached_until = max(zone.cached_until, now + timedelta(seconds=plan.replaced_ttl_s))
    after = replace(
        zone, addrs=plan.addrs, challenges=plan.challenges, originals=plan.originals, conflicts=plan.conflicts
    )
    absent = wanted.host_addrs - published_addrs(after)
    withdrawals = {each.addr: each for each in zone.withdrawals}
    withdrawals |= {addr: Withdrawal(addr, now, cached_until) for addr in published_addrs(zone)}
    kept = tuple(withdrawals[addr] for addr in sorted(absent.intersection(withdrawals)))
    return replace(after, withdrawals=kept, cached_until=cached_until, checked_at=now, error="")


def nameservers(request: Request, reply: Reply) -> tuple[tuple[str, int], ...]:
    """Where the zone's authoritative servers listen. The host's resolver may not know those of a private zone."""
    glue = {record.name: record.values[0] for record in reply.records if record.type == "A" and record.values}
    hosts = {name: glue.get(name, name) for name in sorted(reply.nameservers)}
    return tuple(
        (host, request.port if request.server in (name, host) else DNS_PORT) for name, host in hosts.items()
    )


def _detour(zone: str, name: str, found: Mapping[tuple[str, str], tuple[str, ...]]) -> str:
    """The record that sends resolvers elsewhere for the name: an alias, or the delegation of a subzone."""
    delegations = [(each, "NS") for each in _up_from(name) if len(each) > len(zone)]
    key = next((key for key in ((name, "CNAME"), (name, "ALIAS"), *delegations) if key in found), None)
    return f"{key[1]} {abridged(found[key])}" if key is not None else ""


def _up_from(name: str) -> Iterator[str]:
    while name:
        yield name
        name = name.partition(".")[2]


def _merged(*all_values: Values) -> Values:
    names = sorted(set().union(*all_values))
    return {name: tuple(sorted({value for each in all_values for value in each.get(name, ())})) for name in names}

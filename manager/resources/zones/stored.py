"""What the swarm stores about a zone before and after it changes the zone's records. Pure.

A value is stored before it is published. A value that the swarm removes stays stored until the provider has
confirmed the removal. So whichever leader follows knows what it may remove.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from pyswarm.common.types.zone import Withdrawal, Zone
from pyswarm.manager.resources.zones.hosts import published_addrs
from pyswarm.manager.resources.zones.plan import ZonePlan
from pyswarm.manager.resources.zones.protocol import DNS_PORT, Failure, ZoneReply, ZoneRequest
from pyswarm.manager.resources.zones.wanted import Values, WantedRecords, merged


def before_changes(zone: Zone, plan: ZonePlan, now: datetime) -> Zone:
    """Returns the store's object for a DNS zone as it has to be stored before the plan's changes are sent to the
    DNS provider. It lists both the old and the new values of the records as the swarm's own, which the swarm may
    remove later. The reason is that any change may fail, and that the leader may stop before it stores the result.
    """
    # The address of a host that is dropped from an adopted name is published until then.
    adopted: Values = {}
    for change in plan.changes:
        if change.type == "A" and change.name in plan.addrs and change.name not in plan.conflicts:
            adopted[change.name] = change.before
    return replace(
        zone,
        addrs=merged(zone.addrs, plan.addrs, adopted),
        challenges=merged(zone.challenges, plan.challenges),
        originals=zone.originals | plan.originals,
        cached_until=_cached_until(zone, plan, now),
    )


def after_changes(
    zone: Zone, wanted: WantedRecords, plan: ZonePlan, failures: Sequence[Failure], now: datetime
) -> Zone:
    """Returns the store's object for a DNS zone as it has to be stored after the plan's changes were sent to the
    DNS provider. A value whose removal is among the ``failures`` stays listed as the swarm's own, so that it is
    removed later. Hosts' addresses that are no longer published are noted, with the time until which resolvers may
    cache them.
    """
    failed = {failure.name: failure.reason for failure in failures}
    originals = {name: addrs for name, addrs in zone.originals.items() if name in failed}
    after = replace(
        zone,
        addrs=merged(plan.addrs, _not_removed(plan, failures, "A")),
        challenges=merged(plan.challenges, _not_removed(plan, failures, "TXT")),
        originals=originals | plan.originals,
        conflicts=plan.conflicts,
        bypassed_wildcards=plan.bypassed_wildcards,
        ended_wildcards=plan.ended_wildcards,
        failures=failed,
        cached_until=_cached_until(zone, plan, now),
        checked_at=now,
        error="",
    )
    withdrawals = {withdrawal.addr: withdrawal for withdrawal in zone.withdrawals}
    withdrawals |= {addr: Withdrawal(addr, now, after.cached_until) for addr in published_addrs(zone)}
    absent = wanted.host_addrs - published_addrs(after)
    withdrawn = sorted(absent.intersection(withdrawals))
    return replace(after, withdrawals=tuple(withdrawals[addr] for addr in withdrawn))


def nameservers(request: ZoneRequest, reply: ZoneReply) -> tuple[tuple[str, int], ...]:
    """Returns the host and the port of each of the zone's authoritative servers. A server's address is taken from
    the zone's own A records if it is there, because this host's resolver may not know the servers of a private
    zone.
    """
    glue = {record.name: record.values[0] for record in reply.records if record.type == "A" and record.values}
    hosts = {name: glue.get(name, name) for name in sorted(reply.nameservers)}
    return tuple(
        (host, request.port if request.server in (name, host) else DNS_PORT) for name, host in hosts.items()
    )


def _not_removed(plan: ZonePlan, failures: Sequence[Failure], record_type: str) -> Values:
    """Returns the values that the failed changes of this type should have removed, by name."""
    failed = {failure.name for failure in failures if failure.type == record_type}
    values: Values = {}
    for change in plan.changes:
        if change.type == record_type and change.name in failed:
            values[change.name] = tuple(value for value in change.before if value not in change.after)
    return values


def _cached_until(zone: Zone, plan: ZonePlan, now: datetime) -> datetime:
    return max(zone.cached_until, now + timedelta(seconds=plan.replaced_ttl_s))

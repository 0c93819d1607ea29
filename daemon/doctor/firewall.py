"""Finds the traffic that pyswarm needs and the host's firewalls drop. Pure."""

from collections.abc import Iterator, Sequence

from pyswarm.common.text import is_number
from pyswarm.daemon.doctor.facts import DoctorFacts
from pyswarm.overlay.firewall.plan import (
    UNREADABLE_FILTER,
    BlockedTraffic,
    RequiredPort,
    forward_blocks,
    local_blocks,
    port_blocks,
)


def closed_ports(facts: DoctorFacts, ports: Sequence[RequiredPort]) -> Iterator[BlockedTraffic]:
    """Yields a finding, with its remedy, for each input chain of iptables or nftables that closes any of
    ``ports``, and another finding if firewalld runs and its list of open ports lacks any of ``ports``.
    """
    yield from port_blocks(facts.firewall_chains, ports, facts.interfaces)
    if facts.firewalld_ports is None:
        return
    if shut := [port for port in ports if not any(_covers(rule, port) for rule in facts.firewalld_ports)]:
        added = " ".join(f"--add-port={port}" for port in shut)
        yield BlockedTraffic(
            f"firewalld does not let other hosts in on {', '.join(map(str, shut))}",
            f"run 'firewall-cmd --permanent {added}; firewall-cmd --reload'",
        )


def _covers(rule: str, port: RequiredPort) -> bool:
    """Returns whether a rule of firewalld, such as ``2377-2380/tcp``, includes ``port``."""
    numbers, _, protocol = rule.partition("/")
    first, _, last = numbers.partition("-")
    is_numeric = is_number(first) and is_number(last or first)
    return is_numeric and protocol == port.protocol and int(first) <= port.number <= int(last or first)


def blocked_containers(facts: DoctorFacts) -> Iterator[BlockedTraffic]:
    """Yields findings about firewall rules that block containers' traffic, or that iptables cannot read. Traffic
    to the host itself is checked only while the daemon runs in a swarm, and forwarded traffic only while the
    engine works, as the daemon and the engine add the rules for that traffic once they run.
    """
    if facts.is_filter_unreadable:
        yield UNREADABLE_FILTER
    if facts.role and facts.daemon_runs:
        yield from local_blocks(facts.firewall_chains, replicates=facts.replicates)
    if not facts.engine.error:
        yield from forward_blocks(
            facts.firewall_chains, facts.interfaces, engine_uses_nftables=facts.engine_uses_nftables
        )

"""Safeguards around firewalls: closed ports are found, and only the resolver is opened to containers."""

from safeguard import Mutant, safeguard

_PROBES, _FIREWALL = "integration/test_port_probes.py", "integration/test_host_firewall.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "refusal-counts-as-open",
        "a port that a firewall refuses with a reset is closed",
        "_Trial.is_open",
        '(result == "refused" and probe.target.is_serving)',
        'result == "refused"',
        f"{_PROBES}::test_each_closed_port_is_named_and_nothing_listens_afterwards",
    ),
    safeguard(
        "firewall-opened-for-any-address",
        "containers get through the host's firewall to the resolver only",
        "_openings",
        "ip daddr {RESOLVER_ADDR} {protocol} dport",
        "{protocol} dport",
        f"{_FIREWALL}::test_containers_reach_the_resolver_and_nothing_else_until_the_host_leaves",
    ),
    safeguard(
        "admins-firewall-rule-is-overridden",
        "a rule that the admin puts before ours wins",
        "additions",
        " and opening.label(chain) not in present",
        "",
        f"{_FIREWALL}::test_a_rule_before_ours_wins_and_is_reported",
    ),
)

"""Safeguards around firewalls: closed ports are found, and only the resolver is opened to containers."""

from safeguard import Mutant, safeguard

_PROBES, _FIREWALL = "integration/test_port_probes.py", "integration/test_host_firewall.py"
_TEXTS, _ODD = "unit/overlay/test_firewall_texts.py", "integration/test_odd_hosts.py"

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
        "_query_openings",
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
    safeguard(
        "cut-rule-is-restored",
        "a rule that iptables could not read again is not restored",
        "_engine_rules_in",
        "filter(can_be_restored, rules)",
        "rules",
        f"{_TEXTS}::test_a_rule_in_the_engines_chain_is_restored_as_it_was_or_not_at_all",
    ),
    safeguard(
        "cut-rule-is-moved",
        "the admin's rules are moved whole or not at all",
        "_admins_rules",
        "        if text is None or not _is_whole(text):\n",
        "        if text is None:\n            continue\n        if False:\n",
        f"{_TEXTS}::test_a_rule_is_moved_whole_or_nothing_is_moved",
    ),
    safeguard(
        "unlisted-table-counts-as-empty",
        "no rule is deleted on the assumption that a table which cannot be listed is empty",
        "Nft.listing",
        "failed and _MISSING not in error",
        "False",
        f"{_ODD}::test_nothing_is_deleted_while_a_table_cannot_be_listed",
    ),
    safeguard(
        "chain-name-becomes-a-command",
        "the name of a firewall's chain is never run as an nft command",
        "read_firewalls",
        "is_plain_name(table) and is_plain_name(name)",
        "True",
        f"{_ODD}::test_a_chain_whose_name_looks_like_a_command_is_left_alone",
    ),
)

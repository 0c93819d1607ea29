"""Safeguards of data-path addresses, and of what passes the tasks' bridges."""

from safeguard import Mutant, safeguard

_TESTS = "component/manager/cluster/test_data_path.py"
_BRIDGES = "integration/test_overlay_antispoof.py"
_RESTRICTED = "integration/test_restricted_ports.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "data-path-address-shared",
        "no two nodes have one data-path address",
        "JoinServer._admit",
        "                    check_data_path_free(others, node.id, node.data_path_addr)\n",
        "",
        f"{_TESTS}::test_an_address_of_another_node_or_of_no_host_is_refused",
    ),
    safeguard(
        "chance-loss-is-a-narrow-path",
        "a path counts as narrow only if full-size packets are lost in every round",
        "path_mtus",
        "{*_between(passes[addr], lost[addr]), full_bytes}",
        "{*_between(passes[addr], lost[addr])}",
        "unit/overlay/test_host_probes.py::test_full_size_packets_that_are_lost_at_first_are_no_narrow_path",
    ),
    safeguard(
        "arp-for-any-address",
        "a port announces its own addresses only",
        "_CHAINS",
        "{ ip, arp, 8021q, 8021ad } drop",
        "{ ip, 8021q, 8021ad } drop",
        f"{_BRIDGES}::test_a_task_sends_with_its_own_addresses_only",
    ),
    safeguard(
        "ipv6-through-the-egress-bridge",
        "the egress bridge passes no IPv6 between containers",
        "_CHAINS",
        '"ether type != ip jump not_ipv4", ',
        "",
        f"{_BRIDGES}::test_only_the_egress_bridges_pass_no_ipv6_between_tasks",
    ),
    safeguard(
        "macs-learned-from-lldp",
        "a bridge learns no MAC from frames that the rules cannot see",
        "PortReconciler._read_bridges",
        "kernel.stop_unchecked_learning(route, self._bridges)",
        "pass",
        f"{_BRIDGES}::test_a_task_sends_with_its_own_addresses_only",
    ),
    safeguard(
        "unknown-ports-pass",
        "a port that is not in the table yet reaches nobody",
        "_CHAINS",
        '"arp saddr ip @subnets drop"',
        '"accept"',
        f"{_BRIDGES}::test_a_new_port_waits_for_a_daemon_that_runs",
    ),
    safeguard(
        "unknown-ports-wait-for-nobody",
        "without a daemon, a port that is not in the table is not cut off",
        "_CHAINS",
        'f"iifname {_ENGINES_PORT} meta iiftype @{LEASE} goto unknown"',
        'f"iifname {_ENGINES_PORT} goto unknown"',
        f"{_BRIDGES}::test_without_the_daemon_ports_stay_checked_and_new_ones_work",
    ),
    safeguard(
        "bridges-open-after-a-flush",
        "a flush opens no unpublished port",
        "bridges_to_close",
        "closed_bridges(table) | closed_before",
        "closed_bridges(table)",
        "unit/overlay/test_closing_chain.py::test_only_bridges_that_a_flush_has_opened_are_closed",
    ),
    safeguard(
        "second-flush-taken-for-the-admin",
        "a flush is made up for until the engine's rules are back",
        "ClosedBridges._keep",
        "self._is_recovering |= is_flushed",
        "self._is_recovering = is_flushed",
        "integration/test_closed_bridges.py::test_the_next_daemon_makes_up_for_two_flushes_in_a_row",
    ),
    safeguard(
        "unreadable-table-taken-for-flushed",
        "a table that iptables cannot list does not get another jump at each comparison",
        "filter_table",
        '_incompatible("filter") not in saved',
        "True",
        "integration/test_closed_bridges.py::test_a_table_that_iptables_cannot_list_gets_one_jump",
    ),
    safeguard(
        "host-port-open-without-its-table",
        "a restricted port in mode host is closed while its allowlist is missing",
        "HostPortPolicies.around_table",
        "change_port_policies(put=missing)",
        "pass",
        f"{_RESTRICTED}::test_a_port_in_mode_host_is_closed_while_its_allowlist_is_missing",
    ),
    safeguard(
        "stranger-at-the-egress-bridges-address",
        "a task sees no relayed client of another machine at a private address",
        "_fixed_chains",
        "snat to {names.RELAYED_SOURCE}",
        "masquerade",
        f"{_RESTRICTED}::test_a_local_task_sees_only_the_host_itself_at_a_private_address",
    ),
    safeguard(
        "mss-of-the-bridge",
        "forwarded TCP follows the MTU of the host's interface",
        "_CLAMP_MSS",
        "size set rt mtu",
        "size set 1460",
        "integration/test_overlay_mtu.py::test_a_task_and_a_build_download_what_the_host_can",
    ),
    safeguard(
        "owners-rules-removed-with-copies",
        "the owner's rules in DOCKER-USER outlast the removal of a saved ruleset's copies",
        "_not_of_owner",
        '(not is_owners and text in engines[rule["table"]][rule["chain"]])',
        '"docker0" in text',
        "unit/overlay/test_saved_copies.py::test_the_owners_rules_stay",
    ),
)

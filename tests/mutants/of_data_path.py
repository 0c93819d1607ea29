"""Safeguards of data-path addresses, and of what passes the tasks' bridges."""

from safeguard import Mutant, safeguard

_TESTS = "component/manager/cluster/test_data_path.py"
_BRIDGES = "integration/test_overlay_antispoof.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "data-path-beside-old-nodes",
        "no host joins with a data-path address while a node runs an earlier release",
        "JoinServer._admit",
        "                    require_data_path_support(tx.view.nodes.values())\n",
        "",
        f"{_TESTS}::test_nodes_of_an_earlier_release_are_named",
    ),
    safeguard(
        "old-node-joins-data-path",
        "no earlier release joins a swarm in which a node has a data-path address",
        "JoinServer._admit",
        "                refuse_older_release(tx.view.nodes.values(), wanted.reads)\n",
        "",
        f"{_TESTS}::test_an_earlier_release_cannot_join_a_swarm_with_a_data_path",
    ),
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

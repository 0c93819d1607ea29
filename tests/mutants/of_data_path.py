"""Safeguards of data-path addresses."""

from safeguard import Mutant, safeguard

_TESTS = "component/manager/test_data_path.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "data-path-beside-old-nodes",
        "no host joins with a data-path address while a node runs an earlier release",
        "manager/membership/joining.py",
        "                    require_data_path_support(tx.view.nodes.values())\n",
        "",
        f"{_TESTS}::test_nodes_of_an_earlier_release_are_named",
    ),
    safeguard(
        "old-node-joins-data-path",
        "no earlier release joins a swarm in which a node has a data-path address",
        "manager/membership/joining.py",
        "                refuse_older_release(tx.view.nodes.values(), wanted.reads)\n",
        "",
        f"{_TESTS}::test_an_earlier_release_cannot_join_a_swarm_with_a_data_path",
    ),
    safeguard(
        "data-path-address-shared",
        "no two nodes have one data-path address",
        "manager/membership/joining.py",
        "                    check_data_path_free(others, node.id, node.data_path_addr)\n",
        "",
        f"{_TESTS}::test_an_address_of_another_node_or_of_no_host_is_refused",
    ),
    safeguard(
        "chance-loss-is-a-narrow-path",
        "a path counts as narrow only if full-size packets are lost in every round",
        "overlay/checks/pathmtu.py",
        "{*_between(passes[addr], lost[addr]), full_bytes}",
        "{*_between(passes[addr], lost[addr])}",
        "unit/overlay/test_host_probes.py::test_full_size_packets_that_are_lost_at_first_are_no_narrow_path",
    ),
)

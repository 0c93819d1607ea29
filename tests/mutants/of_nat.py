"""Safeguards of nodes behind NAT."""

from safeguard import Mutant, safeguard

_TESTS = "component/manager/tasks/dispatcher/test_nat.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "unreachable-node-promoted",
        "no node is promoted that the others cannot connect to",
        "NodeHandlers.update",
        "        await self._check_promotion(ref, spec)\n",
        "",
        f"{_TESTS}::test_an_unreachable_worker_is_not_promoted",
    ),
    safeguard(
        "repeated-address-in-clear",
        "only an encrypted swarm has two nodes with one address",
        "in_same_address_space",
        "    if view.cluster is None or not view.cluster.spec.encrypted:\n",
        "    if view.cluster is None:\n",
        f"{_TESTS}::test_only_an_encrypted_swarm_allows_a_repeated_address",
    ),
)

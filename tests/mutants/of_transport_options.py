"""Safeguards of encrypted and routed networks on managers and in clients."""

from safeguard import Mutant, safeguard

_UNIT = "unit/manager/resources/allocator/test_transports.py"
_CLIENTS = "component/gateway/test_transport_options.py"
_KEYS = "component/manager/tasks/dispatcher/test_wireguard_keys.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "network-opts-out-of-encryption",
        "no option weakens an encrypted swarm",
        "choose_transport",
        "if swarm_encrypted and (routed or encrypted is False):",
        "if False:",
        f"{_UNIT}::test_no_network_of_an_encrypted_swarm_opts_out",
    ),
    safeguard(
        "stock-update-ends-encryption",
        "a client that does not know the setting keeps the swarm encrypted",
        "cluster_spec",
        "encrypted=present.encrypted",
        "encrypted=False",
        f"{_UNIT}::test_a_spec_without_the_setting_keeps_it",
    ),
    safeguard(
        "encrypted-container-on-old-node",
        "no container is attached on a node that cannot run the network",
        "attachment",
        "        require_capable(node, network)\n",
        "        pass\n",
        f"{_UNIT}::test_an_unable_node_gets_no_container",
    ),
    safeguard(
        "wireguard-key-copied",
        "no two nodes have one WireGuard key",
        "without_copied_key",
        "    if holder is None:\n",
        "    if True:\n",
        f"{_KEYS}::test_a_copied_key_is_refused_for_good",
    ),
    safeguard(
        "wireguard-key-unchecked",
        "a node's text does not reach other hosts' WireGuard",
        "decode_description",
        "checked_key(given.wireguard_key)",
        "given.wireguard_key",
        f"{_KEYS}::test_other_text_is_no_key",
    ),
    safeguard(
        "stack-stays-in-clear",
        "a stack that asks for encryption is not deployed on its network without it",
        "_require_protection",
        "    if is_lacking:\n",
        "    if False:\n",
        f"{_CLIENTS}::test_a_stack_does_not_stay_in_clear_unnoticed",
    ),
)

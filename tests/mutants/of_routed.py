"""Safeguards of routed networks."""

from safeguard import Mutant, safeguard

_TESTS = "integration/test_overlay_routed.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "routed-from-any-source",
        "only packets with a source in the network are delivered into a routed network",
        "overlay/reachability/plan.py",
        " ip saddr {subnet} meta pkttype",
        " meta pkttype",
        f"{_TESTS}::test_only_addresses_of_the_network_are_delivered",
    ),
    safeguard(
        "routes-lost-in-restart",
        "a restarted daemon keeps the routes",
        "overlay/reachability/tables.py",
        "adopted or frozenset()",
        "frozenset()",
        f"{_TESTS}::test_packets_are_routed_while_the_switch_lets_them_pass",
    ),
    safeguard(
        "full-mtu-over-vxlan",
        "a network with the full MTU rejects a host that needs VXLAN",
        "overlay/reachability/service.py",
        "raise OverlayError(obstacle)",
        "pass",
        f"{_TESTS}::test_a_network_with_the_full_mtu_rejects_a_host_that_needs_vxlan",
    ),
)

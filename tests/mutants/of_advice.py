"""Safeguards of the advice about recoveries."""

from safeguard import Mutant, safeguard

_ADVICE = "component/manager/volume_data/recovery/test_advice.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "namesake-failed-over",
        "a name that a removed node with data shares with a new node means neither",
        "find_node_id",
        "if not removed_ids:",
        "if not removed_ids or view.nodes.named(ref):",
        f"{_ADVICE}::test_a_failover_means_the_removed_node_and_not_its_namesake",
    ),
    safeguard(
        "new-target-of-written-path-unreported",
        "a new link target is reported if containers write to the path",
        "is_only_read",
        "if mount.read_only",
        "if True",
        f"{_ADVICE}::test_a_new_link_target_is_an_alarm_only_if_containers_write",
    ),
)

"""Safeguards of ``volume restore --replace``: the replaced data is kept, and never taken for the newer one."""

from safeguard import Mutant, safeguard

_OPERATION = "component/manager/volume_data/backups/test_replacement.py"
_UNSENT = "component/manager/volume_data/recovery/test_unsent_data.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "swapped-twice",
        "a repeated swap does not bring the old data back",
        "Replacements._swap",
        "if await self._inode(swap, swap.name) != swap.inode:",
        "if True:",
        "integration/test_volume_swap.py::test_data_that_is_to_be_brought_back_is_never_discarded",
    ),
    safeguard(
        "replaced-standby-counts",
        "the standby of replaced data is not failed over to",
        "_swapped",
        "replication=_without_standby(before, data, former),",
        "replication=before.replication,",
        f"{_OPERATION}::test_the_next_leader_completes_it",
    ),
    safeguard(
        "last-standby-dropped",
        "a standby that is the last copy of the replaced data is kept",
        "_clear_standby",
        "actions.RELEASE_REPLICA if data.is_standby_last_copy else actions.DROP_REPLICA",
        "actions.DROP_REPLICA",
        f"{_OPERATION}::test_a_standby_that_is_the_last_copy_of_the_old_data_is_kept",
    ),
    safeguard(
        "unsent-part-returns",
        "the unsent data of a task returns all or not at all",
        "is_whole",
        "sorted(copy.volume.id for copy in chosen) == sorted(volume.id for volume in volumes)",
        "True",
        f"{_UNSENT}::test_a_part_of_the_data_does_not_return",
    ),
    safeguard(
        "unsent-data-counts",
        "unsent data does not count in the loss of a host",
        "LossPlanner._must_move",
        "if all(set_aside_of(volume) for volume in group.volumes):",
        "if False:",
        f"{_UNSENT}::test_unsent_data_is_no_part_of_the_project_or_of_the_loss_of_a_host",
    ),
)

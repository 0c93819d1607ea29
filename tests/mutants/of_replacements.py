"""Safeguards of ``volume restore --replace``: the replaced data is kept, and never taken for the newer one."""

from safeguard import Mutant, safeguard

_OPERATION = "component/manager/volume_data/backups/test_replacement.py"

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
)

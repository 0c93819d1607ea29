"""Safeguards of restores: a restored volume's stack, the paths inside a restored path, and changed secrets."""

from safeguard import Mutant, safeguard

_STACKS = "component/manager/access/users/test_restored_volumes.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "restored-volume-of-several-stacks",
        "a restored volume that several stacks only borrow is shown to the users of none of them",
        "stack_using",
        "if len(stacks) == 1",
        "if stacks",
        f"{_STACKS}::test_a_volume_that_two_stacks_only_borrow_goes_to_neither",
    ),
    safeguard(
        "restored-copy-taken-by-name",
        "an operator does not mount a restored copy whose name fits another stack better",
        "_reserved_restores",
        "max(fitting, key=len)",
        "min(fitting, key=len)",
        f"{_STACKS}::test_a_limited_user_does_not_take_the_copy_of_another_stack_by_mounting_it",
    ),
)

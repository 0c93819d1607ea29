"""Safeguards of the trash on the managers' side: what a removal may take, and where deleted data returns."""

from safeguard import Mutant, safeguard

_UNDELETE = "component/manager/volume_data/test_undelete.py"
_RULES = "unit/cli/deploy/test_removal_rules.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "unproven-volume-removed",
        "down -v takes only what is known to be the project's own",
        "kept_by_project",
        "provenance.made_for != project",
        "False",
        f"{_RULES}::test_a_project_takes_only_its_own_volume",
    ),
    safeguard(
        "outdated-copy-pruned",
        "neither a prune nor down -v takes an outdated or incoming copy",
        "_protected_copy",
        '_NOT_CURRENT.get(volume.state, "")',
        '""',
        f"{_RULES}::test_neither_command_takes_a_copy_that_is_not_the_volume",
    ),
    safeguard(
        "undeleted-beside-successor",
        "a volume is not undeleted beside the volume that has taken its place on another host",
        "occupant_of",
        "for found in candidates",
        "for found in [[here]]",
        f"{_UNDELETE}::test_a_volume_whose_place_is_taken_is_swapped_in_once",
    ),
    safeguard(
        "wrong-entry-undeleted",
        "the printed undo means the deletion that has printed it",
        "TrashRef.matches",
        ' and self.entry_id in ("", entry_id)',
        "",
        f"{_UNDELETE}::test_the_printed_undo_means_its_own_deletion",
    ),
)

"""Safeguards of restores: a restored volume's stack, the paths inside a restored path, and changed secrets."""

from safeguard import Mutant, safeguard

_STACKS = "component/manager/access/users/test_restored_volumes.py"
_PATHS = "component/manager/volume_data/test_host_paths.py"
_FILES = "component/agent/volumes/test_paths.py"
_SECRETS = "component/manager/volume_data/test_changed_secrets.py"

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
    safeguard(
        "restored-copy-of-removed-stack-taken",
        "an operator does not mount a restored copy whose name fits a stack of which only backups are left",
        "_reserved_restores",
        "labelled += view.backups.values()",
        "pass",
        f"{_STACKS}::test_a_limited_user_does_not_take_the_copy_of_another_stack_by_mounting_it",
    ),
    safeguard(
        "inner-path-replaced",
        "the restore of a directory leaves the recorded paths inside it in place",
        "Exchange._move_out",
        " if not self._is_spared(relative / name)]",
        "]",
        f"{_FILES}::test_a_directory_is_replaced_around_a_path_that_is_in_use_and_comes_back",
    ),
    safeguard(
        "replaced-data-takes-inner-path-away",
        "replaced data that lacks an inner path leaves that path in place when it comes back",
        "_spared_paths",
        "set(_lacking_paths(planned.source))",
        "set()",
        f"{_PATHS}::test_replaced_data_that_lacks_an_inner_path_does_not_take_that_path_away",
    ),
    safeguard(
        "inner-path-left-to-previous-release",
        "the previous release, which would rename an inner path away, is not asked to restore around it",
        "why_inner_paths_cannot_stay",
        "if not previous_release.runs_this_release(host.description):",
        "if False:",
        f"{_PATHS}::test_the_previous_release_is_not_asked_to_restore_around_an_inner_path",
    ),
    safeguard(
        "no-backup-after-rotation",
        "a backup of a service's data follows the rotation of its secret",
        "_sooner_after_rotation",
        "if rotated_at is None or",
        "if True or",
        f"{_SECRETS}::test_one_backup_of_the_data_that_goes_with_a_secret_follows_its_rotation",
    ),
    safeguard(
        "secret-of-another-stack-named",
        "a restore tells a limited user of no secret of another stack",
        "_with_secret_warnings",
        "callers_view(view)",
        "view",
        f"{_SECRETS}::test_a_limited_user_learns_of_no_secret_of_another_stack",
    ),
)

"""Safeguards of the identity of data: who has made a volume, and whose place it has taken."""

from safeguard import Mutant, safeguard

_PROVENANCE = "component/manager/volume_data/test_provenance.py"
_OWNERS = "component/manager/volume_data/test_similar_projects.py"
_PREDECESSORS = "component/manager/volume_data/test_predecessors.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "claim-goes-by-its-name",
        "a project is not led to the path of a project whose name begins with its own",
        "DataOwners.has_claim_of",
        " and not self._is_of_other_project(claim, project, find)",
        "",
        f"{_OWNERS}::test_only_its_own_project_is_led_to_a_path",
    ),
    safeguard(
        "external-is-reset",
        "a volume stays external once a file has declared it so",
        "as_used_by",
        "known.is_external or declared.is_external",
        "declared.is_external",
        f"{_PROVENANCE}::test_a_volume_stays_external_once_a_file_has_declared_it_so",
    ),
    safeguard(
        "found-volume-counts-as-the-stacks",
        "a volume that was there before a stack is that stack's only if the engine's labels say so",
        "as_found",
        'stack if is_own else ""',
        "stack",
        f"{_PROVENANCE}::test_the_engines_labels_say_who_has_made_a_volume_that_was_found",
    ),
    safeguard(
        "recorded-label-is-evidence",
        "the stack's label in the record of a volume that is named after the stack proves nothing",
        "_from_record",
        'stack if is_own else ""',
        "stack",
        f"{_PROVENANCE}::test_a_label_that_a_move_has_written_is_no_evidence",
    ),
    safeguard(
        "another-project-inherits",
        "only the project for which a volume was made gets that volume as a predecessor",
        "is_predecessor",
        "not Dataset(record).owners.is_own_volume_of(stack)",
        "False",
        f"{_PREDECESSORS}::test_another_project_or_a_stack_inherits_nothing",
    ),
    safeguard(
        "predecessor-restored-after-its-removal",
        "a predecessor's backups count only for a time at which it existed",
        "inherited",
        "request.backups or (request.at is not None and request.at <= predecessor.removed_at)",
        "True",
        f"{_PREDECESSORS}::test_a_restore_to_a_later_time_takes_no_backup_of_a_removed_volume",
    ),
    safeguard(
        "rollback-without-a-removed-volume",
        "a rollback restores all volumes that its deployment mounts, or none",
        "require_volumes",
        "if not users or ",
        "if True or ",
        f"{_PREDECESSORS}::test_a_rollback_restores_all_volumes_or_none",
    ),
    safeguard(
        "kept-deployments-backup-expires",
        "the backup of a kept deployment does not expire because its volume was made again",
        "after_removals",
        " if is_needed else ",
        " if False else ",
        f"{_PREDECESSORS}::test_the_backup_of_a_kept_deployment_outlasts_the_week_if_its_volume_was_remade",
    ),
    safeguard(
        "removed-volume-with-backups-forgotten",
        "a full list of removed volumes forgets those with backups last",
        "_first_to_forget",
        "removed.uid in backed_up or ",
        "",
        f"{_PREDECESSORS}::test_a_full_list_forgets_a_volume_with_backups_last",
    ),
)

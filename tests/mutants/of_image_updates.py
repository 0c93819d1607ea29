"""Safeguards of the checks for newer images, and of the rehearsal and deployment of an update."""

from safeguard import Mutant, safeguard

_RULES = "unit/manager/tasks/test_image_checks.py"
_CHECKS = "component/manager/tasks/images/test_newer_images.py"
_REHEARSALS = "component/manager/volume_data/test_rehearsals.py"
_CHANGED = f"{_REHEARSALS}::test_nothing_is_deployed_once_the_project_has_changed"
_FAILED = f"{_REHEARSALS}::test_a_failed_copy_is_tried_with_todays_images_and_is_never_deployed"
_OTHER = f"{_REHEARSALS}::test_nothing_is_deployed_without_a_backup_or_for_another_update"
_LEFT_OUT = f"{_REHEARSALS}::test_a_rehearsal_does_not_pass_without_a_changed_service_its_job_or_their_data"
_JOB = "integration/test_drills.py::test_a_job_runs_once_and_its_dependants_need_its_success"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "tag-check-shares-credentials",
        "a registry's answer reaches only the services with the same credentials",
        "tag_uses",
        'f"{tag} {owner}"',
        "tag",
        _RULES,
    ),
    safeguard(
        "tag-check-trusts-an-old-answer",
        "a service that was deployed after the last check is not told to go back to that check's digest",
        "_newer_images",
        " if digest in record.superseded",
        "",
        _RULES,
    ),
    safeguard(
        "any-credentials-fall-back-to-the-login",
        "credentials from a user who may not use the swarm's logins do not fall back to them",
        "may_use_login",
        " and may_use_logins(user)",
        "",
        _RULES,
    ),
    safeguard(
        "tag-checks-use-up-the-quota",
        "the swarm's checks take at most a quarter of Docker Hub's quota",
        "_free_at",
        "_HUB_DISTANCE if quota_of(last.tag) == HUB else _OTHER_DISTANCE",
        "_OTHER_DISTANCE",
        _RULES,
    ),
    safeguard(
        "tag-checks-ignore-a-rate-limit",
        "a registry is left alone after its rate limit",
        "_free_at",
        "if last.rate_limits:",
        "if False:",
        _RULES,
    ),
    safeguard(
        "image-summary-more-than-daily",
        "the targets get at most one summary a day",
        "with_summary",
        "now < last.at + _DAY",
        "False",
        _RULES,
    ),
    safeguard(
        "newer-images-of-all-stacks",
        "a user who is limited to stacks neither checks nor sees the tags of others",
        "NewerImageControl._services",
        "callers_view(self._store.view)",
        "self._store.view",
        f"{_CHECKS}::test_a_user_of_another_stack_checks_and_sees_nothing",
    ),
    safeguard(
        "rehearsal-without-changed-service",
        "a rehearsal is refused without a changed service or a job that services wait for",
        "plan_rehearsal",
        "if left.name in required]",
        "if False]",
        _LEFT_OUT,
    ),
    safeguard(
        "rehearsal-without-their-data",
        "a rehearsal is refused without a service whose data the changed services use",
        "_required",
        "if _writes_data(past[name].task)",
        "if False",
        _LEFT_OUT,
    ),
    safeguard(
        "rehearsal-without-undeclared-data",
        "a rehearsal is refused without data that a changed service without dependencies may use",
        "_unrestored_peers",
        "found.add(name)",
        "pass",
        f"{_REHEARSALS}::test_a_changed_service_without_dependencies_needs_the_data_that_it_may_use",
    ),
    safeguard(
        "rehearsal-lends-credentials",
        "a rehearsal lets a user keep another user's credentials only for the rehearsed image",
        "_has_passed_rehearsal",
        " and not changes.isdisjoint(last.result.plan.images)",
        "",
        f"{_REHEARSALS}::test_an_operators_update_keeps_the_credentials_only_for_the_rehearsed_image",
    ),
    safeguard(
        "changed-copy-is-optional",
        "a rehearsal does not pass if a changed service fails",
        "plan_rehearsal",
        " and copy.name not in required",
        "",
        f"{_REHEARSALS}::test_only_an_unchanged_copy_may_fail_for_lack_of_a_dependency",
    ),
    safeguard(
        "rehearsal-starts-empty",
        "a rehearsal fails if the newer image keeps its data elsewhere",
        "require_same_volumes",
        "if path not in paths and",
        "if False and",
        "unit/agent/drills/test_drill_containers.py::test_a_newer_image_must_not_move_its_data_elsewhere",
    ),
    safeguard(
        "failed-job-passes",
        "a job that exits with an error fails the rehearsal",
        "Copies._until_completed",
        "if container.exit_code != 0:",
        "if False:",
        _JOB,
    ),
    safeguard(
        "failed-job-runs-again",
        "a second run does not hide a job's failure",
        "Copies.start",
        " if not self._has_had_its_try(service)",
        "",
        _JOB,
    ),
    safeguard(
        "rehearsal-counts-as-drill",
        "a failed rehearsal does not count against the backups",
        "_ended",
        "    if data.project_key:\n",
        "    results.record(tx, drill.project, result)\n    if data.project_key:\n",
        _FAILED,
    ),
    safeguard(
        "update-of-failed-rehearsal",
        "only an update that has passed its rehearsal is deployed",
        "rehearsed_changes",
        'last["Outcome"] != "passed"',
        "False",
        _FAILED,
    ),
    safeguard(
        "update-of-other-rehearsal",
        "an update's command deploys only its own digests",
        "rehearsed_changes",
        'last["UpdateID"] != update_id',
        "False",
        _OTHER,
    ),
    safeguard(
        "update-of-changed-project",
        "an update is refused once its project has changed",
        "rehearsed_changes",
        'not last["IsCurrent"]',
        "False",
        _CHANGED,
    ),
    safeguard(
        "update-with-incomplete-backup",
        "an update is refused unless all data is backed up",
        "DeploymentBackup._complete",
        "self._require_complete(answer)",
        "pass",
        _OTHER,
    ),
    safeguard(
        "rehearsals-of-all-stacks",
        "a user who is limited to stacks does not get the log of another stack's rehearsal",
        "DrillControl.last_rehearsal",
        "callers_view(view)",
        "view",
        f"{_REHEARSALS}::test_a_user_of_another_stack_gets_no_rehearsal",
    ),
)

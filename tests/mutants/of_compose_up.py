"""Safeguards of ``compose up``, ``diff`` and ``down``."""

from safeguard import Mutant, safeguard

_UP = "component/cli/deploy/test_compose_up.py"
_VERBS = "component/cli/deploy/test_compose_verbs.py"
_ELECTIONS = "component/cli/deploy/test_elections.py"
_REFUSED = "component/cli/deploy/test_refused_deployments.py"
_UPLOADS = "unit/manager/control/test_stack_uploads.py"
_HEALTH = "unit/cli/deploy/waiting/test_health.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "up-takes-over-a-stack",
        "compose up and down leave a stack alone that they did not make",
        "is_foreign",
        "return bool(others) and (",
        "return False and (",
        f"{_UP}::test_a_stack_or_service_that_up_did_not_make_is_left_alone",
    ),
    safeguard(
        "up-takes-over-a-secret",
        "compose up does not replace the content of a secret outside the project",
        "Planner._steps",
        "if not self._deployment.owns(file):",
        "if False:",
        f"{_UP}::test_projects_share_a_secret_or_network_only_if_it_is_external",
    ),
    safeguard(
        "staged-parts-are-not-checked",
        "a deployment above the size of a request is checked before it changes anything",
        "StackCheck._check_batches",
        "(*staged, request)",
        "(request,)",
        f"{_REFUSED}::test_a_stack_above_the_size_of_a_request_is_checked",
    ),
    safeguard(
        "secrets-are-not-checked-first",
        "a refused secret leaves the deployment's other secrets as they are",
        "StackCheck._check_batches",
        "files=files if request.lists_files else None",
        "files=None",
        f"{_REFUSED}::test_a_refused_secret_leaves_the_earlier_secrets_alone",
    ),
    safeguard(
        "volumes-are-not-checked-first",
        "a refused update of a volume leaves the deployment's other volumes as they are",
        "StackCheck._check_batches",
        "refusal or await self._refused_volume(volumes)",
        "refusal",
        f"{_REFUSED}::test_a_refused_volume_leaves_the_earlier_volumes_alone",
    ),
    safeguard(
        "paths-are-not-checked-first",
        "a refused setting of a host path leaves the deployment's other parts as they are",
        "StackCheck._check_batches",
        "paths=paths",
        "paths=()",
        f"{_REFUSED}::test_the_settings_of_a_path_are_checked_first_and_against_its_record",
    ),
    safeguard(
        "adoptions-are-not-checked-first",
        "a refused synchronous standby leaves the deployment's services as they are",
        "StackCheck._check_batches",
        "adoptions=adoptions",
        "adoptions=()",
        f"{_REFUSED}::test_an_adoption_is_checked_first_although_its_mount_is_not_new",
    ),
    safeguard(
        "uploads-fill-the-leader",
        "the staged parts of one user's stacks take a limited amount of the leader's memory",
        "StackUploads.add",
        "if staged_bytes > MAX_STAGED_BYTES:",
        "if False:",
        f"{_UPLOADS}::test_each_sender_has_a_limit_of_their_own",
    ),
    safeguard(
        "uploads-of-many-users-fill-the-leader",
        "the staged parts of all users' stacks take a limited amount of the leader's memory",
        "StackUploads.add",
        "> MAX_TOTAL_BYTES:",
        "< 0:",
        f"{_UPLOADS}::test_all_senders_share_a_total_limit",
    ),
    safeguard(
        "secret-compared-across-stacks",
        "an operator learns nothing about the content of another stack's secret",
        "StackComparison._changed_files",
        "        visible = callers_view(view)\n",
        "        visible = view\n",
        f"{_UP}::test_an_operator_cannot_test_a_guess_at_another_stacks_secret",
    ),
    safeguard(
        "rollback-counts-as-up",
        "compose up fails if its update is rolled back",
        "_ServiceHealth._failure",
        'state.startswith("rollback") and',
        "False and",
        f"{_HEALTH}::test_a_rollback_is_a_failure_although_the_old_task_runs",
    ),
    safeguard(
        "crash-loop-excused-for-ever",
        "compose up ends in a crash loop, whatever other services do",
        "_ServiceHealth._count",
        "            or (now - first).total_seconds() >= MAX_CRASH_TIMEOUT_S\n",
        "",
        f"{_HEALTH}::test_a_crash_loop_ends_the_wait_even_if_another_service_keeps_starting",
    ),
    safeguard(
        "start-takes-other-slots",
        "a service that is started again has the slots, and so the data, that it had",
        "_fill",
        "[:missing]:",
        "[:0]:",
        f"{_VERBS}::test_a_start_uses_the_slots_that_were_stopped",
    ),
    safeguard(
        "stop-in-the-order-of-starting",
        "a service is stopped before those that it depends on",
        "stop_services",
        "reverse=True",
        "reverse=False",
        f"{_VERBS}::test_services_stop_in_reverse_order_and_start_in_order",
    ),
    safeguard(
        "exec-after-a-rollback",
        "compose exec does not enter the version that an update went back to",
        "new_tasks",
        "if _was_rolled_back(service):",
        "if False:",
        f"{_VERBS}::test_commands_never_use_the_task_of_a_failed_update",
    ),
    safeguard(
        "stop-another-stack",
        "a user stops and starts only the services of their own stacks",
        "_own_service",
        "callers_view(view).services.find(ref).id",
        "ref",
        f"{_VERBS}::test_users_act_only_on_their_own_stacks",
    ),
    safeguard(
        "resent-update-runs-job-again",
        "the leader refuses a second copy of an update that has run a job",
        "_is_updated",
        " or changed.spec_version != current.spec_version",
        "",
        f"{_ELECTIONS}::test_a_change_that_is_stored_after_the_client_has_looked_is_made_once",
    ),
    safeguard(
        "any-update-counts-as-ours",
        "an update whose answer was lost counts as stored only if the service has its spec",
        "ServiceUpdate.after_refusal",
        "any(_is_same(self._client, stored, sent) for stored in _specs_given(service))",
        "True",
        f"{_ELECTIONS}::test_the_change_of_another_user_is_not_taken_for_the_lost_one",
    ),
)

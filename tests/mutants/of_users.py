"""Safeguards of rights: no user and no node gets more than their role."""

from safeguard import Mutant, safeguard

_WHO = "component/proto/test_who_may_what.py"
_REGISTRIES = "component/manager/access/test_registries.py"
_EXTERNAL = "component/manager/access/users/test_external_files.py"
_RIGHTS = "unit/manager/access/users/test_user_rights.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "unknown-callers-are-root",
        "only callers on this host's sockets have no limits",
        "_local",
        "    if not path:\n",
        "    if False:\n",
        f"{_WHO}::test_a_request_whose_sender_is_unknown_gets_no_rights",
    ),
    safeguard(
        "respelled-keys-unread",
        "the checks of a user's rights see a key in every spelling that the engine takes",
        "_folded",
        '.replace("\\u017f", "s")',
        "",
        "component/manager/access/users/test_respelled_requests.py",
    ),
    safeguard(
        "unmarked-filter-dropped",
        "a filter's value that is marked false still limits what a prune removes",
        "_SWITCHES",
        '"all", ',
        '"all", "label", ',
        "unit/gateway/test_fields.py::test_a_value_that_is_marked_false_does_not_widen_a_prune",
    ),
    safeguard(
        "external-config-shown",
        "a limited user does not read a config that an admin has given to the user's service",
        "as_seen_by",
        " or may_use(user, obj, view):",
        " or True:",
        f"{_EXTERNAL}::test_without_a_grant_only_the_name_of_a_used_file_is_shown",
    ),
    safeguard(
        "grant-covers-confined-stacks",
        "a granted name gives no access to the secret of another limited operator",
        "can_be_granted",
        "stack_of(file, view) not in confined_stacks(view)",
        "True",
        f"{_EXTERNAL}::test_a_grant_does_not_cover_the_secret_of_another_operator",
    ),
    safeguard(
        "engine-for-all-users",
        "only admins use a host's engine",
        "Backend.forward",
        "        require_engine_rights(request)\n",
        "",
        f"{_WHO}::test_users_reach_only_the_endpoints_of_their_role",
    ),
    safeguard(
        "login-for-all-images",
        "images that an operator chooses are pulled without the swarm's login",
        "callers_auth",
        '"" if may_use_logins(caller) else ANONYMOUS.value',
        '""',
        f"{_REGISTRIES}::test_images_that_operators_choose_are_pulled_without_the_swarms_login_unless_an_admin_allows_it",
    ),
    safeguard(
        "others-credentials",
        "an operator chooses no other image for credentials that somebody else gave",
        "kept_auth",
        "(caller is None or caller.name == auth.given_by or may_use_logins(caller))",
        "True",
        f"{_REGISTRIES}::test_an_operator_chooses_no_other_image_for_the_credentials_that_somebody_else_gave_a_service",
    ),
    safeguard(
        "login-for-all-questions",
        "registries answer an operator as they answer everybody",
        "Reads.get",
        " if may_use_logins(caller) else RegistryAuth()",
        "",
        f"{_REGISTRIES}::test_images_that_operators_choose_are_pulled_without_the_swarms_login_unless_an_admin_allows_it",
    ),
    safeguard(
        "logins-shown",
        "no client gets the swarm's credentials for registries",
        "encoded",
        ", registries=()",
        "",
        f"{_REGISTRIES}::test_a_login_is_checked_first_then_stored_and_its_password_never_shown",
    ),
    safeguard(
        "any-number-of-users",
        "the object that has all users stays small",
        "UserActions.create",
        "if len(access.users) >= MAX_USERS:",
        "if False:",
        f"{_RIGHTS}::test_the_number_of_users_is_limited",
    ),
    safeguard(
        "demoted-managers-rule",
        "a manager that became a worker has no managers' rights, whatever its certificate says",
        "RoleInterceptor.check",
        "for role in (peer.role, known_as or peer.role):",
        "for role in (peer.role,):",
        "unit/proto/test_roles.py::test_who_was_a_manager_or_only_just_became_one_has_no_managers_rights",
    ),
    safeguard(
        "removed-node-without-leader",
        "a manager that may have missed a node's removal does not serve that node",
        "RoleInterceptor.check",
        "if self._may_be_removed(method, peer):",
        "if False:",
        "unit/proto/test_roles.py::test_a_manager_that_may_have_missed_a_removal_serves_only_its_own_host",
    ),
    safeguard(
        "sidecar-into-other-stack",
        "an operator's sidecar gets no network of another stack from its owner",
        "_check_tasks",
        "for joined in possible_specs(other, view):",
        "for joined in ():",
        "component/manager/access/users/test_confined_stacks.py"
        "::test_a_sidecar_does_not_lead_an_operator_into_the_network_of_another_stack",
    ),
    safeguard(
        "sidecar-gains-other-stack",
        "an operator's sidecar gets no network of another stack that is added to its owner later",
        "require_no_sidecar_gains_network",
        "if sidecars := _possible_sidecars(view, spec):",
        "if sidecars := []:",
        "component/manager/access/users/test_confined_stacks.py"
        "::test_an_operators_sidecar_gets_no_network_that_an_admin_gives_its_owner",
    ),
    safeguard(
        "cached-task-shows-other-networks",
        "a cached task is shown only with the networks that its caller sees now",
        "TaskCache.converter",
        "entry is None or entry.networks != encoded_networks(entry.network_ids)",
        "entry is None",
        "component/gateway/test_task_cache.py::test_what_an_admin_has_listed_is_not_shown_to_other_users",
    ),
)

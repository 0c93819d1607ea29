"""Safeguards of the commands that install hosts over SSH: they change no other swarm, and keep the quorum."""

from safeguard import Mutant, safeguard

_CHECKS, _PLAN = "unit/cli/provision/test_checks.py", "unit/cli/provision/test_plan.py"
_COMMANDS = "unit/cli/provision/test_commands.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "create-extends-any-swarm",
        "swarm create does not add hosts to a swarm that has others",
        "is_resumable",
        " or {}) and are_named",
        " or {})",
        f"{_CHECKS}::test_create_resumes_only_its_own_swarm_of_the_named_hosts",
    ),
    safeguard(
        "restarted-host-counts-as-back",
        "an upgrade continues only when the restarted host has a session",
        "why_disconnected",
        ' and swarm["Connected"]:',
        ":",
        f"{_CHECKS}::test_a_host_without_a_session_is_not_back",
    ),
    safeguard(
        "upgrade-passes-an-older-node",
        "no host is upgraded while any node, named or not, is older than the previous release",
        "_older_release",
        "has_reported and number < previous_release.FORMAT",
        "False",
        f"{_COMMANDS}::test_no_host_is_changed_while_any_node_is_older_than_the_previous_release",
    ),
    safeguard(
        "upgrade-loses-the-quorum",
        "no manager is restarted while the quorum needs it",
        "why_quorum_needs",
        "(len(managers) - len(missing) - 1) * 2",
        "(len(managers) - len(missing)) * 2",
        f"{_PLAN}::test_no_manager_restarts_while_the_quorum_needs_it",
    ),
    safeguard(
        "any-machine-proves-an-address",
        "a private address is advertised only if the host itself responds there",
        "addrs_with_key",
        " if row[-1] in host_keys}",
        "}",
        f"{_PLAN}::test_an_address_at_which_another_machine_responds_is_not_reached",
    ),
    safeguard(
        "failed-upgrade-leaves-a-manager-locked",
        "a manager is unlocked after its earlier release was restored",
        "_Upgrader.upgrade",
        "            self._install(host)\n",
        "            installation.install(host, self._release)\n",
        f"{_COMMANDS}::test_a_manager_is_unlocked_after_its_upgrade_has_failed",
    ),
    safeguard(
        "repeated-create-ignores-options",
        "a repeated swarm create refuses options that contradict the swarm",
        "resume_problems",
        "        if not agrees:",
        "        if False:",
        f"{_COMMANDS}::test_a_repeated_create_refuses_options_that_contradict_the_swarm",
    ),
)

"""Safeguards of the swarm's status."""

from safeguard import Mutant, safeguard

_CALLS = "component/manager/monitoring/test_status_calls.py"
_CAUSES = "unit/manager/monitoring/status/test_status_causes.py"
_SHORTFALL = "unit/manager/monitoring/status/test_status_shortfall.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "status-is-shared-by-all-users",
        "a user who is limited to stacks does not get the status that was kept for another",
        "StatusCollector._shared",
        "caller.stacks if caller is not None else ()",
        "()",
        _CALLS,
    ),
    safeguard(
        "status-shows-all-stacks",
        "the status has only the caller's stacks",
        "StatusCollector._shared",
        "view_for(caller, self._store.view)",
        "self._store.view",
        _CALLS,
    ),
    safeguard(
        "status-suggests-a-new-cluster-during-an-election",
        "--force-new-cluster is suggested only if no quorum is left",
        "leader_problem",
        "elif unreachable and 2 * len(unreachable) >= managers:",
        "elif unreachable:",
        _CAUSES,
    ),
    safeguard(
        "status-blames-a-dependency-for-everything",
        "only a failure of the application is listed under another problem",
        "_RootCauses._root_of_slot",
        "if trouble.failures and not explain_trouble(self._view, health.service, trouble).is_in_application:",
        "if False:",
        _CAUSES,
    ),
    safeguard(
        "status-forgets-a-crash-loop-between-crashes",
        "a task that has only just started does not end a crash loop",
        "_has_recovered",
        "return len(failures) < 2 or",
        "return True or",
        "unit/manager/monitoring/status/test_status_services.py",
    ),
    safeguard(
        "status-is-healthy-for-an-unknown-cause",
        "a service that lacks ready tasks for too long is an error, whatever the cause",
        "_lack_problem",
        "if overdue or has_failed",
        "if has_failed",
        _SHORTFALL,
    ),
    safeguard(
        "status-shows-a-nodes-error-to-all-users",
        "a user who is limited to stacks does not get the last error of a task's node",
        "_own_problem",
        "() if facts.is_limited else facts.failures",
        "facts.failures",
        _SHORTFALL,
    ),
    safeguard(
        "status-shows-a-silent-node-as-healthy",
        "a node that is not ready is not shown as healthy, even before that is a problem",
        "_of_node",
        "Level.OK if state is NodeState.READY else Level.WARNING",
        "Level.OK",
        "unit/manager/monitoring/status/test_status_standings.py",
    ),
    safeguard(
        "alerts-reach-a-stranger-on-telegram",
        "a notification URL whose recipient would be guessed is refused",
        "flaw_of",
        'if kind == "NotifyTelegram" and not service.targets:',
        "if False:",
        "component/manager/monitoring/notify/test_url_flaws.py",
    ),
)

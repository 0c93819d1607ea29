"""Safeguards of limits: no request takes more than its share of a gateway or a manager."""

from safeguard import Mutant, safeguard

_CHECKS = "component/manager/control/test_checks.py"
_GATEWAY = "component/gateway/test_limits.py"
_NAMES = "unit/manager/control/test_name_templates.py"
_QUOTAS = "unit/common/test_quotas.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "header-limit-per-line",
        "the limit of a header is for all its lines together",
        "HeaderLimitConnection._parse",
        "            self._room_bytes -= len(data)\n",
        "",
        f"{_GATEWAY}::test_the_limit_is_for_the_whole_header_of_each_request",
    ),
    safeguard(
        "watchers-uncounted",
        "a watcher of events beyond the limit is refused",
        "events",
        "    with request.app[WATCHERS].slot(ORIGIN.get()):\n",
        "    if True:\n",
        f"{_GATEWAY}::test_a_watcher_beyond_the_limit_is_refused",
    ),
    safeguard(
        "nothing-reserved-for-root",
        "all users together leave a part of each limit to root",
        "Quota._require_free",
        "self._by_user.total() >= limit.all_users",
        "False",
        f"{_QUOTAS}::test_users_leave_room_for_each_other_and_for_root",
    ),
    safeguard(
        "log-readers-without-shares",
        "one user cannot hold all readers of logs",
        "LogBroker.read",
        "self._readers.slot(ORIGIN.get())",
        "self._readers.slot(None)",
        "component/manager/nodes/logs/test_logs_service.py::test_a_user_gets_a_share_of_the_readers_through_any_manager",
    ),
    safeguard(
        "connections-without-shares",
        "one user cannot hold all connections over TCP",
        "TLSListener._serve_client",
        "self._connections.slot(origin)",
        "self._connections.slot(None)",
        f"{_GATEWAY}::test_a_user_gets_a_share_of_the_connections",
    ),
    safeguard(
        "specs-checked-on-the-loop",
        "checking a spec does not delay Raft's heartbeats",
        "_in_turn",
        "await asyncio.get_running_loop().run_in_executor(_THREAD, work)",
        "work()",
        f"{_CHECKS}::test_no_spec_is_checked_on_the_event_loop",
    ),
    safeguard(
        "stored-values-refused",
        "a service that an earlier release stored can be changed, whatever is refused today",
        "check_new_values",
        "if violation not in tolerated:",
        "if True:",
        f"{_CHECKS}::test_a_service_with_values_of_an_earlier_release_can_be_changed",
    ),
    safeguard(
        "names-without-a-budget",
        "the event loop expands a task's names within a budget, whatever the check of the spec saw",
        "expand_names",
        "budget = StepBudget(MAX_TASK_STEPS)",
        "budget = StepBudget()",
        f"{_NAMES}::test_work_that_the_check_did_not_see_is_not_done_for_a_task",
    ),
    safeguard(
        "template-arguments-are-free",
        "a template pays for the size of a function's arguments",
        "_Run._read_whole",
        "self._spend(len(value) // CHARS_PER_STEP)",
        "pass",
        f"{_NAMES}::test_every_kind_of_work_counts",
    ),
    safeguard(
        "large-entries-without-a-pause",
        "the event loop runs between large entries",
        "Applier._apply",
        " or len(command) > _LARGE_ENTRY_BYTES",
        "",
        "unit/manager/consensus/raft/test_applier.py::test_the_loop_runs_between_large_entries",
    ),
    safeguard(
        "task-cache-grows",
        "the gateway's cache of listed tasks has a limited size",
        "TaskCache._keep",
        "<= self._room_bytes",
        "> 0",
        "unit/gateway/test_task_cache.py::test_the_memory_is_limited_to_two_generations",
    ),
)

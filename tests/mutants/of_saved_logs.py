"""Safeguards of saved logs and of slow readers: what is kept, who sees it, and what a reader costs."""

from safeguard import Mutant, safeguard

_EVICTION = "unit/agent/logs/test_saved_log_eviction.py"
_HOST = "component/agent/logs/test_saved_logs.py"
_REQUESTS = "component/manager/nodes/logs/test_saved_log_requests.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "crash-loop-evicts-others",
        "a crash loop pushes out no saved log of another service",
        "evicted",
        "new.place is PlaceInSeries.REPEAT",
        "False",
        f"{_EVICTION}::test_a_repeated_crash_replaces_only_repeated_crashes_of_its_own_service",
    ),
    safeguard(
        "crash-loop-keeps-room",
        "the room that a crash loop has taken costs no other saved log its place",
        "evicted",
        "own[-1].place is PlaceInSeries.REPEAT",
        "False",
        f"{_EVICTION}::test_a_crash_loop_gives_its_room_back_to_the_logs_of_a_larger_service",
    ),
    safeguard(
        "first-crash-evicted",
        "a crash loop keeps the log of its first crash",
        "_worth",
        "_PLACES_BY_WORTH.index(log.place)",
        "0",
        f"{_EVICTION}::test_a_loop_whose_reason_keeps_changing_keeps_its_first_crash",
    ),
    safeguard(
        "saved-logs-fill-disk",
        "a disk that is short of space gives up its saved logs",
        "SavedLogs._make_room",
        "max(used_bytes - MAX_TOTAL_BYTES, lacking_bytes)",
        "used_bytes - MAX_TOTAL_BYTES",
        f"{_HOST}::test_logs_go_when_they_expire_the_disk_is_short_or_the_setting_is_off",
    ),
    safeguard(
        "foreign-saved-logs",
        "a limited user gets no saved log of another stack",
        "find_saved",
        "user is None or sees(user, task, view)",
        "True",
        f"{_REQUESTS}::test_a_limited_user_gets_only_the_logs_of_the_users_stacks",
    ),
    safeguard(
        "logs-without-credit",
        "a slow reader of logs costs bounded memory",
        "Subscription._send",
        "            self._credit_bytes -= size\n",
        "",
        "component/manager/nodes/logs/test_logs_service.py::test_a_slow_reader_holds_back_the_engine_and_loses_nothing",
    ),
)

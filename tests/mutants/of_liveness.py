"""Safeguards of hosts that are slow, not lost."""

from safeguard import Mutant, safeguard

_TESTS = "component/manager/tasks/dispatcher/test_silence.py"
_SIMULATION = "sim/test_hosts.py::test_a_host_that_keeps_answering_loses_no_task_within_the_limit"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "answer-gives-no-time",
        "a silent node whose host answers keeps its tasks for longer",
        "Liveness._deadline_s",
        "grace_s = max(grace_s, SLOW_GRACE_S)",
        "pass",
        _SIMULATION,
    ),
    safeguard(
        "firewall-counts-as-loss",
        "a probe without an answer is evidence only if the host used to answer",
        "Liveness._deadline_s",
        "if peer.is_testable and peer.is_unanswered:",
        "if peer.is_unanswered:",
        _SIMULATION,
    ),
    safeguard(
        "late-leader-suspects",
        "a leader that is behind takes no task out of load balancing",
        "Liveness.verdict",
        "LivenessVerdict.UNDECIDED if self._backlog.is_behind(now_s) else LivenessVerdict.SUSPECT",
        "LivenessVerdict.SUSPECT",
        _SIMULATION,
    ),
    safeguard(
        "cut-off-leader-gives-nodes-up",
        "a leader that hears no majority counts no node as down",
        "SilenceWatch.run",
        "elif cut_off_s := self._cut_off_s():",
        "elif cut_off_s := 0.0:",
        f"{_TESTS}::test_a_leader_that_is_cut_off_counts_silence_only_from_its_return",
    ),
    safeguard(
        "frozen-primary-waited-for",
        "a silent primary that its standby has lost is given up at once",
        "SilenceWatch._give_up_lost",
        "lost |= overdue.intersection(self._lost_primaries())",
        "pass",
        f"{_TESTS}::test_a_silent_primary_whose_standby_has_lost_it_is_down_although_its_host_answers",
    ),
)

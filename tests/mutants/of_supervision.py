"""Safeguards that keep an error in one part from harming the others, and from going unreported."""

from safeguard import Mutant, safeguard

_SUPERVISION = "unit/common/test_supervision.py"
_HOST = "component/daemon/test_host_failures.py"
_STATUS = "unit/manager/monitoring/status/test_status_own_failures.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "loop-stays-dead",
        "a loop that raises runs again",
        "_keep_running",
        "keeper is None or keeper.cancelling()",
        "True",
        _SUPERVISION,
    ),
    safeguard(
        "failed-pass-is-forgotten",
        "a pass that has raised stays due",
        "PassLoop._run",
        "self._reason.set()",
        "pass",
        "component/overlay/test_passloop.py",
    ),
    safeguard(
        "message-of-a-bug-leaves-the-swarm",
        "notifications and metrics do not get the message of an unexpected exception",
        "describe",
        "return summary, message",
        "return summary + message, message",
        _SUPERVISION,
    ),
    safeguard(
        "restart-counts-as-a-crash",
        "a daemon that was asked to stop has not crashed",
        "HostFailures.stop_requested",
        "self._reason_file.unlink()",
        "pass",
        _HOST,
    ),
    safeguard(
        "failures-name-other-stacks",
        "a user who is limited to stacks gets no failure for the objects of other stacks",
        "own_failure_problems",
        "not (is_limited and failure.object_id)",
        "True",
        _STATUS,
    ),
    safeguard(
        "task-starts-on-an-unread-copy",
        "no task starts on a DRBD copy whose loop has failed",
        "VolumeLoop.run",
        "self._is_state_unknown = True",
        "pass",
        "integration/test_synchronous_copies.py::test_no_task_starts_on_a_copy_while_its_loop_fails",
    ),
    safeguard(
        "thread-stays-in-a-container",
        "a process whose thread cannot leave a container's namespace ends",
        "_return_to",
        "abort(",
        "print(",
        f"{_SUPERVISION}::test_a_thread_that_cannot_leave_a_namespace_ends_its_process",
    ),
)

"""The safeguards of the typed causes that stand beside messages."""

from safeguard import safeguard

_CAUSES = "unit/common/test_causes.py"
_CONVERSION = "component/manager/test_conversion.py"

MUTANTS = (
    safeguard(
        "cause-outlives-its-error",
        "a status loses the causes of an error that is replaced",
        "TaskStatus.with_error",
        " if cause in MESSAGE_CAUSES",
        "",
        f"{_CAUSES}::test_a_cause_is_replaced_with_its_own_text",
    ),
    safeguard(
        "older-status-has-no-causes",
        "a paused task that an earlier release has stored without causes gets no traffic",
        "of_status",
        " or older_texts.task_causes(status.message, status.err)",
        "",
        "unit/common/test_older_texts.py::test_a_stored_status_gets_its_causes",
    ),
    safeguard(
        "conversion-holds-up-the-leader",
        "the leader's loops start although adding the causes does not end",
        "Conversion.before_loops",
        "asyncio.timeout(WAIT_S)",
        "asyncio.timeout(None)",
        f"{_CONVERSION}::test_the_loops_do_not_wait_long_for_the_causes",
    ),
    safeguard(
        "loops-before-marks",
        "the leader's loops start only when every set-aside copy has its mark",
        "Conversion.before_loops",
        "await self._convert_for_loops()",
        "pass",
        f"{_CONVERSION}::test_the_loops_do_not_start_before_every_copy_has_its_mark",
    ),
)

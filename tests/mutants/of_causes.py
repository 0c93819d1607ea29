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
        "a paused task that an agent of release 0.9 reports without causes gets no traffic",
        "of_status",
        " or older_texts.task_causes(status.message, status.err)",
        "",
        "unit/common/test_older_texts.py::test_the_leader_adds_the_causes_to_a_reported_status",
    ),
    safeguard(
        "conversion-holds-up-the-leader",
        "the leader's loops start although a conversion does not end",
        "Conversion.before_loops",
        "asyncio.timeout(WAIT_S)",
        "asyncio.timeout(None)",
        f"{_CONVERSION}::test_the_loops_do_not_wait_for_a_long_conversion",
    ),
    safeguard(
        "names-given-up-too-early",
        "a set-aside copy whose conversion has failed gets its mark later",
        "Conversion._finish_marks",
        "not any(map(self._retries.has_failed, records))",
        "True",
        f"{_CONVERSION}::test_an_object_that_fails_holds_up_nothing_and_is_converted_later",
    ),
)

"""The safeguards of the typed causes that stand beside messages."""

from safeguard import safeguard

_CAUSES = "unit/common/test_causes.py"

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
        "a paused task of an older node gets no traffic",
        "TaskStatus.causes",
        " or older_texts.task_causes(self.message, self.err)",
        "",
        "unit/common/test_older_texts.py::test_the_status_of_a_task",
    ),
)

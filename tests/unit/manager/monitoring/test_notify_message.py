"""The text of a message fits any limit, and keeps what matters most."""

import re

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from support.notification_services import problems

from pyswarm.common.types.status import Severity
from pyswarm.manager.monitoring.notify.message import fitted_text, message_of


@given(count=st.integers(1, 200), name=st.text("aé注🐳", max_size=200), limit_bytes=st.integers(67, 8000))
def test_the_text_fits_and_accounts_for_every_problem(count: int, name: str, limit_bytes: int) -> None:
    text = fitted_text(problems(count, name), "h2", lambda text: len(text.encode()) <= limit_bytes)

    assert len(text.encode()) <= limit_bytes
    assert "'pyswarm status'" in text
    counted = sum(map(int, re.findall(r"and (\d+) more", text)))
    assert len(re.findall("^ERROR", text, re.MULTILINE)) + counted == count


def test_the_worst_comes_first_and_a_problem_that_is_over_only_as_resolved() -> None:
    over, warning, error = problems(3)
    sent = [over, replace(over, event="resolved"), replace(warning, severity=Severity.WARNING), error]

    message = message_of(sent, "swarm", "h2")

    assert message.title == f"[pyswarm] ERROR: {error.title} (and 2 more)"
    assert re.findall("^[A-Z]+: .*", message.text, re.MULTILINE) == [
        f"ERROR: {error.title}",
        f"WARNING: {warning.title}",
        f"RESOLVED: {over.title}",
    ]
    assert list(message.notifications) == sent


def test_a_summary_has_the_worst_problem_in_full_and_the_next_ones_as_headings() -> None:
    assert fitted_text(problems(100), "h2", lambda text: len(text) <= 300).splitlines() == [
        "ERROR: Service app0 keeps failing",
        "Since: 1970-01-01 00:00:00 UTC",
        "Remedy: Read its log, and correct the image, command or settings.",
        "$ pyswarm service logs app0",
        "",
        "ERROR: Service app1 keeps failing",
        "ERROR: Service app2 keeps failing",
        "and 97 more",
        "",
        "Sent by manager h2. Run 'pyswarm status' for the rest.",
    ]

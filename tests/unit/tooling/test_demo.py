"""How the demo shows progress."""

import io

import pytest
from demo import show_progress

LINES = ["1/2: starting\n", "\n", f"2/2: {'x' * 40}\n", "Service converged\n"]


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_progress_is_one_line_in_a_pipe() -> None:
    out = io.StringIO()
    assert show_progress(LINES, out) == [LINES[0], *LINES[2:]]
    assert out.getvalue() == "Service converged\n"


def test_progress_is_redrawn_on_a_terminal_and_never_wraps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "20")
    out = Terminal()
    show_progress(LINES, out)
    drawn = ["", "1/2: starting", f"2/2: {'x' * 14}", "Service converged", "Service converged\n"]
    assert out.getvalue().split("\r\033[K") == drawn

"""The client has one way to wait, which outlasts an election."""

import time
from unittest.mock import Mock

import pytest
from support.pages import ROOT

from pyswarm.cli.api.polling import poll_until
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.pacing import pause_for_many_tasks


@pytest.fixture(autouse=True)
def _virtual_time(monkeypatch: pytest.MonkeyPatch) -> None:
    pauses_s: list[float] = []
    monkeypatch.setattr("time.sleep", pauses_s.append)
    monkeypatch.setattr("time.monotonic", lambda: sum(pauses_s))


def test_a_wait_outlasts_an_election(capsys: pytest.CaptureFixture[str]) -> None:
    no_leader = DaemonError(503, "no leader")
    assert poll_until(Mock(side_effect=["", no_leader, no_leader, "done"]), bool, 1.0) == "done"
    assert capsys.readouterr().err == "manager: no answer, trying again\nmanager: answers again\n"
    with pytest.raises(DaemonError):
        poll_until(Mock(side_effect=no_leader), bool, 1.0)


@pytest.mark.parametrize("timeout_s", [0, 3])
def test_a_wait_asks_a_last_time_at_its_timeout(timeout_s: int) -> None:
    assert poll_until(Mock(side_effect=range(9)), lambda _answer: False, 1.0, timeout_s) == timeout_s


@pytest.mark.parametrize(("task_count", "extra_s"), [(0, 0), (13, 0), (40, 0.5), (100, 0.8), (10_000, 0.8)])
def test_only_many_tasks_are_listed_less_often(task_count: int, extra_s: float) -> None:
    pause_for_many_tasks(task_count, 0.2)
    assert time.monotonic() == pytest.approx(extra_s)


def test_no_command_has_a_polling_loop_of_its_own() -> None:
    sleeping = {path.name for path in (ROOT / "cli").rglob("*.py") if "time.sleep(" in path.read_text()}
    # These wait for no condition: they refresh a view, or pause for a fixed time.
    pausing = {"stats.py", "status.py", "port_forward.py", "port_probe.py", "reboot.py"}
    assert sleeping - pausing == {"pacing.py", "outages.py"}

"""What ``up`` shows while images are copied."""

from typing import Any

import pytest

from pyswarm.cli.deploy.waiting import image_copies
from pyswarm.cli.shared.errors import DaemonError

COMING = {"Name": "app:1", "Hostname": "h2", "State": "coming", "Received": 0, "Total": 2000, "Error": ""}
FAILED = {**COMING, "State": "failed", "Error": "its disk is full"}
WARNING = "h2 has no copy of the image app:1 yet: "


class Manager:
    def __init__(self, *answers: list[Any] | DaemonError) -> None:
        self._answers = iter(answers)

    def post(self, _path: str, _body: Any) -> Any:
        if isinstance(answer := next(self._answers), DaemonError):
            raise answer
        return {"Copies": answer}


def waited(capsys: pytest.CaptureFixture[str], *answers: list[Any] | DaemonError) -> tuple[str, str]:
    client: Any = Manager(*answers)
    image_copies.wait_for_copies(client, ["web"])
    return capsys.readouterr()


def test_a_log_shows_only_a_slow_copy(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    assert waited(capsys, [COMING], []) == ("", "")
    monkeypatch.setattr("pyswarm.cli.shared.display._PASSING_INTERVAL_S", 0.0)
    assert waited(capsys, [COMING], []) == ("Copying app:1 to h2: 0B of 2kB\nCopying app:1 to h2: done\n", "")


def test_a_failed_or_stalled_copy_ends_the_wait(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert f"{WARNING}its disk is full" in waited(capsys, [FAILED])[1]
    monkeypatch.setattr(image_copies, "STALL_TIMEOUT_S", 0.1)
    assert f"{WARNING}no progress" in waited(capsys, [COMING], [COMING], [COMING])[1]

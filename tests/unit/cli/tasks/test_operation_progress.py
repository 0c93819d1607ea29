"""What a command shows while it follows a long operation, and how it ends."""

import io
from types import SimpleNamespace
from typing import Any

import pytest

from pyswarm.cli import main
from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.tasks.progress import operation as progress
from pyswarm.common.types.operation import Operation, OperationProgress, OperationSpec, OperationState
from pyswarm.gateway.routes.operations import operation_json


def shown(how_far: OperationProgress | None = None, **fields: Any) -> Any:
    return operation_json(
        Operation(id="o" * 25, spec=OperationSpec(kind="move", name="h1/data"), **fields), how_far
    )


def followed(*answers: Any) -> Any:
    remaining = list(answers)

    def get(_path: str) -> Any:
        if isinstance(answer := remaining.pop(0), BaseException):
            raise answer
        return answer

    client: Any = SimpleNamespace(get=get)
    return progress.follow(client, shown(step="preparing"))


@pytest.fixture(autouse=True)
def _no_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.sleep", lambda _delay_s: None)


def test_bytes_and_rate_are_shown_also_across_an_election(capsys: pytest.CaptureFixture[str]) -> None:
    copying = shown(
        OperationProgress(done_bytes=10**8, total_bytes=10**9, bytes_per_second=5 * 10**7), step="copying"
    )
    done = shown(state=OperationState.COMPLETED, result="h2/data", warnings=("the old copy stays",))
    assert followed(DaemonError(503, "no leader"), copying, done)["Result"] == "h2/data"
    out, err = capsys.readouterr()
    assert out.splitlines()[-2:] == [
        "move of h1/data: copying, 100MB of 1GB, 50MB/s",
        "move of h1/data: completed",
    ]
    assert err == "WARNING: the old copy stays\n"


@pytest.mark.parametrize(
    ("state", "error", "message"),
    [
        (OperationState.FAILED, "h2: no room", "failed: h2: no room"),
        (OperationState.CANCELLED, "", "was cancelled"),
    ],
)
def test_an_operation_that_does_not_complete_fails_the_command(state: Any, error: str, message: str) -> None:
    with pytest.raises(CliError, match=f"^the move of h1/data {message}$"):
        followed(shown(state=state, error=error))


def test_ctrl_c_detaches_and_is_no_success(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(main.root, "main", lambda **_options: followed(KeyboardInterrupt()))
    assert main.main() == 130
    assert f"pyswarm operation cancel {'o' * 12}" in capsys.readouterr().out


def test_a_failover_that_is_declined_is_no_success(monkeypatch: pytest.MonkeyPatch) -> None:
    plan = {"Source": "h1", "Target": "h2", "Volumes": [{"Name": "data", "Age": 5}]}
    monkeypatch.setattr(Client, "get", lambda *_path, **_query: plan)
    monkeypatch.setattr("sys.argv", ["pyswarm", "volume", "failover", "data"])
    monkeypatch.setattr("sys.stdin", io.StringIO("n\n"))
    monkeypatch.setattr(Client, "post", lambda *_path, **_query: pytest.fail("the failover was begun"))
    assert main.main() == 1

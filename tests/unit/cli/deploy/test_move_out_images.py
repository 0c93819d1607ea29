"""What ``compose down`` says about a host whose image tags it cannot check."""

from types import SimpleNamespace
from typing import Any

import pytest

from pyswarm.cli.deploy.move_out import images


def test_a_host_that_does_not_answer_is_named(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    snapshot = SimpleNamespace(services={}, nodes={"n1": {"Description": {"Hostname": "h1"}}})
    monkeypatch.setattr(images, "take_snapshot", lambda _client, _project: snapshot)
    answers = {"/pyswarm/volumes": {"Volumes": []}, "/pyswarm/images": {"Images": []}}
    client: Any = SimpleNamespace(get=answers.get)

    images.leave_last_images(client, "shop", [], "n1")

    assert "the image tags of shop on h1 were not checked" in capsys.readouterr().err

"""What ``compose up --send`` does with a live path that the swarm does not track."""

import socket
from pathlib import Path
from typing import Any

import pytest

from pyswarm.cli.deploy.storage.directories.live_copies import LiveCopy
from pyswarm.cli.deploy.storage.directories.live_edits import plan_live_edits
from pyswarm.cli.shared.errors import CliError


def test_a_file_that_another_node_cannot_send_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "app.conf"
    file.write_text("edited")
    copy = LiveCopy("./conf", str(tmp_path), "h1", str(tmp_path), "", is_new=False, other_paths=frozenset())
    client: Any = None

    monkeypatch.setattr(socket, "gethostname", lambda: "h1")
    assert plan_live_edits(client, [copy], [str(file)], ["h1", "h2"], "up") == []

    monkeypatch.setattr(socket, "gethostname", lambda: "h2")
    assert plan_live_edits(client, [copy], [], ["h1", "h2"], "up") == []
    with pytest.raises(CliError, match=r"cannot send to h1:.* keeps no record of that path: .*scp"):
        plan_live_edits(client, [copy], [str(file)], ["h1", "h2"], "up")

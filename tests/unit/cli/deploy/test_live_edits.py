"""What ``compose up --send`` does with a live path that the swarm does not track."""

import socket
from pathlib import Path
from typing import Any

import pytest

from pyswarm.cli.deploy.storage.directories.live_copies import LiveCopy, names_of_machine
from pyswarm.cli.deploy.storage.directories.live_edits import plan_live_edits
from pyswarm.cli.shared.errors import CliError


def test_a_file_that_another_node_cannot_send_is_refused(tmp_path: Path) -> None:
    file = tmp_path / "app.conf"
    file.write_text("edited")
    copy = LiveCopy(
        "./conf", str(tmp_path), "h1", str(tmp_path), "", False, frozenset(), own_names=frozenset({"h1"})
    )
    client: Any = None

    assert plan_live_edits(client, [copy], [str(file)], ["h1", "h2"], "up") == []

    copy = copy._replace(own_names=frozenset({"h2"}))
    assert plan_live_edits(client, [copy], [], ["h1", "h2"], "up") == []
    with pytest.raises(CliError, match=r"cannot send to h1:.* keeps no record of that path: .*scp"):
        plan_live_edits(client, [copy], [str(file)], ["h1", "h2"], "up")


def test_a_machine_is_told_from_its_clone_by_its_address() -> None:
    hostname = socket.gethostname()

    def node(node_id: str, addr: str) -> Any:
        return {"ID": node_id, "Description": {"Hostname": hostname}, "Status": {"Addr": addr}}

    own, former, clone = node("own", "127.0.0.1"), node("former", "127.0.0.1"), node("clone", "203.0.113.9")
    assert names_of_machine([own, clone]) == {"own"}
    assert names_of_machine([own, former]) == {"own", "former", hostname}
    assert names_of_machine([clone]) == {"clone", hostname}, "a host behind NAT lacks its node's address"

"""The lists of a host's images are written in the background."""

import threading
from pathlib import Path

import msgspec
import pytest
from support.env import wait_until

from pyswarm.agent.images import received
from pyswarm.common.system.durable import write_durably


def test_a_hanging_disk_does_not_block_the_caller_and_gets_the_newest_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    thawed, path = threading.Event(), tmp_path / "brought"

    def frozen_write(target: Path, content: bytes) -> None:
        thawed.wait(10)
        write_durably(target, content)

    monkeypatch.setattr(received, "write_durably", frozen_write)
    try:
        received.write_names(path, {"app:1": "old"})
        received.write_names(path, {"app:1": "new"})
        assert (received.read_names(path), path.exists()) == ({"app:1": "new"}, False)
    finally:
        thawed.set()
    newest = msgspec.msgpack.encode({"app:1": "new"})
    wait_until(lambda: path.exists() and path.read_bytes() == newest, 10, "the newest list is on disk")

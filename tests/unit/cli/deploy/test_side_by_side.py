"""Requests that are sent at the same time."""

import threading
from typing import Any

import pytest

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.stack.side_by_side import SideBySide


@pytest.mark.parametrize(
    ("host", "count", "width"),
    [("unix:///none", 0, 1), ("unix:///none", 7, 1), ("unix:///none", 100, 8), ("ssh://manager.test", 100, 4)],
)
def test_further_connections_are_for_many_requests_and_within_the_limit(host: str, count: int, width: int) -> None:
    client = Client(host)
    assert SideBySide(client, count).width == width
    client.host.close()


def test_ctrl_c_does_not_wait_for_the_other_requests() -> None:
    released, ended = threading.Event(), threading.Event()

    def interrupted(_client: Client) -> Any:
        raise KeyboardInterrupt

    def unanswered(_client: Client) -> Any:
        released.wait(30)
        ended.set()

    with pytest.raises(KeyboardInterrupt), SideBySide(Client("unix:///none"), 100) as sender:
        sender.send([interrupted, unanswered])
    assert not ended.is_set()
    released.set()

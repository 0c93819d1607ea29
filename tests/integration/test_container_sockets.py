"""What the kernel tells of a server's listening sockets."""

import os
import socket

import pytest
from support.env import wait_until
from support.overlay_net import run

from pyswarm.overlay.linux.container_sockets import AcceptQueues, accept_queues

pytestmark = pytest.mark.integration_netns


@pytest.mark.usefixtures("machine")
def test_a_server_that_accepts_differs_from_one_that_hangs_even_if_its_queue_is_as_long() -> None:
    run("ip", "link", "set", "lo", "up")
    pid = os.getpid()

    def finds(queues: AcceptQueues) -> None:
        wait_until(lambda: accept_queues([pid, 2**22 + 1]) == {pid: queues}, 5, f"the kernel has {queues}")

    with socket.create_server(("", 80)) as server, socket.create_server(("127.0.0.11", 53)):
        finds(AcceptQueues({80: 0}))
        with socket.create_connection(("127.0.0.1", 80)):
            finds(AcceptQueues({80: 1}, 0))
        with socket.create_connection(("127.0.0.1", 80)):
            finds(AcceptQueues({80: 2}, 0))
            server.accept()[0].close()
            finds(AcceptQueues({80: 1}, 1))
    finds(AcceptQueues({}))

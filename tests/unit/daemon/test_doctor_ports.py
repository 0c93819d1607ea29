"""Which ports the doctor finds taken on a host that is in no swarm."""

import socket

from pyswarm.daemon.doctor import gather


def test_the_configured_manager_port_is_checked_instead_of_the_default() -> None:
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        assert dict(gather._taken_ports(port))[f"{port}/tcp"] == "cluster management"

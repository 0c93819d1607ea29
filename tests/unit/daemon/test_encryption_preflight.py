"""What ``swarm init --encrypted`` checks before it makes anything."""

import socket

import pytest

from pyswarm.common.errors import FailedPrecondition
from pyswarm.daemon.membership import preflight


def test_a_host_that_cannot_encrypt_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight, "why_unavailable", lambda: "install wireguard-go")
    with pytest.raises(FailedPrecondition, match="needs WireGuard on this host: install wireguard-go"):
        preflight.check_encryption("vxlan", 4789)
    with pytest.raises(FailedPrecondition, match="this host uses the UDP forwarder"):
        preflight.check_encryption("udp", 4789)


def test_wireguards_port_must_be_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preflight, "why_unavailable", str)
    with socket.socket(type=socket.SOCK_DGRAM) as holder:
        holder.bind(("127.0.0.1", 0))
        port = holder.getsockname()[1]
        with pytest.raises(FailedPrecondition, match=f"port {port}/udp, which pyswarm needs for WireGuard"):
            preflight.check_encryption("vxlan", port - 1)

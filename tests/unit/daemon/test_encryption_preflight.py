"""When ``swarm init`` encrypts, and what it checks before it makes anything."""

import socket

import pytest

from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.nodes.control import InitOptions
from pyswarm.daemon.membership import preflight
from pyswarm.daemon.membership.first_node import with_encryption


@pytest.mark.parametrize(
    ("addr", "is_public"),
    [
        ("203.0.113.7", True),
        ("2001:db8::7", True),
        ("192.168.56.11", False),
        ("100.64.0.7", False),
        ("fd00::7", False),
    ],
)
def test_a_swarm_on_a_public_address_is_encrypted(
    addr: str, is_public: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preflight, "why_unavailable", str)
    monkeypatch.setattr(preflight, "check_free", lambda *_: None)
    assert with_encryption(InitOptions(encrypt_if_public=True), addr, "vxlan", 4789).spec.encrypted is is_public
    assert not with_encryption(InitOptions(), addr, "vxlan", 4789).spec.encrypted


def test_a_public_host_that_cannot_encrypt_does_not_fall_back_to_clear_text() -> None:
    options = InitOptions(encrypt_if_public=True)
    with pytest.raises(FailedPrecondition, match=r"forwarder.*203\.0\.113\.7 is a public .* --encrypted=false"):
        with_encryption(options, "203.0.113.7", "udp", 4789)
    assert with_encryption(options, "10.0.0.7", "udp", 4789) == options


@pytest.mark.parametrize(
    ("transport", "lack", "is_encrypted"),
    [("vxlan", "", True), ("vxlan", "install wireguard-go", False), ("udp", "", False)],
)
def test_dockers_client_gets_a_swarm_in_clear_only_on_a_host_without_wireguard(
    transport: str, lack: str, is_encrypted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preflight, "why_unavailable", lambda: lack)
    monkeypatch.setattr(preflight, "check_free", lambda *_: None)
    options = InitOptions(encrypt_if_public=True, clear_without_wireguard=True)
    assert with_encryption(options, "203.0.113.7", transport, 4789).spec.encrypted is is_encrypted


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
        options = InitOptions(encrypt_if_public=True, clear_without_wireguard=True)
        with pytest.raises(FailedPrecondition, match="--encrypted=false to 'pyswarm swarm init'"):
            with_encryption(options, "203.0.113.7", "vxlan", port - 1)

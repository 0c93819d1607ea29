"""The tunnel's plan, its keys, and the encrypted transport."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from pyswarm.common.types import NetworkTransport
from pyswarm.overlay.etcd.model import NetworkEntry, NodeEntry, OverlayState, needs_tunnel
from pyswarm.overlay.transport.encrypted import Encrypted
from pyswarm.overlay.types.network import Underlay
from pyswarm.overlay.types.wireguard import DeviceChange, DeviceStatus, PeerStatus, WireguardPeer
from pyswarm.overlay.wireguard.keys import WireguardKeys, public_key
from pyswarm.overlay.wireguard.plan import desired_tunnel, has_rotated, plan_peers

NOW_S = 10_000
K1, K2, K3 = (public_key(bytes([number]) * 32) for number in (1, 2, 3))
PEER = WireguardPeer(("192.168.7.2", 4790), ("169.254.208.2/32",), 25)
ROAMED = replace(PEER, endpoint=("198.51.100.1", 61000))


def node(number: int, key: str) -> NodeEntry:
    """Returns the entry of a host."""
    return NodeEntry(f"n{number}", f"h{number}", f"192.168.7.{number}", number, wireguard_key=key)


def device(peer: WireguardPeer, handshake_at_s: int = NOW_S) -> DeviceStatus:
    """Returns a device with one peer."""
    return DeviceStatus(K1, 4790, {K2: PeerStatus(peer, handshake_at_s)})


def test_the_tunnel_runs_only_while_something_is_encrypted() -> None:
    network = NetworkEntry("net", "app", 4097, "10.0.0.0/24", "10.0.0.1", 1450)
    clear = OverlayState({"n1": node(1, K1)}, {"net": network})
    assert not needs_tunnel(clear)
    assert needs_tunnel(replace(clear, networks={"net": replace(network, transport=NetworkTransport.ENCRYPTED)}))
    assert needs_tunnel(replace(clear, nodes={"n1": replace(node(1, K1), encrypted=True)}))


@pytest.mark.parametrize("unusable", ["", K1, K2, K3[:-2], f"{K3}\nremove=true"])
def test_a_missing_copied_or_malformed_key_makes_no_peer(unusable: str) -> None:
    nodes = {each.node_id: each for each in (node(3, unusable), node(2, K2), node(1, K1))}
    tunnel = desired_tunnel(nodes, "n1", "192.168.7.1", 4790)
    assert tunnel is not None
    assert (tunnel.public_key, tunnel.addrs, tunnel.peers) == (K1, {"169.254.208.1/20"}, {K2: PEER})


def test_a_host_that_is_not_listed_has_no_plan() -> None:
    assert desired_tunnel({"n2": node(2, K2)}, "n1", "192.168.7.1", 4790) is None


def test_a_removed_peer_is_removed_from_the_device() -> None:
    assert plan_peers({}, {K2: PEER}, device(PEER), NOW_S) == ((K2,), {})


def test_a_learned_endpoint_stays_until_the_peer_moves_or_is_silent() -> None:
    want, moved = {K2: PEER}, {K2: replace(PEER, endpoint=("192.168.7.22", 4790))}
    assert plan_peers(want, want, device(ROAMED), NOW_S) == ((), {})
    assert plan_peers(want, {}, device(ROAMED), NOW_S) == ((), {})
    assert plan_peers(moved, want, device(ROAMED), NOW_S) == ((), moved)
    assert plan_peers(want, want, device(ROAMED, NOW_S - 181), NOW_S) == ((), want)


def test_a_new_key_takes_over_the_learned_endpoint() -> None:
    assert has_rotated({K3: PEER}, {K2: PEER})
    assert not has_rotated({}, {K2: PEER})
    assert plan_peers({K3: PEER}, {K2: PEER}, device(ROAMED), NOW_S) == ((K2,), {K3: ROAMED})


def test_the_old_key_is_kept_until_the_swarm_has_the_new_one(tmp_path: Path) -> None:
    file = tmp_path / "key"
    keys = WireguardKeys(file)
    old = keys.newest
    keys.rotate()
    restarted = WireguardKeys(file)
    assert restarted.newest == keys.newest != old
    assert public_key(restarted.use(old)) == old
    assert restarted.use(keys.newest) == file.read_bytes()
    assert file.stat().st_mode & 0o777 == 0o600


def test_a_damaged_key_file_is_replaced(tmp_path: Path) -> None:
    (tmp_path / "key").write_bytes(b"short")
    assert WireguardKeys(tmp_path / "key").newest == public_key((tmp_path / "key").read_bytes())


def test_a_clock_that_is_set_back_causes_one_rotation(tmp_path: Path) -> None:
    keys = WireguardKeys(tmp_path / "key")
    now_s, first = (tmp_path / "key").stat().st_mtime, keys.newest
    for step_s in (3600, 3598):
        keys.follow_clock(now_s + step_s)
    assert keys.newest == first
    rebooted = WireguardKeys(tmp_path / "key")
    rebooted.follow_clock(now_s)
    second = rebooted.newest
    rebooted.follow_clock(now_s + 5)
    assert rebooted.newest == second != first


def test_a_change_does_not_show_its_private_key() -> None:
    assert "secret" not in f"{DeviceChange(b'secret')} {DeviceChange(b'secret')!r}"


@pytest.mark.parametrize(
    ("addr", "max_mtu", "mtu"), [("192.168.7.1", 0, 1370), ("fd00::1", 0, 1370), ("192.168.7.1", 1350, 1270)]
)
def test_the_mtu_leaves_room_for_both_headers(addr: str, max_mtu: int, mtu: int) -> None:
    assert Encrypted(max_mtu=max_mtu).mtu(Underlay(addr, 2, 1500)) == mtu


def test_encrypted_devices_are_in_the_tunnel_and_reach_only_hosts_with_a_key() -> None:
    assert Encrypted().params(4097, Underlay("192.168.7.1", 2, 1500)).encrypted
    nodes = (node(1, K1), node(2, K2), node(3, ""))
    assert Encrypted().peers(nodes, "n1", "192.168.7.1") == {"n2": "169.254.208.2"}


def test_a_new_key_is_used_although_the_old_one_cannot_be_erased(tmp_path: Path) -> None:
    keys = WireguardKeys(tmp_path / "key")
    keys.rotate()
    (tmp_path / "key.new").mkdir()
    assert public_key(keys.use(keys.newest)) == keys.newest

"""Safeguards of the WireGuard tunnel."""

from safeguard import Mutant, safeguard

_TESTS = "unit/overlay/test_wireguard.py"
_CLOSED = "integration/test_overlay_fails_closed.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "encrypted-device-outside-the-tunnel",
        "the socket of an encrypted network's device is in the tunnel's namespace",
        "Encrypted.params",
        ", encrypted=True)",
        ")",
        f"{_TESTS}::test_encrypted_devices_are_in_the_tunnel_and_reach_only_hosts_with_a_key",
    ),
    safeguard(
        "removed-peer-stays",
        "a removed node's key leaves the device",
        "plan_peers",
        "tuple(sorted(have.peers.keys() - want.keys()))",
        "()",
        f"{_TESTS}::test_a_removed_peer_is_removed_from_the_device",
    ),
    safeguard(
        "malformed-key-reaches-the-device",
        "only a well-formed key becomes a peer",
        "desired_tunnel",
        "PUBLIC_KEY.fullmatch(key)",
        "key",
        f"{_TESTS}::test_a_missing_copied_or_malformed_key_makes_no_peer",
    ),
    safeguard(
        "key-kept-after-the-clock-went-back",
        "a host whose clock was set back takes a new key",
        "WireguardKeys.follow_clock",
        "now_s < self._path.stat().st_mtime - _HARMLESS_STEP_S",
        "False",
        f"{_TESTS}::test_a_clock_that_is_set_back_causes_one_rotation",
    ),
    safeguard(
        "unmarked-replies-leave",
        "replies of an encrypted task do not leave in clear when the firewall is flushed",
        "_policies",
        "for outbound in (False, True))",
        "for outbound in (False,))",
        "integration/test_overlay_encrypted_mesh.py"
        "::test_only_a_clear_task_shows_on_the_wire_or_gets_clear_frames",
    ),
    safeguard(
        "entry-host-forwards-unmarked-replies",
        "an entry host without rules does not forward replies with an encrypted task's address",
        "_routes",
        "(*back, *tasks, *blackholes)",
        "(*back, *tasks)",
        f"{_CLOSED}::test_nothing_leaves_without_rules",
    ),
    safeguard(
        "encrypted-network-on-the-clear-transport",
        "a clear frame finds no device for an encrypted network's VNI",
        "Transports.of",
        "return self.encrypted",
        "return self.clear",
        f"{_CLOSED}::test_a_clear_frame_with_the_networks_vni_is_not_accepted",
    ),
    safeguard(
        "unknown-services-are-forwarded",
        "a query for an unknown service of an encrypted network stays on the host",
        "Resolver._forward",
        "self._would_leak(query, client)",
        "False",
        "unit/overlay/test_encrypted_names.py::test_only_outside_names_are_forwarded",
    ),
)

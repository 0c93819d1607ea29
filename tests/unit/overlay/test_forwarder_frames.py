"""What the forwarder tells the kernel about a frame that it received."""

import random
import struct

import pytest
from scapy.layers.inet import ICMP, IP, TCP, UDP
from scapy.layers.inet6 import IPv6
from scapy.layers.l2 import Ether
from scapy.layers.vxlan import VXLAN
from scapy.packet import Packet
from scapy.utils import checksum

from pyswarm.overlay.forwarder.frames import COMPLETE, virtio_header, vxlan_header

ETHER = Ether(src="02:42:0a:00:00:02", dst="02:42:0a:00:00:03")
V4, V6 = ETHER / IP(src="10.0.0.2", dst="10.0.0.3"), ETHER / IPv6(src="fd00::2", dst="fd00::3")


def offloaded(packet: Packet, start: int, offset: int) -> bytes:
    """Returns the frame as a kernel gives it to a network card, which sums it up from ``start`` on."""
    frame = bytearray(bytes(packet))
    # With the right checksum in place, the rest sums up to the complement of the pseudo-header.
    struct.pack_into("!H", frame, start + offset, checksum(bytes(frame[start:])))
    return bytes(frame)


def fields(frame: bytes) -> tuple[int, ...]:
    return struct.unpack("=BBHHHH", virtio_header(memoryview(frame)))


def test_the_header_is_vxlans() -> None:
    assert vxlan_header(4097) == bytes(VXLAN(flags=8, vni=4097))


@pytest.mark.parametrize("packet", [V4 / TCP() / bytes(1400), V4 / UDP() / b"x", V4 / ICMP(), V6 / TCP()])
def test_a_finished_frame_is_left_to_its_receiver_even_if_it_is_damaged(packet: Packet) -> None:
    assert virtio_header(memoryview(bytes(packet))) == COMPLETE
    assert virtio_header(memoryview(bytes(packet)[:-1] + b"?")) == COMPLETE


@pytest.mark.parametrize(
    ("packet", "expected"),
    [
        (V4 / TCP() / b"x", (1, 0, 0, 0, 34, 16)),
        (V4 / UDP() / bytes(1400), (1, 0, 0, 0, 34, 6)),
        (V6 / UDP() / b"x", (1, 0, 0, 0, 54, 6)),
        (V4 / TCP(options=[("Timestamp", (1, 2))]) / bytes(60000), (1, 1, 66, 524, 34, 16)),
        (V6 / TCP() / bytes(60000), (1, 4, 74, 536, 54, 16)),
    ],
)
def test_an_offloaded_frame_is_finished_by_the_kernel(packet: Packet, expected: tuple[int, ...]) -> None:
    assert fields(offloaded(packet, *expected[-2:])) == expected


def test_a_truncated_or_garbled_frame_never_gets_offsets_beyond_its_end() -> None:
    chance = random.Random(1)
    for whole in (offloaded(V4 / TCP() / b"x", 34, 16), offloaded(V6 / UDP() / b"x", 54, 6)):
        assert {virtio_header(memoryview(whole[:size])) for size in range(len(whole))} == {COMPLETE}
        for _ in range(2000):
            frame = bytearray(whole)
            frame[chance.randrange(len(frame))] = chance.randrange(256)
            *_, start, offset = fields(bytes(frame))
            assert start + offset + 2 <= len(frame)

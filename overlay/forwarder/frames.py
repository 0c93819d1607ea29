"""The headers in front of a frame: VXLAN's between hosts, and virtio's on a TAP device. Pure.

A kernel leaves checksums and the segmentation of TCP to its network card. A virtual link such as a veth does
neither, so a peer's frames can arrive with an unfinished checksum and with up to 64 KB. A socket is not told that.
Such a frame is recognized by its checksum field, which holds the sum of the pseudo-header, and the virtio header
tells this host's kernel what is left to do. All other frames are verified by their receiver.
"""

import struct
from typing import Final

VXLAN_BYTES: Final = 8
ETHERNET_BYTES: Final = 14
_VIRTIO = struct.Struct("=BBHHHH")  # flags, GSO type, header length, GSO size, checksum start, checksum offset
VIRTIO_BYTES: Final = _VIRTIO.size
COMPLETE: Final = bytes(VIRTIO_BYTES)

_NEEDS_CHECKSUM, _GSO_TCP_V4, _GSO_TCP_V6 = 1, 1, 4
_IPV4, _IPV6, _TCP, _UDP = 0x0800, 0x86DD, 6, 17
#: For each protocol: the offset of its checksum, and the size of its shortest header.
_LAYOUTS = {_TCP: (16, 20), _UDP: (6, 8)}
_ETHER_TYPE = struct.Struct("!12xH")
_IPV4_HEADER = struct.Struct("!14xBxH2xHxB2xQ")  # version and length, total length, fragment, protocol, addresses
_IPV6_HEADER = struct.Struct("!18xHBx32s")  # payload length, next header, addresses
_FRAGMENT_BITS = 0x3FFF
#: The sender's segment size is unknown, so segments get the size that every path carries. Frames for a local
#: container are never segmented.
_SEGMENT_BYTES = 536


def vxlan_header(vni: int) -> bytes:
    """Returns the eight bytes of the VXLAN header for this VNI (RFC 7348)."""
    return struct.pack("!II", 0x08000000, vni << 8)


def virtio_header(frame: memoryview) -> bytes:
    """Returns the virtio header with which a received frame is written to a TAP device. It tells the kernel
    whether the frame's checksum still has to be finished, and whether the frame may need segmenting.

    A malformed frame raises no error. For example, a frame that is cut short gets the header that says that
    nothing is left to do.
    """
    if len(frame) < _IPV4_HEADER.size:
        return COMPLETE
    (ether_type,) = _ETHER_TYPE.unpack_from(frame)
    if ether_type == _IPV4:
        first, total_bytes, fragment, protocol, addrs = _IPV4_HEADER.unpack_from(frame)
        ip_bytes, gso_type = (first & 0xF) * 4, _GSO_TCP_V4
        if fragment & _FRAGMENT_BITS or ip_bytes < 20:
            return COMPLETE
        payload_bytes = total_bytes - ip_bytes
    elif ether_type == _IPV6 and len(frame) >= _IPV6_HEADER.size:
        payload_bytes, protocol, packed = _IPV6_HEADER.unpack_from(frame)
        ip_bytes, gso_type, addrs = 40, _GSO_TCP_V6, int.from_bytes(packed)
    else:
        return COMPLETE
    if protocol not in _LAYOUTS:
        return COMPLETE
    offset, header_bytes = _LAYOUTS[protocol]
    start = ETHERNET_BYTES + ip_bytes
    if not header_bytes <= payload_bytes <= len(frame) - start:
        return COMPLETE
    checksum = frame[start + offset] << 8 | frame[start + offset + 1]
    # The one's complement sum of a number's 16-bit words is that number modulo 0xFFFF. A finished checksum that
    # equals the sum by chance is only computed again.
    if checksum != ((addrs + protocol + payload_bytes) % 0xFFFF or 0xFFFF):
        return COMPLETE
    if protocol == _TCP:
        header_bytes = max(header_bytes, (frame[start + 12] >> 4) * 4)
        segment_bytes = _SEGMENT_BYTES + 20 - header_bytes
        if payload_bytes - header_bytes > segment_bytes:
            return _VIRTIO.pack(_NEEDS_CHECKSUM, gso_type, start + header_bytes, segment_bytes, start, offset)
    return _VIRTIO.pack(_NEEDS_CHECKSUM, 0, 0, 0, start, offset)

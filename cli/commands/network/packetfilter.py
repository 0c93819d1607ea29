"""Builds the classic BPF programs with which the kernel selects the packets of one network. Pure."""

import struct
from collections.abc import Iterator
from ipaddress import IPv4Network, IPv6Network

#: A BPF instruction: the opcode, the jump if true, the jump if false, and the operand.
Instruction = tuple[int, int, int, int]
#: A label, or an instruction that jumps to labels. An empty target is the next instruction.
_Line = str | tuple[int, str, str, int]

ETHERNET_BYTES = 14
MAX_FRAME_BYTES = 1 << 18
_LD, _LDH, _LDB, _LD_X, _LDH_X, _LDX, _LDX_IP_HEADER = 0x20, 0x28, 0x30, 0x40, 0x48, 0x01, 0xB1
_AND, _RSH, _JEQ, _RET = 0x54, 0x74, 0x15, 0x06
_UDP = 17
#: By IP version: the Ethernet type, and the offsets of the protocol and of the source address.
_ETHERTYPE, _PROTOCOL_AT, _SOURCE_AT = {4: 0x0800, 6: 0x86DD}, {4: 9, 6: 6}, {4: 12, 6: 8}
_IPV6_BYTES = 40

EVERYTHING: list[Instruction] = [(_RET, 0, 0, MAX_FRAME_BYTES)]


def bpf(
    port: int, vni: int, routed: IPv4Network | IPv6Network | None = None, link_bytes: int = ETHERNET_BYTES
) -> list[Instruction]:
    """Returns a program that accepts VXLAN frames with this VNI in UDP packets to ``port``, over IPv4 or IPv6, and
    packets within the subnet ``routed``. ``link_bytes`` is 0 for a device without Ethernet headers."""
    lines: list[_Line] = []
    for version in (4, 6):
        other = f"not v{version}"
        if link_bytes:
            lines += [(_LDH, "", "", 12), (_JEQ, "", other, _ETHERTYPE[version])]
        else:
            lines += [(_LDB, "", "", 0), (_RSH, "", "", 4), (_JEQ, "", other, version)]
        if routed is not None and routed.version == version:
            lines += _within(routed, link_bytes + _SOURCE_AT[version])
        lines += [
            (_LDB, "", "", link_bytes + _PROTOCOL_AT[version]),
            (_JEQ, "", "drop", _UDP),
            (_LDX_IP_HEADER, "", "", link_bytes) if version == 4 else (_LDX, "", "", _IPV6_BYTES),
            (_LDH_X, "", "", link_bytes + 2),  # the destination port
            (_JEQ, "", "drop", port),
            (_LD_X, "", "", link_bytes + 12),  # the VNI and a reserved byte
            (_RSH, "", "", 8),
            (_JEQ, "accept", "drop", vni),
            other,
        ]
    return _assemble([*lines, "drop", (_RET, "", "", 0), "accept", (_RET, "", "", MAX_FRAME_BYTES)])


def _within(subnet: IPv4Network | IPv6Network, source_at: int) -> Iterator[_Line]:
    """Yields the BPF instructions that accept a packet whose source and destination are both in the subnet.
    ``source_at`` is the offset of the source address, which the destination follows.
    """
    masks, prefixes = (
        [word for (word,) in struct.iter_unpack("!I", addr.packed * 2)]
        for addr in (subnet.netmask, subnet.network_address)
    )
    for number, (mask, prefix) in enumerate(zip(masks, prefixes, strict=True)):
        yield _LD, "", "", source_at + 4 * number
        yield _AND, "", "", mask
        yield _JEQ, "accept" if number == len(masks) - 1 else "", "not routed", prefix
    yield "not routed"


def _assemble(lines: list[_Line]) -> list[Instruction]:
    """Returns the instructions with their labels resolved to relative jumps."""
    labels: dict[str, int] = {}
    code: list[tuple[int, str, str, int]] = []
    for line in lines:
        if isinstance(line, str):
            labels[line] = len(code)
        else:
            code.append(line)
    return [
        (op, labels[true] - after if true else 0, labels[false] - after if false else 0, operand)
        for after, (op, true, false, operand) in enumerate(code, 1)
    ]

"""Makes the sockets of a restricted port's relay take only the packets that the table of allowlists has marked.

The check is a filter on each socket, and so outlasts a flush of nftables. Without the table, no packet has the
mark, and the relay hears from no client.
"""

import ctypes
import errno
import socket
import struct

from pyswarm.overlay.types.names import ADMITTED_MARK, MARK_MASK

_SO_ATTACH_FILTER, _SO_DETACH_FILTER = 26, 27
# The instructions of classic BPF, from linux/filter.h.
_LOAD_WORD, _AND, _JUMP_IF_EQUAL, _RETURN = 0x20, 0x54, 0x15, 0x06
_PACKET_MARK = 0xFFFFF000 + 20  # SKF_AD_OFF + SKF_AD_MARK
_WHOLE_PACKET, _NOTHING = 0xFFFFFFFF, 0

#: Each instruction has a code, the numbers of instructions to skip if true and if false, and an operand.
_TAKE_IF_ADMITTED = (
    (_LOAD_WORD, 0, 0, _PACKET_MARK),
    (_AND, 0, 0, MARK_MASK),
    (_JUMP_IF_EQUAL, 0, 1, ADMITTED_MARK),
    (_RETURN, 0, 0, _WHOLE_PACKET),
    (_RETURN, 0, 0, _NOTHING),
)


def set_admission(sock: socket.socket, *, is_restricted: bool) -> None:
    """Lets a TCP or UDP socket take only admitted clients if ``is_restricted``, and else all. Raises OSError."""
    if not is_restricted:
        try:
            sock.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
        except OSError as exc:
            if exc.errno != errno.ENOENT:
                raise
        return
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in _TAKE_IF_ADMITTED))
    program = struct.pack("HP", len(_TAKE_IF_ADMITTED), ctypes.addressof(code))
    sock.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)

"""Records what hosts send, to search it for what must not be readable."""

import socket
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress

from pyswarm.overlay.linux.netns import entered

_ALL_PROTOCOLS, _SO_RCVBUFFORCE = 3, 33


def socket_in(namespace: str, kind: int = socket.SOCK_DGRAM, family: int = socket.AF_INET) -> socket.socket:
    """Returns a socket of a network namespace below /run/netns."""
    with entered(f"/run/netns/{namespace}"):
        made = socket.socket(family, kind)
    made.settimeout(10)
    return made


@contextmanager
def sent_frames(namespaces: Iterable[str]) -> Iterator[list[bytes]]:
    """Captures the frames that leave ``eth0`` in these namespaces during the block. The yielded list is filled
    when the block ends.
    """
    frames: list[bytes] = []
    with ExitStack() as stack:
        taps = [stack.enter_context(socket_in(name, socket.SOCK_RAW, socket.AF_PACKET)) for name in namespaces]
        for tap in taps:
            tap.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, 1 << 26)
            tap.bind(("eth0", _ALL_PROTOCOLS))
            tap.setblocking(False)
        yield frames
        for tap in taps:
            with suppress(BlockingIOError):
                while True:
                    frame, (_, _, direction, *_) = tap.recvfrom(1 << 17)
                    if direction == socket.PACKET_OUTGOING:
                        frames.append(frame)


def without_replies(frames: Iterable[bytes], addr: str, port: int) -> list[bytes]:
    """Leaves out what an entry host sends to the clients of a published port, which is never encrypted: replies,
    and ICMP errors that quote a client's own packet."""
    entry = socket.inet_aton(addr) + port.to_bytes(2, "big")

    def is_reply(frame: bytes) -> bool:
        if frame[23] == socket.IPPROTO_ICMP:
            return frame[58:62] + frame[64:66] == entry  # the quoted destination
        return frame[26:30] + frame[34:36] == entry

    return [frame for frame in frames if not is_reply(frame)]


def readable(frames: Iterable[bytes], texts: Iterable[str], addrs: Iterable[str] = ()) -> set[str]:
    """Returns the texts and addresses that are in any of the frames."""
    wanted = {text: text.encode() for text in texts} | {addr: socket.inet_aton(addr) for addr in addrs}
    return {name for frame in frames for name, part in wanted.items() if part in frame}

"""Carries frames between TAP devices and UDP sockets, as the kernel's VXLAN devices do without learning."""

import contextlib
import fcntl
import os
import select
import socket
import struct
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

from pyswarm.overlay.forwarder.frames import ETHERNET_BYTES, VIRTIO_BYTES, VXLAN_BYTES, virtio_header, vxlan_header

Endpoint = tuple[str, int]

_TUNSETIFF, _TUNGETIFF = 0x400454CA, 0x800454D2
_SIOCSIFHWADDR, _ARPHRD_ETHER = 0x8924, 1
_IFF_TAP, _IFF_NO_PI, _IFF_VNET_HDR, _IFF_TUN_EXCL = 0x0002, 0x1000, 0x4000, 0x8000
_IFREQ = struct.Struct("=16sH22s")
_SO_SNDBUFFORCE, _SO_RCVBUFFORCE, _IP_MTU_DISCOVER, _IP_PMTUDISC_DONT = 32, 33, 10, 0
#: The size of a UDP socket's buffers. The send buffer is large too, as packets for a host that is down stay
#: charged to the socket until its ARP requests time out.
_SOCKET_BUFFER_BYTES = 4 << 20
_MAX_PACKET_BYTES = 1 << 17
#: How many frames are read from one device or socket before the others get their turn.
_BATCH = 64


@dataclass
class Tap:
    """A TAP device whose frames this process carries as VXLAN. ``local`` is the address and port of its UDP
    socket, and ``fdb`` has the address and port of the remote host for each MAC.
    """

    fd: int
    vni: int
    local: Endpoint
    fdb: dict[bytes, Endpoint] = field(default_factory=dict)


@dataclass
class _Port:
    """A UDP socket for VXLAN, with the file descriptors of the TAP devices that share it, by their VXLAN
    headers.
    """

    socket: socket.socket
    taps: dict[bytes, int] = field(default_factory=dict)


class Switch:
    """Forwards Ethernet frames between local TAP devices and other hosts, as VXLAN over UDP.

    It accepts frames only from hosts that some FDB entry leads to. The routing mesh's device has an entry for
    every host.
    """

    def __init__(self) -> None:
        #: By interface index.
        self.taps: dict[int, Tap] = {}
        self._ports: dict[Endpoint, _Port] = {}
        self._entries_by_host: Counter[str] = Counter()
        self._poller = select.epoll()
        self._handlers: dict[int, Callable[[], None]] = {}
        self._buffer = memoryview(bytearray(_MAX_PACKET_BYTES))

    def watch(self, fd: int, handler: Callable[[], None]) -> None:
        """Registers ``handler``, which `poll` calls whenever ``fd`` is readable."""
        self._poller.register(fd, select.EPOLLIN)
        self._handlers[fd] = handler

    def poll(self, timeout_s: float | None) -> bool:
        """Waits until a registered descriptor is readable, and calls the handlers of the readable descriptors.
        Returns False if the timeout passed without an event.
        """
        events = self._poller.poll(timeout_s)
        for fd, _ in events:
            if (handler := self._handlers.get(fd)) is not None:
                handler()
        return bool(events)

    def create(self, name: str, vni: int, local: Endpoint, mac: bytes) -> None:
        """Creates a TAP device for a VNI, whose frames use a UDP socket at ``local``. The device exists until it
        is deleted or this process ends. Raises OSError.
        """
        header = vxlan_header(vni)
        with contextlib.ExitStack() as undo:
            undo.callback(self._close_unused_ports)
            port = self._ports.get(local) or self._open_port(local)
            if header in port.taps:
                raise OSError(f"another device uses VNI {vni}")
            fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
            undo.callback(os.close, fd)
            flags = _IFF_TAP | _IFF_NO_PI | _IFF_VNET_HDR | _IFF_TUN_EXCL
            fcntl.ioctl(fd, _TUNSETIFF, _IFREQ.pack(name.encode(), flags, b""))
            if mac:
                fcntl.ioctl(fd, _SIOCSIFHWADDR, _IFREQ.pack(name.encode(), _ARPHRD_ETHER, mac))
            tap = self.taps[socket.if_nametoindex(name)] = Tap(fd, vni, local)
            undo.pop_all()
        port.taps[header] = fd
        self.watch(fd, partial(self._send, tap, header, port.socket))

    def change_fdb(self, tap: Tap, entries: Mapping[bytes, str | None]) -> None:
        """Changes the forwarding table (FDB) of a TAP device. ``entries`` has the address of the remote host for
        each MAC, or None to remove that MAC.
        """
        for mac, host in entries.items():
            if (before := tap.fdb.pop(mac, None)) is not None:
                self._entries_by_host[before[0]] -= 1
            if host is not None:
                tap.fdb[mac] = host, tap.local[1]
                self._entries_by_host[host] += 1
        self._entries_by_host = +self._entries_by_host  # without the hosts that have none left

    def forget_deleted(self) -> None:
        """Forgets the devices that were deleted, and closes the sockets that only they used."""
        for index, tap in list(self.taps.items()):
            try:
                fcntl.ioctl(tap.fd, _TUNGETIFF, bytes(_IFREQ.size))
            except OSError:
                self.change_fdb(tap, dict.fromkeys(tap.fdb))
                del self.taps[index], self._ports[tap.local].taps[vxlan_header(tap.vni)]
                self._unwatch(tap.fd)
                os.close(tap.fd)
        self._close_unused_ports()

    def _open_port(self, local: Endpoint) -> _Port:
        udp = socket.socket(socket.AF_INET6 if ":" in local[0] else socket.AF_INET, socket.SOCK_DGRAM)
        try:
            udp.bind(local)
        except OSError as exc:
            udp.close()
            raise OSError(f"cannot use UDP port {local[1]} of {local[0]}: {exc.strerror}") from exc
        udp.setblocking(False)
        # As with the kernel's VXLAN, routers may fragment the packets.
        udp.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_DONT)
        with contextlib.suppress(PermissionError):  # in a user namespace
            for option in (_SO_SNDBUFFORCE, _SO_RCVBUFFORCE):
                udp.setsockopt(socket.SOL_SOCKET, option, _SOCKET_BUFFER_BYTES)
        port = self._ports[local] = _Port(udp)
        self.watch(udp.fileno(), partial(self._receive, port))
        return port

    def _close_unused_ports(self) -> None:
        for local, port in list(self._ports.items()):
            if not port.taps:
                del self._ports[local]
                self._unwatch(port.socket.fileno())
                port.socket.close()

    def _unwatch(self, fd: int) -> None:
        self._poller.unregister(fd)
        del self._handlers[fd]

    def _send(self, tap: Tap, header: bytes, udp: socket.socket) -> None:
        """Reads a batch of frames from a TAP device, and sends each to the host that the FDB has for its
        destination MAC.
        """
        buffer = self._buffer
        for _ in range(_BATCH):
            try:
                size = os.readv(tap.fd, (buffer,))
            except BlockingIOError:
                return
            except OSError:
                self.forget_deleted()
                return
            host = tap.fdb.get(buffer[VIRTIO_BYTES : VIRTIO_BYTES + 6].tobytes())
            if host is None:
                continue
            # The virtio header is empty, as the device offers no offloads.
            buffer[VIRTIO_BYTES - VXLAN_BYTES : VIRTIO_BYTES] = header
            try:
                udp.sendto(buffer[VIRTIO_BYTES - VXLAN_BYTES : size], host)
            except OSError:
                continue  # no route or no room: the frame is lost, as on any link

    def _receive(self, port: _Port) -> None:
        """Reads a batch of VXLAN packets from a UDP socket, and writes each frame to the TAP device of its VNI."""
        buffer = self._buffer
        for _ in range(_BATCH):
            try:
                size, sender = port.socket.recvfrom_into(buffer)
            except OSError:
                return
            if size < VXLAN_BYTES + ETHERNET_BYTES or sender[0] not in self._entries_by_host:
                continue
            if (fd := port.taps.get(buffer[:VXLAN_BYTES].tobytes())) is None:
                continue
            frame = buffer[VXLAN_BYTES:size]
            try:
                os.writev(fd, (virtio_header(frame), frame))
            except OSError:
                continue  # the device is down, or the kernel refuses the frame

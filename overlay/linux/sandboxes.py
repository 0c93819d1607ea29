"""Finds a container's network namespace before anything runs in it.

An engine makes the namespace, keeps it by a mount, adds the interfaces with their addresses, and only then, tens
of milliseconds later, starts the container's first process. A netlink socket receives a report of each address,
with the number that this host's namespace has for the container's. The mounts are then searched for the namespace
with that number.
"""

import os
import select
import socket
import struct
from collections.abc import Iterator
from contextlib import ExitStack

from pyswarm.common.system.mount_table import MOUNTINFO, parse_mounts
from pyswarm.overlay.errors import OverlayError, netlink_errors
from pyswarm.overlay.linux import nsid, rtnetlink

_RTM_NEWNSID, _RTM_GETNSID = 88, 90
_NETNSA_NSID, _NETNSA_FD = 1, 3
_RTGENMSG = bytes(4)  # any family, padded
_U32 = struct.Struct("=I")


class Sandboxes:
    """Listens for new IPv4 addresses in containers' network namespaces, and finds the path of such a namespace
    from its ID.

    It is for one thread; only `close` may be called from another. Raises OverlayError if the kernel does not let
    this process listen.
    """

    def __init__(self) -> None:
        self._numbers: dict[str, int] = {}
        #: Where the engine was found to keep its namespaces.
        self._folder = ""
        #: Namespaces that had no number here when last asked. Most never get one.
        self._unnumbered: set[str] = set()
        try:
            with ExitStack() as opened:
                # Each end belongs to one thread, so that neither uses a descriptor that the other has closed.
                self._stopper, self._stopped = map(opened.enter_context, socket.socketpair())
                kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
                self._socket = opened.enter_context(socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE))
                self._socket.bind((0, rtnetlink.RTMGRP_IPV4_IFADDR))
                nsid.listen_to_all_namespaces(self._socket)
                opened.pop_all()
        except OSError as exc:
            raise OverlayError(f"cannot hear of containers' addresses: {exc.strerror}") from exc

    def close(self) -> None:
        """Stops the listening for containers' new addresses: the generator `given`, which yields them, returns. It
        may be called from any thread, and also after `free`.
        """
        self._stopper.close()

    def free(self) -> None:
        """Closes the netlink socket, and the socket through which `close` stops the listening. Call it after the
        generator `given`, which reads both, has ended.
        """
        self._socket.close()
        self._stopped.close()

    def given(self) -> Iterator[tuple[str, int]]:
        """Yields each IPv4 address that is added in another network namespace, with that namespace's ID, until
        `close` is called. Notifications for which the kernel had no room are lost.
        """
        poller = select.poll()
        for sock in (self._socket, self._stopped):
            poller.register(sock, select.POLLIN)
        while True:
            if self._stopped.fileno() in dict(poller.poll()):
                return
            try:
                data, ancillary, _, _ = self._socket.recvmsg(1 << 16, nsid.ANCILLARY_BYTES)
            except OSError:
                continue
            number = nsid.origin(ancillary)
            if number == nsid.HERE:
                continue
            for kind, _, _, start, end in rtnetlink.messages(data):
                if kind == rtnetlink.RTM_NEWADDR and (addr := rtnetlink.local_address(data, start, end)):
                    yield addr, number

    def path_of(self, number: int) -> str | None:
        """Returns the path at which the engine has mounted the network namespace with this ID (nsid), or None if
        this process cannot see it. Raises OverlayError.
        """
        with netlink_errors(), rtnetlink.RouteSocket() as route:
            # The kernel takes milliseconds to list the mounts of a host with many containers.
            found = self._search(route, _files_in(self._folder), number) or self._search(
                route, _mounted_namespaces(), number
            )
        if found is not None:
            self._folder = os.path.dirname(found)
        return found

    def _search(self, route: rtnetlink.RouteSocket, paths: set[str], number: int) -> str | None:
        """Returns the path among ``paths`` whose network namespace has this ID, or None. It caches the IDs of the
        other paths, so that later searches can skip them.
        """
        # An engine removes the file of a namespace long after the namespace, whose number another may have by now.
        self._numbers = {path: known for path, known in self._numbers.items() if path in paths and known != number}
        self._unnumbered &= paths
        for path in sorted(paths - self._numbers.keys(), key=self._unnumbered.__contains__):
            if (found := _number_of(route, path)) == nsid.HERE:
                self._unnumbered.add(path)
                continue
            self._numbers[path] = found
            if found == number:
                return path
        return None


def _files_in(folder: str) -> set[str]:
    """Returns the paths of the files in a directory. The result is empty if ``folder`` is an empty string or
    cannot be listed.
    """
    try:
        return {f"{folder}/{name}" for name in os.listdir(folder)} if folder else set()
    except OSError:
        return set()


def _mounted_namespaces() -> set[str]:
    """Returns the paths at which network namespaces are mounted."""
    # "36 35 0:4 net:[4026532281] /run/docker/netns/5f0d1c2b3a49 rw shared:7 - nsfs nsfs rw", see proc(5). Only
    # such lines are parsed, because the container must not start before its namespace is found.
    lines = [line for line in MOUNTINFO.read_bytes().split(b"\n") if b" net:[" in line]
    return {mount.point for mount in parse_mounts(b"\n".join(lines)) if mount.type == "nsfs"}


def _number_of(route: rtnetlink.RouteSocket, path: str) -> int:
    """Returns the ID (nsid) of the network namespace at ``path``. Returns ``nsid.HERE`` (-1) if the namespace has
    no ID, or if the ID cannot be read, as when the namespace was just removed.
    """
    try:
        opened = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            answer = route.ask(
                _RTM_GETNSID, _RTM_NEWNSID, _RTGENMSG + rtnetlink.attr(_NETNSA_FD, _U32.pack(opened))
            )
        finally:
            os.close(opened)
    except OSError:
        return nsid.HERE
    return nsid.parse(rtnetlink.parse_attrs(answer, len(_RTGENMSG), len(answer)).get(_NETNSA_NSID, b""))

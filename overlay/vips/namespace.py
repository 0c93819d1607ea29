"""Reads and changes, in a container's network namespace, the nftables table that translates services' virtual IPs
to task addresses, and deletes stale conntrack flows there. Blocking, for one worker thread.
"""

import errno
import os
import socket
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from typing import Self

from pyswarm.overlay.errors import OverlayError, netlink_errors
from pyswarm.overlay.linux.conntrack import Conntrack, keep_half_closed
from pyswarm.overlay.linux.descriptors import with_high_descriptor
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.nftmessages import TableSocket, next_nft_generation, was_overtaken
from pyswarm.overlay.linux.rtnetlink import RouteSocket
from pyswarm.overlay.types.flows import Flow, FlowSearch
from pyswarm.overlay.vips import plan
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.plan import VipTable

_OWN = "/proc/self/ns/net"


class NamespaceGone(OverlayError):
    """Raised when the container, and its network namespace with it, is gone."""


class _LastingSocket(TableSocket, Conntrack):
    """A netlink socket for both nftables and conntrack, which leaves the low file descriptors to libnftables."""

    def __init__(self) -> None:
        super().__init__()
        # The limit of open files may not allow a high descriptor.
        with suppress(OSError):
            low, self._socket = self._socket, with_high_descriptor(self._socket.dup())
            self._socket.settimeout(low.gettimeout())
            low.close()


class Namespace:
    """A container's network namespace, with methods to read and change its table of virtual IPs and its conntrack
    flows.

    All requests share one netlink socket, because entering the namespace and opening a socket cost more than a
    change, and closing the socket waits some 15 ms for the kernel. The socket keeps the namespace alive, so call
    `close` when the container has ended. A method that fails, or finds the container gone, closes the socket too.
    """

    def __init__(self, path: str, addrs: Collection[str]) -> None:
        """Opens the namespace at ``path``, and raises its conntrack timeout for half-closed connections if that
        still has the kernel's default. Raises OverlayError, for example if the namespace is gone, is the host's
        own, or has none of ``addrs``.
        """
        self._path = path
        self._inode = 0
        self._socket: _LastingSocket | None = None
        #: The namespace's nftables generation, which counts changes to any of its tables, at the time when our
        #: table held ``_last_content``.
        self._nft_generation: int | None = None
        self._last_content: VipTable | None = None
        #: Whether there is a table that does not have our form, as after a change by another program.
        self.is_misshapen = False
        own = os.stat(_OWN).st_ino
        with self._entered() as inode:
            if inode == own:
                raise OverlayError(f"{path} is no network namespace of its own")
            if _addresses().isdisjoint(addrs):
                raise OverlayError(f"{path} has none of the container's addresses")
            keep_half_closed()
        self._inode = inode

    @classmethod
    def of_process(cls, pid: int, addrs: Collection[str]) -> Self:
        """Opens the network namespace of process ``pid``. Raises OverlayError if it is gone, is the host's own, or
        has none of ``addrs``.
        """
        return cls(f"/proc/{pid}/ns/net", addrs)

    def has_process(self, pid: int) -> bool:
        """Returns whether process ``pid`` is in this network namespace."""
        return self._is_at(f"/proc/{pid}/ns/net")

    def close(self) -> None:
        """Closes the netlink socket, so that the kernel can free the namespace. A later request opens another."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _is_at(self, path: str) -> bool:
        try:
            return os.stat(path).st_ino == self._inode
        except OSError:
            return False

    @contextmanager
    def _entered(self) -> Iterator[int]:
        try:
            opened = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
        except OSError as exc:
            kind = NamespaceGone if exc.errno in (errno.ENOENT, errno.ESRCH) else OverlayError
            raise kind(f"the network namespace {self._path} cannot be opened: {exc.strerror}") from exc
        try:
            inode = os.fstat(opened).st_ino
            if self._inode not in (0, inode):
                raise NamespaceGone(f"the network namespace {self._path} is another one now")
            with entered(f"/proc/self/fd/{opened}"):
                yield inode
        finally:
            os.close(opened)

    @contextmanager
    def _netfilter(self) -> Iterator[_LastingSocket]:
        """Yields the netlink socket, opening it if necessary. Raises NamespaceGone if the container is gone."""
        if not self._is_at(self._path):
            self.close()
        if self._socket is None:
            with self._entered():
                self._socket = _LastingSocket()
        try:
            yield self._socket
        except BaseException:
            # Further answers to the failed request would be taken for answers to the next.
            self.close()
            raise

    def still_holds(self, have: VipTable) -> bool:
        """Returns whether the container's nftables table for virtual IPs certainly still has the content ``have``:
        this object last wrote or read that content, and the kernel's nftables generation counter shows no other
        change in the namespace since. Returns False if that counter was not recorded, as after the table was
        loaded whole.
        """
        if self._nft_generation is None or self._last_content != have:
            return False
        with netlink_errors(), self._netfilter() as tables:
            return tables.nft_generation() == self._nft_generation

    def read(self) -> VipTable | None:
        """Reads the container's nftables table for virtual IPs from the kernel, and returns the task addresses of
        each virtual IP. Returns None if the table is missing, or lacks the structure that pyswarm gives it.
        """
        with netlink_errors(), self._netfilter() as tables:
            self._nft_generation = tables.nft_generation()
        self._last_content, self.is_misshapen = None, False
        with self._entered():
            with Nft() as nft:
                try:
                    listed = nft.listing("table", "ip", plan.TABLE)
                except OverlayError:  # the container has put something into the table that nft cannot list
                    self.is_misshapen = True
                    return None
            if listed:
                self._last_content = plan.parse(listed)
                self.is_misshapen = self._last_content is None
            return self._last_content

    def bring(self, want: VipTable, have: VipTable | None, changes: VipMessages) -> bool:
        """Changes the container's table of virtual IPs from ``have`` to ``want``. The table is loaded whole if
        ``have`` is None, or if the kernel refuses the incremental change. Returns whether it was loaded whole.
        Raises OverlayError.
        """
        if have is not None and self._change(changes.between(have, want)):
            self._last_content = want
            return False
        self._nft_generation = None
        with netlink_errors():
            self._commit(changes.between(None, want))
        self.is_misshapen = False
        return True

    def _change(self, batch: bytes) -> bool:
        """Sends ``batch``, the netlink messages of an incremental change to the container's nftables table for
        virtual IPs, and returns True. Returns False, having changed nothing, if the kernel refuses the change, for
        example because the table is not as expected.
        """
        if not batch:
            return True
        try:
            self._commit(batch)
        except OSError as exc:
            if self._nft_generation is None or not was_overtaken(exc):
                return False
            # Something was changed from outside, perhaps in another table: the next reading will show it.
            self._nft_generation = None
            return self._change(batch)
        if self._nft_generation is not None:
            self._nft_generation = next_nft_generation(self._nft_generation)
        return True

    def _commit(self, batch: bytes) -> None:
        """Sends a batch of nftables messages to the kernel as one transaction. Raises OSError if the kernel
        refuses it.
        """
        with self._netfilter() as tables:
            tables.commit(batch, self._nft_generation)

    def forget_stale(
        self, vips: Collection[str], lost: Collection[str], want: VipTable, quiet_at: int | None
    ) -> int | None:
        """Deletes the container's stale conntrack flows to the virtual IPs ``vips``, after they have lost tasks or
        got their first task. ``lost`` has the addresses of the tasks that have ended, and ``want`` maps each
        virtual IP to its present tasks.

        Searching for flows is slow. So the search for UDP and ICMP flows is skipped if the nftables counter of
        non-TCP flows to virtual IPs still has the value ``quiet_at``, at which there were none. Returns the
        ``quiet_at`` for the next call, or None while such flows exist. Raises OverlayError.
        """

        def stale(flow: Flow) -> bool:
            return plan.is_stale(flow, vips, want, lost)

        with self._netfilter() as conntrack:
            counted = conntrack.counter(plan.TABLE, plan.COUNTER)
            if (counted == quiet_at and not lost) or not conntrack.count():
                return counted
            if len(lost) == 1:
                conntrack.delete(FlowSearch(stale, routed_to=next(iter(lost))))
            elif lost:
                conntrack.delete(FlowSearch(stale, socket.IPPROTO_TCP))
            if counted == quiet_at:
                return quiet_at
            staying = [
                flow
                for protocol in plan.DATAGRAM_PROTOCOLS
                for flow in conntrack.delete(FlowSearch(stale, protocol))
            ]
            return None if any(flow.sent_to in want for flow in staying) else counted

    def forget_early(self, want: VipTable) -> None:
        """Deletes the container's UDP, ICMP and unanswered conntrack flows that go to a virtual IP in ``want`` but
        do not lead to one of its tasks. Such flows usually began while the nftables table that translates these
        addresses was missing or damaged; their next packets are now translated. Also drops the packets to these
        addresses that wait for an ARP reply. Raises OverlayError.
        """
        with self._netfilter() as conntrack:
            if conntrack.count():
                conntrack.delete(FlowSearch(lambda flow: plan.is_stale(flow, want, want)))
        with self._entered(), _route() as route:
            route.drop_packets_awaiting_arp(want)


def _addresses() -> set[str]:
    with _route() as route:
        return route.addresses()


@contextmanager
def _route() -> Iterator[RouteSocket]:
    with netlink_errors(), RouteSocket() as route:
        yield route

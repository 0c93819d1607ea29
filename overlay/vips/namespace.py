"""Reads and changes, in a container's network namespace, the nftables table that translates services' virtual IPs
to task addresses, and deletes stale conntrack flows there. Blocking, for one worker thread.
"""

import errno
import os
import socket
from collections.abc import Collection, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Self

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.conntrack import Conntrack, keep_half_closed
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


class Namespace:
    """A container's network namespace, with methods to read and change its table of virtual IPs and its conntrack
    flows.

    The namespace is opened by its path for each use, and checked to be still the same, because one open descriptor
    for each container would be more than libnftables can work with.

    Methods that change something leave their nftables and conntrack sockets open in ``exit_stack``. Closing such a
    socket waits some 15 ms until the kernel has cleaned up after the change, and closing the sockets of many
    namespaces together takes no longer.
    """

    def __init__(self, path: str, addrs: Collection[str]) -> None:
        """Opens the namespace at ``path``, and raises its conntrack timeout for half-closed connections if that
        still has the kernel's default. Raises OverlayError, for example if the namespace is gone, is the host's
        own, or has none of ``addrs``.
        """
        self._path = path
        self._inode = 0
        #: The namespace's nftables generation, which counts changes to any of its tables, at the time when our
        #: table held ``_last_content``.
        self._nft_generation: int | None = None
        self._last_content: VipTable | None = None
        #: Whether there is a table that does not have our form, such as one of an earlier release.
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
        try:
            return os.stat(f"/proc/{pid}/ns/net").st_ino == self._inode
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

    def still_holds(self, have: VipTable) -> bool:
        """Returns whether the container's nftables table for virtual IPs certainly still has the content ``have``:
        this object last wrote or read that content, and the kernel's nftables generation counter shows no other
        change in the namespace since. Returns False if that counter was not recorded, as after the table was
        loaded whole.
        """
        if self._nft_generation is None or self._last_content != have:
            return False
        with self._entered(), _translated_errors(), TableSocket() as tables:
            return tables.nft_generation() == self._nft_generation

    def read(self) -> VipTable | None:
        """Reads the container's nftables table for virtual IPs from the kernel, and returns the task addresses of
        each virtual IP. Returns None if the table is missing, or lacks the structure that pyswarm gives it.
        """
        with self._entered():
            with _translated_errors(), TableSocket() as tables:
                self._nft_generation = tables.nft_generation()
            self._last_content, self.is_misshapen = None, False
            with Nft() as nft, suppress(OverlayError):  # raised when there is none
                self._last_content = plan.parse(nft.listing(f"list table ip {plan.TABLE}"))
                self.is_misshapen = self._last_content is None
            return self._last_content

    def bring(self, want: VipTable, have: VipTable | None, changes: VipMessages, exit_stack: ExitStack) -> bool:
        """Changes the container's table of virtual IPs from ``have`` to ``want``. The table is loaded whole if
        ``have`` is None, or if the kernel refuses the incremental change. Returns whether it was loaded whole.
        Raises OverlayError.
        """
        with self._entered():
            if have is not None and self._change(changes.between(have, want), exit_stack):
                self._last_content = want
                return False
            self._nft_generation = None
            with _translated_errors():
                self._commit(changes.between(None, want), exit_stack)
            self.is_misshapen = False
            return True

    def _change(self, batch: bytes, exit_stack: ExitStack) -> bool:
        """Sends ``batch``, the netlink messages of an incremental change to the container's nftables table for
        virtual IPs, and returns True. Returns False, having changed nothing, if the kernel refuses the change, for
        example because the table is not as expected.
        """
        if not batch:
            return True
        try:
            self._commit(batch, exit_stack)
        except OSError as exc:
            if self._nft_generation is None or not was_overtaken(exc):
                return False
            # Something was changed from outside, perhaps in another table: the next reading will show it.
            self._nft_generation = None
            return self._change(batch, exit_stack)
        if self._nft_generation is not None:
            self._nft_generation = next_nft_generation(self._nft_generation)
        return True

    def _commit(self, batch: bytes, exit_stack: ExitStack) -> None:
        """Sends a batch of nftables messages to the kernel as one transaction. Raises OSError if the kernel
        refuses it.
        """
        with _translated_errors():
            tables = exit_stack.enter_context(TableSocket())
        tables.commit(batch, self._nft_generation)

    def forget_stale(
        self,
        vips: Collection[str],
        lost: Collection[str],
        want: VipTable,
        quiet_at: int | None,
        exit_stack: ExitStack,
    ) -> int | None:
        """Deletes the container's stale conntrack flows to the virtual IPs ``vips``, after tasks were removed from
        them. ``lost`` has the addresses of those tasks that have ended, and ``want`` maps each virtual IP to its
        present tasks.

        Searching for flows is slow. So the search for UDP and ICMP flows is skipped if the nftables counter of
        non-TCP flows to virtual IPs still has the value ``quiet_at``, at which there were none. Returns the
        ``quiet_at`` for the next call, or None while such flows exist. Raises OverlayError.
        """

        def stale(flow: Flow) -> bool:
            return plan.is_stale(flow, vips, want, lost)

        with self._entered():
            conntrack = exit_stack.enter_context(Conntrack())
            counted = conntrack.counter(plan.TABLE, plan.COUNTER)
            if not conntrack.count():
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

    def forget_early(self, want: VipTable, exit_stack: ExitStack) -> None:
        """Deletes the container's UDP, ICMP and unanswered conntrack flows that go to a virtual IP in ``want`` but
        do not lead to one of its tasks. Such flows usually began while the nftables table that translates these
        addresses was missing or damaged; their next packets are now translated. Also drops the packets to these
        addresses that wait for an ARP reply. Raises OverlayError.
        """
        with self._entered():
            conntrack = exit_stack.enter_context(Conntrack())
            if conntrack.count():
                conntrack.delete(FlowSearch(lambda flow: plan.is_stale(flow, want, want)))
            with _route() as route:
                route.drop_packets_awaiting_arp(want)


def _addresses() -> set[str]:
    with _route() as route:
        return route.addresses()


@contextmanager
def _route() -> Iterator[RouteSocket]:
    with _translated_errors(), RouteSocket() as route:
        yield route


@contextmanager
def _translated_errors() -> Iterator[None]:
    try:
        yield
    except OSError as exc:
        raise OverlayError(f"netlink failed: {exc}") from exc

"""Loads a container's table of virtual IPs before the container's first process runs.

Containers that are about to start are registered here by their addresses. When the kernel reports that an
interface was given such an address, the table is loaded at once, in a thread that does nothing else. This races
with the engine, which still has to start the runtime, and nearly always wins. If this loading does not happen, the
table is loaded as soon as the engine reports that the container runs. Until the table is loaded, the resolver
holds back answers with virtual IPs, but only for a short time.
"""

import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack

import msgspec

from pyswarm.overlay.loops.addresswatcher import AddressWatcher, OtherNamespace
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.namespace import Namespace, NamespaceGone
from pyswarm.overlay.vips.plan import VipTable


class ExpectedStart(msgspec.Struct, frozen=True):
    """A container that is about to start: its addresses, and in ``want`` the content of the nftables table to load
    into it, which maps services' virtual IPs to task addresses.
    """

    addrs: frozenset[str]
    want: VipTable


class EarlyLoader:
    """Loads the table of virtual IPs into a starting container as soon as the container gets its address.

    ``on_loaded`` is then called in the loader's thread, with the container's ID, its namespace and the content of
    its table. The receiver has to close the namespace.
    """

    def __init__(self, on_loaded: Callable[[str, Namespace, VipTable], None]) -> None:
        self._on_loaded = on_loaded
        self._turn = threading.Condition()
        self._expected: dict[str, ExpectedStart] = {}
        self._by_addr: dict[str, str] = {}
        self._loading = ""
        self._watcher = AddressWatcher("overlay-starts", self._address_added)

    def start(self) -> None:
        """Starts watching for addresses that are added in containers, to load a starting container's nftables
        table for virtual IPs at that moment. If the kernel does not allow that, tables are loaded only once
        containers run.
        """
        self._watcher.start()

    def stop(self) -> None:
        """Stops watching for addresses that are added in containers, and loads no more nftables tables for virtual
        IPs into starting containers.
        """
        self.expect({})
        self._watcher.stop()

    def expect(self, starts: Mapping[str, ExpectedStart]) -> None:
        """Replaces the set of containers that are about to start, by container ID. When one of them gets its
        address, its nftables table for virtual IPs is loaded.
        """
        with self._turn:
            self._expected = dict(starts)
            self._by_addr = {addr: client_id for client_id, start in starts.items() for addr in start.addrs}

    def cancel_and_wait(self, client_id: str) -> None:
        """Cancels the loading of a container's nftables table for virtual IPs before the container runs. If the
        table is just being loaded, blocks until that has finished.
        """
        with self._turn:
            self._expected.pop(client_id, None)
            self._turn.wait_for(lambda: self._loading != client_id)

    def _address_added(self, addr: str, namespace: OtherNamespace) -> None:
        with self._turn:
            client_id = self._by_addr.get(addr, "")
            start = self._expected.pop(client_id, None)
            if start is None:
                return
            self._loading = client_id
        try:
            path = namespace.find_path()
            if path is not None:
                self._on_loaded(client_id, _load(path, start), start.want)
        except NamespaceGone:
            pass  # the namespace was removed again
        finally:
            with self._turn:
                self._loading = ""
                self._turn.notify_all()


def _load(path: str, start: ExpectedStart) -> Namespace:
    namespace = Namespace(path, start.addrs)
    with ExitStack() as undo:
        undo.callback(namespace.close)
        namespace.bring(start.want, None, VipMessages())
        # If the container was faster, it may already have sent packets to virtual IPs, which were lost.
        namespace.forget_early(start.want)
        undo.pop_all()
    return namespace

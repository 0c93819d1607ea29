"""A container with virtual IPs: a process in a network namespace that has two addresses."""

import contextlib
import socket
import subprocess
import threading
from collections.abc import Iterator

from prometheus_client import CollectorRegistry

from pyswarm.overlay.etcd.model import EndpointEntry, NodeEntry, OverlayState, ServiceEntry, ServiceNetwork
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.vips.messages import VipMessages
from pyswarm.overlay.vips.namespace import Namespace
from pyswarm.overlay.vips.plan import VipTable
from pyswarm.overlay.vips.service import VipService

ADDRS = ("10.9.0.5", "10.9.0.6")
VIP = "10.9.0.250"


class Container:
    """A process in a network namespace of its own, which has the addresses ``addrs``."""

    def __init__(self, addrs: tuple[str, ...] = ADDRS) -> None:
        setup = "ip link set lo up; " + "".join(f"ip addr add {addr}/24 dev lo; " for addr in addrs)
        self._process = subprocess.Popen(
            ["unshare", "-n", "sh", "-c", f"{setup} echo ready; exec sleep 600"], stdout=subprocess.PIPE, text=True
        )
        assert self._process.stdout is not None
        assert self._process.stdout.readline() == "ready\n"
        self.pid = self._process.pid

    @property
    def netns(self) -> str:
        return f"/proc/{self.pid}/ns/net"

    def end(self) -> None:
        self._process.kill()
        self._process.wait()

    @contextlib.contextmanager
    def server(self, addr: str, kind: socket.SocketKind = socket.SOCK_STREAM, port: int = 80) -> Iterator[None]:
        """Runs a TCP or UDP server at ``addr`` in the container during the block. It answers each client with that
        address.
        """
        with entered(self.netns):
            sock = socket.socket(socket.AF_INET, kind)
        sock.settimeout(0.1)
        sock.bind((addr, port))
        ending = threading.Event()

        def serve() -> None:
            while not ending.is_set():
                with contextlib.suppress(TimeoutError):
                    if kind is socket.SOCK_STREAM:
                        connection, _ = sock.accept()
                        with connection:
                            connection.sendall(addr.encode())
                    else:
                        _, peer = sock.recvfrom(100)
                        sock.sendto(addr.encode(), peer)

        if kind is socket.SOCK_STREAM:
            sock.listen()
        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield
        finally:
            ending.set()
            thread.join()
            sock.close()

    def start(self, *argv: str) -> subprocess.Popen[bytes]:
        """Starts a command in the container's network namespace, and returns its process."""
        return subprocess.Popen(["nsenter", f"--net={self.netns}", *argv], stdout=subprocess.DEVNULL)

    def connect(self, addr: str, port: int = 80) -> str:
        """Returns which task answers at the address."""
        with entered(self.netns):
            sock = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        with sock:
            sock.settimeout(3)
            sock.connect((addr, port))
            return sock.recv(100).decode()


def bring(namespace: Namespace, want: VipTable, have: VipTable | None) -> None:
    """Loads the table of virtual IPs ``want`` into a namespace that has the table ``have``."""
    namespace.bring(want, have, VipMessages())


async def started(container: Container, *addrs: str, collectors: CollectorRegistry | None = None) -> VipService:
    """Starts and returns a `VipService` that has loaded the container's table, with ``addrs`` behind the virtual
    IP.
    """
    service = VipService(collectors, lambda _client: None)
    await service.start()
    service.set_client("t1", ADDRS, ["app"], container.pid)
    await service.apply(state(*addrs))
    return service


def state(*addrs: str, ending: tuple[str, ...] = ADDRS) -> OverlayState:
    """Returns an overlay state with one service behind ``VIP``. ``addrs`` are its ready tasks, and the other
    addresses in ``ending`` are tasks that still run but are not ready.
    """
    endpoints = {
        ("app", addr): EndpointEntry(addr, "app", addr, "", "node", "s", "web", 1, addr in addrs)
        for addr in {*addrs, *ending}
    }
    return OverlayState(
        nodes={"node": NodeEntry("node", "node", "192.0.2.1")},
        endpoints=endpoints,
        services={"s": ServiceEntry("s", "web", networks=(ServiceNetwork("app", VIP),))},
    )

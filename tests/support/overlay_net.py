"""Hosts and containers made of network namespaces only: a switch, bridges like those of the engine, and veths."""

import contextlib
import json
import os
import re
import secrets
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from support.env import wait_until
from support.names import own

VNI = 4097
NETWORK = {
    "network_id": "net1",
    "name": "app",
    "vni": VNI,
    "subnet": "10.50.0.0/16",
    "gateway": "10.50.0.1",
    "mtu": 1450,
}
BRIDGE, VXLAN = f"pswb{VNI}", f"pswv{VNI}"
_CHILD = str(Path(__file__).with_name("overlay_child.py"))


def run(*argv: str, ok: bool = True, stdin: str | None = None) -> str:
    """Returns a command's output."""
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=20, check=False)
    assert not ok or done.returncode == 0, f"{' '.join(argv)}: {done.stderr or done.stdout}"
    return done.stdout


def add_address(ip: Callable[..., str], addr: str, device: str) -> None:
    """Adds an address with its prefix length, and waits until it receives packets. ``ip`` runs that program.

    Even with ``nodad``, the kernel adds an IPv6 address's local route later, and drops its packets until then.
    """
    is_ipv6 = ":" in addr
    ip("addr", "add", addr, "dev", device, *(["nodad"] if is_ipv6 else []))
    if is_ipv6:
        query = ("-6", "route", "show", "table", "all", "type", "local", addr.partition("/")[0])
        wait_until(lambda: ip(*query), 60, f"{addr} has its local route")


class Space:
    """A network namespace."""

    def __init__(self, name: str) -> None:
        self.name = name
        run("ip", "netns", "add", name)
        self.ip("link", "set", "lo", "up")

    def ip(self, *argv: str, ok: bool = True) -> str:
        """Runs ``ip`` in the namespace, and returns its output."""
        return run("ip", "-n", self.name, *argv, ok=ok)

    def inside(self, *argv: str) -> list[str]:
        """Returns the command line that runs ``argv`` inside, with the machine's own mounts."""
        return ["nsenter", f"--net=/var/run/netns/{self.name}", "--", *argv]

    def sh(self, *argv: str, ok: bool = True) -> str:
        """Returns the output of a command that runs inside."""
        return run(*self.inside(*argv), ok=ok)


class OverlayHost(Space):
    """A host: an address between hosts, a bridge as the engine makes it, and an overlay process."""

    def __init__(self, prefix: str, number: int, switch: Space) -> None:
        super().__init__(f"{prefix}h{number}")
        self.node_id, self.addr = f"n{number}", f"192.168.7.{number}"
        port = f"{prefix}p{number}"
        run(
            "ip",
            "link",
            "add",
            port,
            "netns",
            switch.name,
            "type",
            "veth",
            "peer",
            "name",
            "eth0",
            "netns",
            self.name,
        )
        switch.ip("link", "set", port, "master", "br0", "up")
        self.ip("addr", "add", f"{self.addr}/24", "dev", "eth0")
        self.ip("link", "set", "eth0", "up")
        self.make_bridge()
        self._process: subprocess.Popen[str] | None = None

    def make_bridge(self) -> None:
        """Makes the bridge that ``docker network create`` would make."""
        # Without a fixed MAC, the bridge would use that of a port, and forget its neighbours whenever it changes.
        self.ip("link", "add", BRIDGE, "address", mac_of("10.50.0.1"), "mtu", "1450", "type", "bridge")
        self.ip("addr", "add", "10.50.0.1/16", "dev", BRIDGE)
        self.ip("link", "set", BRIDGE, "up")

    def start(self, transport: str = "auto", directory: Path | str = "") -> None:
        """Starts the overlay; with a ``directory`` it can run WireGuard."""
        self._process = subprocess.Popen(
            self.inside(sys.executable, _CHILD, self.node_id, self.addr, transport, str(directory)),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def show_stacks(self) -> None:
        """Makes the overlay's process print the stack of each thread, to find out why it does not react."""
        assert self._process is not None
        self._process.send_signal(signal.SIGUSR1)

    def tell(self, command: str, value: Any = None) -> Any:
        """Sends one command to the overlay and returns the answer. An error is raised with its text."""
        assert self._process is not None
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps([command, value]) + "\n")
        self._process.stdin.flush()
        answer = json.loads(self._process.stdout.readline())
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return answer["ok"]

    def signal(self, number: int) -> None:
        """Signals the overlay."""
        assert self._process is not None
        self._process.send_signal(number)

    def stop(self, how: int | None = None) -> None:
        """Ends the overlay, in order or by a signal."""
        if self._process is None:
            return
        assert self._process.stdin is not None
        if how is not None:
            self._process.send_signal(how)
        self._process.stdin.close()
        self._process.wait(timeout=10)
        assert self._process.stdout is not None
        self._process.stdout.close()
        self._process = None

    def forwarder_pid(self) -> int | None:
        """Returns the process of this host's UDP forwarder, if one runs."""
        found = re.search(r"pid=(\d+)", self.sh("ss", "-Hxlp", "src", "@pyswarm-forwarder"))
        return int(found[1]) if found else None

    def fdb(self) -> dict[str, str]:
        """Returns MAC -> host, from the VXLAN device."""
        lines = self.sh("bridge", "fdb", "show", "dev", VXLAN, ok=False).splitlines()
        return {line.split()[0]: line.split()[line.split().index("dst") + 1] for line in lines if " dst " in line}

    def forwarded(self) -> set[str]:
        """Returns the MACs that the bridge sends out of the VXLAN device."""
        lines = self.sh("bridge", "fdb", "show", "dev", VXLAN, ok=False).splitlines()
        return {line.split()[0] for line in lines if " master " in line and line.rstrip().endswith("static")}

    def neighbours(self) -> dict[str, str]:
        """Returns address -> MAC, from the permanent neighbours on the bridge."""
        lines = self.ip("neigh", "show", "dev", BRIDGE, "nud", "permanent").splitlines()
        return {line.split()[0]: line.split()[2] for line in lines}


class Net:
    """Three hosts on a switch, all made of network namespaces, and the containers that tests add to them."""

    def __init__(self) -> None:
        self.prefix = own(f"ov{secrets.token_hex(2)}")
        self._servers: list[subprocess.Popen[bytes]] = []
        self.hosts: list[OverlayHost] = []
        self._containers: dict[str, Space] = {}
        self.switch = Space(f"{self.prefix}sw")
        self.switch.ip("link", "add", "br0", "type", "bridge")
        self.switch.ip("link", "set", "br0", "up")
        # This machine's own firewall must not see frames between hosts.
        with contextlib.suppress(AssertionError):
            self.switch.sh("sh", "-c", "echo 0 > /proc/sys/net/bridge/bridge-nf-call-iptables")
        self.hosts = [OverlayHost(self.prefix, number, self.switch) for number in (1, 2, 3)]

    def container(self, host: OverlayHost, addr: str) -> Space:
        """Makes a container of the network: a namespace on the host's bridge, with the MAC of its address."""
        space = Space(f"{self.prefix}c{secrets.token_hex(2)}")
        self._containers[space.name] = space
        veth = f"v{secrets.token_hex(4)}"
        run(
            "ip",
            "link",
            "add",
            veth,
            "netns",
            host.name,
            "type",
            "veth",
            "peer",
            "name",
            "eth0",
            "netns",
            space.name,
        )
        host.ip("link", "set", veth, "mtu", "1450", "master", BRIDGE, "up")
        space.ip("link", "set", "eth0", "address", mac_of(addr), "mtu", "1450", "up")
        space.ip("addr", "add", f"{addr}/16", "dev", "eth0")
        return space

    def remove(self, container: Space) -> None:
        """Removes a container and its veth."""
        del self._containers[container.name]
        run("ip", "netns", "del", container.name)

    def serve(self, container: Space, folder: Path) -> int:
        """Starts an HTTP server in a container. Returns its process id."""
        argv = container.inside("busybox", "httpd", "-f", "-p", "80", "-h", str(folder))
        self._servers.append(subprocess.Popen(argv))
        return self._servers[-1].pid

    def close(self) -> None:
        """Kills the servers, overlays and forwarders, and removes all namespaces."""
        for server in self._servers:
            server.kill()
            server.wait()
        for host in self.hosts:
            with contextlib.suppress(Exception):
                host.stop(signal.SIGKILL)
            if pid := host.forwarder_pid():
                os.kill(pid, signal.SIGKILL)
        listed = run("ip", "netns", "list").split()
        for name in [n for n in listed if n.startswith(self.prefix)]:
            run("ip", "netns", "del", name, ok=False)


@contextlib.contextmanager
def three_hosts() -> Iterator[Net]:
    """Yields three hosts, and always removes them at the end."""
    net = Net()
    try:
        yield net
    finally:
        net.close()


def mac_of(addr: str) -> str:
    """Returns the MAC that the engine gives a container with this address."""
    return "02:42:" + ":".join(f"{int(part):02x}" for part in addr.split("."))


def state(containers: dict[str, str], nodes: tuple[str, ...] = ("n1", "n2", "n3")) -> dict[str, Any]:
    """Returns an overlay state with these nodes, one network, and a ready endpoint for each entry of
    ``containers``, which maps addresses to nodes.
    """
    return {
        "nodes": [{"node_id": node, "hostname": node, "underlay_addr": f"192.168.7.{node[1:]}"} for node in nodes],
        "networks": [NETWORK],
        "endpoints": [
            {
                "endpoint_id": f"task-{addr}-{node}",
                "network_id": "net1",
                "addr": addr,
                "mac": mac_of(addr),
                "node_id": node,
                "ready": True,
            }
            for addr, node in containers.items()
        ],
    }

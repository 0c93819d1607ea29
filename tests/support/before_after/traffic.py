"""Sends packets and DNS queries from the containers of ``tests/e2e/traffic_project``, and says what came of them.

The answers name services instead of addresses, so that they are the same in each run.
"""

import errno
import ipaddress
import json
import re
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Self

from dnslib import EDNS0, QTYPE, RCODE, DNSRecord

from pyswarm.overlay.linux.netns import entered
from support.before_after import network
from support.before_after.containers import Container
from support.before_after.network import NO_ANSWER
from support.before_after.servers import ECHO_PORT, echo_server, name_server
from support.names import own

#: A machine that is no container, at the other end of a tunnel of the service ``vpn``. It has two addresses.
#: ``client`` has a route to the first by the address of ``vpn``, and to the second by the address of that name.
BEHIND = "behind"
ROUTED_BY_ADDRESS, ROUTED_BY_NAME = "192.0.2.2", "192.0.2.3"
#: The last bytes of the addresses that these containers add to their interfaces, as keepalived does.
_FLOATING = {"near": 61, "vpn": 62}
_NETWORK = "traffic_default"
_PEERS = ("near", "far", "direct", "fixed", "vpn")
_TIMEOUT_S, _DNS_TIMEOUT_S = 2.0, 8.0
_RESOLVER = ("127.0.0.11", 53)
#: From linux/in.h.
_IP_MTU_DISCOVER, _IP_PMTUDISC_DO = 10, 2


class Traffic:
    """The running project, with a server in each peer. A ``target`` is a name or an address."""

    def __init__(self, containers: Sequence[Container], behind_netns: str) -> None:
        self._containers = {container.service: container for container in containers}
        self._netns = {BEHIND: behind_netns} | {container.service: container.netns for container in containers}
        self.addresses = {
            container.service: endpoint["IPAddress"]
            for container in containers
            if (endpoint := container.inspected["NetworkSettings"]["Networks"].get(_NETWORK))
        }
        self.subnet = ipaddress.IPv4Network(f"{self.addresses['client']}/24", strict=False)
        self.floating = {service: str(self.subnet[number]) for service, number in _FLOATING.items()}

    @classmethod
    @contextmanager
    def among(cls, containers: Sequence[Container]) -> Iterator[Self]:
        """Makes the tunnel and the routes, and runs the servers during the block."""
        behind = own("behind")
        with ExitStack() as stack:
            subprocess.run(["ip", "netns", "add", behind], check=True, timeout=30)
            stack.callback(subprocess.run, ["ip", "netns", "delete", behind], check=True, timeout=30)
            traffic = cls(containers, f"/run/netns/{behind}")
            traffic._configure(behind)
            netns, addresses = traffic._netns, {**traffic.addresses, BEHIND: ROUTED_BY_ADDRESS}
            for service in (*_PEERS, BEHIND):
                stack.enter_context(echo_server(netns[service], service, addresses[service]))
            for service, address in (("fixed", ""), ("far", ""), (BEHIND, ROUTED_BY_ADDRESS)):
                stack.enter_context(name_server(netns[service], address))
            yield traffic

    def _configure(self, behind: str) -> None:
        self._shell(
            "vpn",
            f"ip link add tunnel up type veth peer name tunnel netns {behind}",
            "ip address add 192.0.2.1/24 dev tunnel",
            "nft 'add table ip vpn; add chain ip vpn out { type nat hook postrouting priority 100; }'",
            "nft add rule ip vpn out ip saddr 192.0.2.0/24 oifname != tunnel masquerade",
        )
        self._shell(
            BEHIND,
            *(f"ip address add {address}/24 dev tunnel" for address in (ROUTED_BY_ADDRESS, ROUTED_BY_NAME)),
            "ip link set tunnel up",
            "ip route add default via 192.0.2.1",
        )
        self._shell(
            "client",
            f"ip route add {ROUTED_BY_ADDRESS} via {self.addresses['vpn']}",
            f"ip route add {ROUTED_BY_NAME} via {self.resolve('client', 'vpn')}",
        )
        for service, address in self.floating.items():
            self._shell(service, f"ip address add {address}/24 dev {self.interface(service)['ifname']}")

    def _shell(self, service: str, *commands: str) -> str:
        argv = ["nsenter", f"--net={self._netns[service]}", "sh", "-ec", "\n".join(commands)]
        return subprocess.check_output(argv, text=True, timeout=30)

    def _socket(self, service: str, kind: int, protocol: int = 0, timeout_s: float = _TIMEOUT_S) -> socket.socket:
        with entered(self._netns[service]):
            sock = socket.socket(socket.AF_INET, kind, protocol)
        sock.settimeout(timeout_s)
        return sock

    def owner(self, address: str) -> str:
        """Returns the service whose container has this address on the project's network."""
        return next((service for service, its in self.addresses.items() if its == address), "no container")

    def resolve(self, service: str, target: str) -> str:
        """Returns the address that a target has for a service. The machine behind the tunnel asks ``vpn``."""
        with suppress(ValueError):
            return str(ipaddress.IPv4Address(target))
        addresses = network.resolve(self._containers["vpn" if service == BEHIND else service], target)
        if not addresses:
            raise OSError(f"{target} does not resolve")
        return addresses[0]

    def inspected(self, service: str) -> Any:
        """Returns what the engine has said about a service's container."""
        return self._containers[service].inspected

    def interface(self, service: str) -> Any:
        """Returns what ``ip`` says about a container's interface on the project's network."""
        links = json.loads(self._shell(service, "ip -json address"))
        return next(
            link for link in links for each in link["addr_info"] if each["local"] == self.addresses[service]
        )

    def default_route(self, service: str) -> Any:
        """Returns what ``ip`` says about a container's route to the outside."""
        return json.loads(self._shell(service, "ip -json route get 203.0.113.1"))[0]

    def echo(
        self,
        service: str,
        target: str,
        kind: int = socket.SOCK_STREAM,
        size_bytes: int = 64,
        *,
        port: int = ECHO_PORT,
        may_fragment: bool = True,
    ) -> str:
        """Sends a request, and expects an answer of the same size. Returns who has answered and whom that server
        has seen, as in ``far sees client``, or else the error.
        """
        with self._socket(service, kind) as sock:
            if not may_fragment:
                sock.setsockopt(socket.IPPROTO_IP, _IP_MTU_DISCOVER, _IP_PMTUDISC_DO)
            try:
                sock.connect((self.resolve(service, target), port))
                sock.sendall(bytes(size_bytes))
                if kind == socket.SOCK_STREAM:
                    sock.shutdown(socket.SHUT_WR)
                with sock.makefile("rb") as reader:
                    answer = reader.read() if kind == socket.SOCK_STREAM else sock.recv(2**16)
            except OSError as exc:
                return {errno.ECONNREFUSED: "refused", errno.EMSGSIZE: "too large"}.get(exc.errno or 0, NO_ANSWER)
        if len(answer) != size_bytes:
            return f"{len(answer)} bytes"
        server, client = answer.decode().split()
        return f"{server} sees {self.owner(client)}"

    def listeners(self, target: str, *, names_interface: bool = False) -> str:
        """Returns which of ``far`` and ``near`` answer a broadcast or multicast of ``client``."""
        found = set()
        with self._socket("client", socket.SOCK_DGRAM) as sock, suppress(TimeoutError):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            if names_interface:
                sock.setsockopt(
                    socket.SOL_SOCKET, socket.SO_BINDTODEVICE, self.interface("client")["ifname"].encode()
                )
            sock.sendto(b"?", (target, ECHO_PORT))
            while True:
                found.add(sock.recv(512).decode().split()[0])
        return ", ".join(sorted(found & {"far", "near"})) or NO_ANSWER

    def ping(self, target: str, size_bytes: int = 56) -> str:
        """Returns whether busybox's ``ping`` in ``client`` gets an answer."""
        enter = ("nsenter", f"--target={self.inspected('client')['State']['Pid']}", "--mount", "--net")
        argv = [*enter, "/bin/busybox", "ping", "-c1", "-W2", f"-s{size_bytes}", target]
        done = subprocess.run(argv, capture_output=True, timeout=30, check=False)
        return "answered" if done.returncode == 0 else NO_ANSWER

    def send_raw(self, target: str, receiver: str, protocol: int) -> str:
        """Returns whether ``receiver`` gets a packet of an IP protocol that ``client`` sends to the target."""
        with (
            self._socket(receiver, socket.SOCK_RAW, protocol) as server,
            self._socket("client", socket.SOCK_RAW, protocol) as client,
        ):
            payload = bytes(8) + target.encode()
            try:
                client.sendto(payload, (self.resolve("client", target), 0))
                while not server.recv(512).endswith(payload):
                    pass
            except OSError:
                return "lost"
        return "arrives"

    def query(
        self, service: str, name: str, qtype: str = "A", *, is_tcp: bool = False, edns_bytes: int = 0
    ) -> DNSRecord:
        """Returns the response of a container's resolver. Raises OSError if there is none."""
        query = DNSRecord.question(name, qtype)
        if edns_bytes:
            query.add_ar(EDNS0(udp_len=edns_bytes))
        packet = query.pack()
        kind = socket.SOCK_STREAM if is_tcp else socket.SOCK_DGRAM
        with self._socket(service, kind, timeout_s=_DNS_TIMEOUT_S) as sock:
            sock.connect(_RESOLVER)
            sock.sendall(len(packet).to_bytes(2) + packet if is_tcp else packet)
            if not is_tcp:
                return DNSRecord.parse(sock.recv(2**16))
            with sock.makefile("rb") as reader:
                return DNSRecord.parse(reader.read(int.from_bytes(reader.read(2))))

    def lookup(self, service: str, name: str, qtype: str = "A", **options: Any) -> str:
        """Returns the only record of a response, or else a summary. A container's address becomes its service."""
        response = self.query(service, name, qtype, **options)
        if response.header.rcode:
            return str(RCODE[response.header.rcode])
        if response.header.tc:
            return "truncated"
        if len(response.rr) != 1:
            return f"{len(response.rr)} records"
        data = str(response.rr[0].rdata)
        if response.rr[0].rtype == QTYPE.A and ipaddress.IPv4Address(data) in self.subnet:
            return self.owner(data)
        return re.sub(r"\b[a-z0-9]{25}\b", "ID", data)

    def confirms_reverse_name(self, address: str) -> str:
        """Returns whether the name that ``client`` finds for an address resolves to that address."""
        records = self.query("client", ipaddress.IPv4Address(address).reverse_pointer, "PTR").rr
        return str([self.resolve("client", str(record.rdata)) for record in records] == [address])

"""Finds out which container a name or a port leads to.

The probe opens its own sockets in the containers' network namespaces, and answers there with the container's
label. So it needs no program in the images, and nothing has to listen in them.
"""

import errno
import ipaddress
import selectors
import socket
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import NamedTuple

from dnslib import QTYPE, DNSRecord

from pyswarm.overlay.linux.netns import entered
from support.before_after.containers import Container
from support.deadline import crowd

NO_ANSWER = "no answer"
#: The answer of a port on which the container's own program listens.
OWN_PROGRAM = "its own program"
_GREETING = b"probe of "
_TIMEOUT_S = 2.0
_ENGINE_RESOLVER = "127.0.0.11"
_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


class Listener(NamedTuple):
    """A port in a network namespace, at which the probe answers with ``label``."""

    netns: str
    protocol: str
    port: int
    label: str


@contextmanager
def answering(listeners: Iterable[Listener]) -> Iterator[None]:
    """Answers at these ports during the block. A port that a container's program has already is left to it."""
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for listener in listeners:
            with entered(listener.netns):
                server = stack.enter_context(socket.socket(socket.AF_INET, _KINDS[listener.protocol]))
            if listener.protocol == "tcp":
                server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                server.bind(("", listener.port))
            except OSError as exc:
                if exc.errno != errno.EADDRINUSE:
                    raise
                continue
            if listener.protocol == "tcp":
                server.listen(128)
            selector.register(server, selectors.EVENT_READ, (server, _GREETING + listener.label.encode()))
        is_over = threading.Event()
        thread = threading.Thread(target=_serve, args=(selector, is_over))
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()


def _serve(selector: selectors.BaseSelector, is_over: threading.Event) -> None:
    while not is_over.is_set():
        for key, _ in selector.select(0.05):
            server, answer = key.data
            with suppress(OSError):
                if server.type == socket.SOCK_DGRAM:
                    server.sendto(answer, server.recvfrom(64)[1])
                else:
                    with server.accept()[0] as connection:
                        connection.sendall(answer)


def ask_port(netns: str, protocol: str, address: str, port: int) -> str:
    """Connects to a port from a network namespace. Returns the label with which the probe answers there,
    ``OWN_PROGRAM`` if another program listens, or ``NO_ANSWER``.
    """
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with entered(netns):
        client = socket.socket(family, _KINDS[protocol])
    with client:
        # On a busy machine, the probe's own late answer would look like a program that waits for a request.
        client.settimeout(_TIMEOUT_S * crowd())
        try:
            client.connect((address, port))
        except OSError:
            return NO_ANSWER
        try:
            if protocol == "udp":
                client.send(b"?")
            answer = client.recv(512)
        except TimeoutError:
            # A server that waits for a request keeps the connection open.
            return OWN_PROGRAM if protocol == "tcp" else NO_ANSWER
        except OSError:
            return NO_ANSWER
    if answer.startswith(_GREETING):
        return answer.removeprefix(_GREETING).decode()
    return OWN_PROGRAM if answer else NO_ANSWER


def hosts_file(container: Container) -> dict[str, list[str]]:
    """Returns the IPv4 addresses of each name in the container's ``/etc/hosts``."""
    addresses: dict[str, list[str]] = {}
    for line in container.path("/etc/hosts").read_text().splitlines():
        address, *names = line.partition("#")[0].split() or [""]
        for name in names:
            if ":" not in address:
                addresses.setdefault(name.lower(), []).append(address)
    return addresses


def resolve(container: Container, name: str) -> list[str]:
    """Returns the IPv4 addresses that a program in the container finds for a name. Of the name servers, only the
    one inside the container is asked."""
    if addresses := hosts_file(container).get(name.lower()):
        return addresses
    if _ENGINE_RESOLVER not in container.path("/etc/resolv.conf").read_text():
        return []
    with entered(container.netns):
        client = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with client:
        client.settimeout(_TIMEOUT_S)
        try:
            client.sendto(DNSRecord.question(name).pack(), (_ENGINE_RESOLVER, 53))
            response = DNSRecord.parse(client.recv(4096))
        except OSError:
            return []
    return [str(record.rdata) for record in response.rr if record.rtype == QTYPE.A]


def subnets_of(containers: Iterable[Container]) -> set[ipaddress.IPv4Network]:
    """Returns the subnets of the containers' networks, and that of loopback."""
    subnets = {ipaddress.IPv4Network("127.0.0.0/8")}
    for container in containers:
        for endpoint in container.inspected["NetworkSettings"]["Networks"].values():
            if endpoint["IPAddress"]:
                subnets.add(ipaddress.IPv4Network((endpoint["IPAddress"], endpoint["IPPrefixLen"]), strict=False))
    return subnets


def is_address_of(netns: str, address: str) -> bool:
    """Returns whether an interface in that namespace has the address."""
    with entered(netns), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unused:
        try:
            unused.bind((address, 0))
        except OSError:
            return False
    return True

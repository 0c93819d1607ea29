"""HTTPS on a lab: clients outside the cluster, an ACME CA for it, and services to give domains to."""

import asyncio
import http.client
import socket
import ssl
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

import aiohttp
from cryptography import x509

from pyswarm.overlay.linux.netns import entered
from support.cluster import Cluster
from support.env import wait_until
from support.lab import Lab
from support.outside import Outside
from support.pebble import Pebble, pebble

#: Only ends what hangs, so it is long enough for a busy machine.
_TIMEOUT_S = 30.0
_REQUESTS_PER_CONNECTION = 20

_WEB = r"""
mkdir /www/cgi-bin
printf '#!/bin/sh\necho Content-Type: text/plain; echo; env\n' > /www/cgi-bin/env
cat > /www/cgi-bin/slow <<'END'
#!/bin/sh
echo Content-Type: text/plain; echo; sleep $QUERY_STRING; echo done
END
chmod +x /www/cgi-bin/*
hostname > /www/hostname
trap exit TERM
httpd -f -p 80 -h /www & wait
"""
# After the handshake, cat returns the client's frames. They are still masked, which aiohttp accepts.
_ECHO = r"""
cat > /tmp/echo <<'END'
#!/bin/sh
while read -r name value && [ -n "$value" ]; do
  case $name in [Ss]ec-[Ww]eb[Ss]ocket-[Kk]ey:) key=${value%?};; esac
done
accept=$(printf %s258EAFA5-E914-47DA-95CA-C5AB0DC85B11 "$key" | sha1sum | cut -c-40 | xxd -r -p | base64)
printf 'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n'
printf 'Sec-WebSocket-Accept: %s\r\n\r\n' "$accept"
exec cat
END
chmod +x /tmp/echo
trap exit TERM
nc -ll -p 80 -e /tmp/echo & wait
"""
#: Image and command of a web server on port 80. ``/hostname`` names its container, and ``/cgi-bin/env`` lists the
#: request's headers. ``/cgi-bin/slow?SECONDS`` sends its headers, and ``done`` after that time.
WEB_SERVER = ("busybox:latest", "sh", "-c", _WEB)
#: Image and command of a server that returns each message of a WebSocket.
WEBSOCKET_SERVER = ("busybox:latest", "sh", "-c", _ECHO)


class Reply(NamedTuple):
    status: int
    text: str
    certificate: x509.Certificate


@dataclass
class Load:
    """The successes and failures so far of the requests that ``HttpsClient.load`` keeps sending."""

    #: How many got status 200, by host.
    succeeded: Counter[str] = field(default_factory=Counter)
    #: Time, host and reason of each other one.
    failures: list[str] = field(default_factory=list)

    def wait_for_more(self, count: int = 10, timeout_s: float = 60) -> None:
        """Waits until so many further requests have succeeded at each host."""
        before = dict(self.succeeded)
        wait_until(
            lambda: all(self.succeeded[host] >= number + count for host, number in before.items()),
            timeout_s,
            f"{count} more requests succeed at each host",
        )


class HttpsClient:
    """An HTTPS client on the lab's switch, which requests the domain ``name`` from a chosen host and trusts only
    ``root_pem``. It retries no request.

    A ``host`` is a name such as h1, or an IPv6 address.
    """

    def __init__(self, lab: Lab, name: str, root_pem: str) -> None:
        self.name = name
        self._lab = lab
        self._netns = f"/run/netns/{lab.netns('sw')}"
        self._tls = ssl.create_default_context(cadata=root_pem)

    def connect(self, host: str) -> http.client.HTTPConnection:
        """Returns a connection after its TLS handshake. Raises OSError."""
        with entered(self._netns):
            plain = socket.create_connection((self._address(host), 443), _TIMEOUT_S)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = http.client.HTTPConnection(self.name)
        connection.auto_open = 0  # it would look the name up, outside the lab
        connection.sock = self._tls.wrap_socket(plain, server_hostname=self.name)
        return connection

    def get(self, host: str, path: str = "/", headers: dict[str, str] | None = None) -> Reply:
        """Sends one request on a new connection. Raises OSError or HTTPException."""
        with closing(self.connect(host)) as connection:
            assert isinstance(connection.sock, ssl.SSLSocket)
            certificate = x509.load_der_x509_certificate(connection.sock.getpeercert(binary_form=True) or b"")
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            return Reply(response.status, response.read().decode(), certificate)

    def wait_served(
        self, hosts: Sequence[str], path: str = "/", other_than: x509.Certificate | None = None
    ) -> x509.Certificate:
        """Waits until all hosts answer with status 200 and the same trusted certificate, and returns that."""

        def served() -> x509.Certificate | None:
            with suppress(OSError, http.client.HTTPException):
                replies = [self.get(host, path) for host in hosts]
                first = replies[0].certificate
                if first != other_than and all((r.status, r.certificate) == (200, first) for r in replies):
                    return first
            return None

        certificate = wait_until(served, 60, f"{', '.join(hosts)} serve {self.name} with one certificate")
        assert certificate is not None
        return certificate

    @contextmanager
    def load(self, hosts: Sequence[str], path: str = "/", pause_s: float = 0.02) -> Iterator[Load]:
        """Sends requests to each host side by side, on kept and on new connections, until the block ends.

        The block begins and ends with requests that succeed.
        """
        load, stop = Load(Counter(dict.fromkeys(hosts, 0))), threading.Event()

        def ask(host: str) -> None:
            while not stop.wait(pause_s):
                try:
                    with closing(self.connect(host)) as connection:
                        for _ in range(_REQUESTS_PER_CONNECTION):
                            _get_ok(connection, path)
                            load.succeeded[host] += 1
                            if connection.sock is None or stop.wait(pause_s):
                                break
                except (OSError, http.client.HTTPException) as exc:
                    load.failures.append(f"{time.strftime('%H:%M:%S')} {host}: {exc!r}")

        threads = [threading.Thread(target=ask, args=(host,)) for host in hosts]
        for thread in threads:
            thread.start()
        try:
            load.wait_for_more()
            yield load
            load.wait_for_more()
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    @contextmanager
    def websocket(self, host: str, path: str = "/") -> Iterator[Callable[[str], str]]:
        """Opens a WebSocket. Yields a function that sends a message and returns the next one, or raises."""

        async def connect() -> tuple[aiohttp.ClientSession, aiohttp.ClientWebSocketResponse]:
            session = aiohttp.ClientSession(f"wss://{self._lab.ip(host)}", headers={"Host": self.name})
            try:
                return session, await session.ws_connect(path, ssl=self._tls, server_hostname=self.name)
            except BaseException:
                await session.close()
                raise

        async def exchange(message: str) -> str:
            await websocket.send_str(message)
            return await websocket.receive_str(timeout=_TIMEOUT_S)

        with asyncio.Runner() as runner:
            with entered(self._netns):
                session, websocket = runner.run(connect())
            try:
                yield lambda message: runner.run(exchange(message))
            finally:
                runner.run(session.close())

    def _address(self, host: str) -> str:
        return host if ":" in host else self._lab.ip(host)


def _get_ok(connection: http.client.HTTPConnection, path: str) -> None:
    connection.request("GET", path)
    response = connection.getresponse()
    body = response.read()
    if response.status != http.client.OK:
        raise http.client.HTTPException(f"status {response.status}: {body[:200]!r}")


def create_service(cluster: Cluster, name: str, *options: str, server: Sequence[str] = WEB_SERVER) -> None:
    """Creates a service without waiting for its tasks."""
    cluster.lab.sh(cluster.ask, "pyswarm", "service", "create", "--detach", f"--name={name}", *options, *server)


def proxy_listens(lab: Lab, host: str) -> bool:
    """Returns whether something listens on port 80 or 443 of a host."""
    return bool(lab.sh(host, "ss", "-Hltn", "sport = :80 or sport = :443").stdout)


def swarm_root(cluster: Cluster) -> str:
    """Returns the root of the swarm's own CA for domains, once it has one."""

    def printed() -> str:
        return cluster.lab.sh(cluster.ask, "pyswarm", "domain", "ca", check=False).stdout

    return wait_until(printed, 30, "the swarm has a CA for domains")


@contextmanager
def acme_ca(cluster: Cluster, directory: Path, *names: str, dns: str = "") -> Iterator[Pebble]:
    """Runs pebble on the lab's switch, where it outlives every host, and has the swarm order from it.

    For pebble, ``names`` resolve to all hosts. They must be public, such as ``shop.example.org``.
    """
    lab = cluster.lab
    update = ("pyswarm", "swarm", "update")
    with pebble(directory, Outside(lab).addr, lab.netns("sw"), dns=dns) as ca:
        for name in names:
            ca.resolve(name, *map(lab.ip, cluster.hosts))
        options = (f"--acme-directory={ca.directory_url}", f"--acme-ca={ca.ca_file}")
        lab.sh(cluster.ask, *update, "--acme-email=admin@example.org", *options)
        try:
            yield ca
        finally:
            # The directory stays, so that no later test can order from a public CA.
            lab.sh(cluster.ask, *update, "--acme-email=", check=False)

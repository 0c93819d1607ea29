"""A real ACME CA for tests: Debian's ``pebble``, with ``pebble-challtestsrv`` as its DNS server."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cryptography import x509

from support.env import require_binary, wait_until
from support.etcd_lab import free_port
from support.pki import Pki

_LOOPBACK = "127.0.0.1"


class Pebble:
    """A pebble ACME server and its DNS server, as two processes.

    The ACME directory is at ``directory_url``, behind a certificate that ``ca_file`` verifies. The server knows
    only the names given to ``resolve``, and forgets accounts, orders and its root when it stops.
    """

    def __init__(self, directory: Path, host: str, netns: str, http_port: int, lifetime_s: int, dns: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._enter = ["ip", "netns", "exec", netns] if netns else []
        self._processes: list[subprocess.Popen[bytes]] = []
        self._dns, self._dns_management = (f"{_LOOPBACK}:{free_port(_LOOPBACK)}" for _ in range(2))
        self._resolver = dns or self._dns
        listen, self._management = (f"{host}:{free_port(_LOOPBACK)}" for _ in range(2))
        self.directory_url = f"https://{listen}/dir"
        self.ca_file, self.cert_file, self.key_file, self._config, self._log = (
            directory / name for name in ("ca.pem", "cert.pem", "key.pem", "pebble.json", "pebble.log")
        )
        identity = Pki().identity("manager", addr=host, life_s=24 * 3600)
        self.ca_file.write_bytes(identity.ca_pem)
        self.cert_file.write_bytes(identity.cert_pem)
        self.key_file.write_bytes(identity.key_pem)
        config = {
            "listenAddress": listen,
            "managementListenAddress": self._management,
            "certificate": str(self.cert_file),
            "privateKey": str(self.key_file),
            "httpPort": http_port,
            "certificateValidityPeriod": lifetime_s,
        }
        self._config.write_text(json.dumps({"pebble": config}))

    def start(self) -> None:
        usage = subprocess.run(["pebble-challtestsrv", "-h"], capture_output=True, text=True, check=False).stderr
        dns_option = "-dnsserver" if "-dnsserver" in usage else "-dns01"  # renamed in 2.10
        dns = ["pebble-challtestsrv", f"{dns_option}={self._dns}", f"-management={self._dns_management}"]
        dns += ["-http01=", "-https01=", "-tlsalpn01=", "-defaultIPv4=", "-defaultIPv6="]
        # Without the delays and the refusals that it makes at random.
        ca = ["env", "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0", "pebble"]
        ca += [f"-config={self._config}", f"-dnsserver={self._resolver}"]
        with self._log.open("ab") as log:
            self._processes = [subprocess.Popen([*self._enter, *p], stdout=log, stderr=log) for p in (dns, ca)]
        wait_until(lambda: self._curl(self.directory_url) and self.root_pem, 30, "pebble answers")

    def stop(self) -> None:
        while self._processes:
            process = self._processes.pop()
            process.kill()
            process.wait()

    @property
    def root_pem(self) -> str:
        """The root of the certificates that it issues."""
        return self._curl(f"https://{self._management}/roots/0") or ""

    @property
    def issued(self) -> int:
        """How many certificates it has issued."""
        return self._log.read_text().count("Issued certificate serial")

    def revocation_reason(self, chain: bytes) -> int | None:
        """Returns the reason of RFC 5280 for which a certificate was revoked, or None if it is valid."""
        serial = x509.load_pem_x509_certificate(chain).serial_number
        status = json.loads(self._curl(f"https://{self._management}/cert-status-by-serial/{serial:x}") or "")
        return None if status["Status"] == "Valid" else int(status["Reason"])

    def resolve(self, name: str, *addresses: str) -> None:
        """Gives a name these A records, in place of those that it had."""
        for path in ("clear-a", "add-a"):
            body = json.dumps({"host": name, "addresses": addresses})
            assert self._curl(f"http://{self._dns_management}/{path}", "--data", body) is not None

    def _curl(self, url: str, *options: str) -> str | None:
        argv = [*self._enter, "curl", "-sf", "--noproxy", "*", "--cacert", str(self.ca_file), *options, url]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
        return done.stdout if done.returncode == 0 else None


@contextmanager
def pebble(
    directory: Path,
    host: str = _LOOPBACK,
    netns: str = "",
    http_port: int = 80,
    lifetime_s: int = 90 * 24 * 3600,
    dns: str = "",
) -> Iterator[Pebble]:
    """Runs a CA on loopback, or on a lab's host: ``pebble(tmp_path, lab.ip("h3"), lab.netns("h3"))``. It tries
    challenges on ``http_port``, and its certificates are valid for ``lifetime_s``. It asks the server ``dns``
    in place of its own."""
    require_binary("pebble", "pebble-challtestsrv", "curl")
    server = Pebble(directory, host, netns, http_port, lifetime_s, dns)
    try:
        server.start()
        yield server
    finally:
        server.stop()

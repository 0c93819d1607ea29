"""A real DNS server for tests: Debian's BIND, as the primary of one zone. It asks no other server."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.env import require_binary, wait_until
from support.etcd_lab import free_port

ZONE = "example.org"
SECRET = "c2VjcmV0IG9mIHRoZSB0ZXN0cycgVFNJRyBrZXkgMDE="
#: As ``tsig-keygen`` writes them. The second may only read.
KEY = f'key "swarm" {{\n\talgorithm hmac-sha256;\n\tsecret "{SECRET}";\n}};\n'
READ_ONLY_KEY = KEY.replace("swarm", "reader")
#: The rules of ``update-policy`` that the manual gives.
POLICY = "grant swarm zonesub A TXT;"
#: The records that the zone begins with. They are not the swarm's.
FOREIGN = (
    "@ 3600 MX 10 mail.example.org.",
    '@ 3600 TXT "v=spf1 mx -all"',
    "mail 3600 A 203.0.113.25",
    "blog 3600 CNAME pages.example.net.",
    "_sip._tcp 3600 SRV 0 0 5060 mail.example.org.",
)


class Bind:
    """A BIND process that serves the test zone and accepts signed updates. ``server`` is its address and port."""

    def __init__(self, directory: Path, host: str, netns: str, policy: str) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._directory = directory
        self._enter = ["ip", "netns", "exec", netns] if netns else []
        self._process: subprocess.Popen[bytes] | None = None
        self.host, self.port = host, free_port("127.0.0.1")
        self.server = f"{host}:{self.port}"
        head = ("@ 3600 SOA ns admin 1 3600 600 86400 60", "@ 3600 NS ns", f"ns 3600 A {host}")
        (directory / "zone").write_text("\n".join((*head, *FOREIGN, "")))
        (directory / "key").write_text(KEY)
        (directory / "named.conf").write_text(f"""\
{KEY}{READ_ONLY_KEY}
controls {{ }};
options {{
  directory "{directory}"; pid-file none; session-keyfile none;
  listen-on port {self.port} {{ {host}; }}; listen-on-v6 {{ none; }};
  recursion no; notify no; dnssec-validation no;
}};
zone "{ZONE}" {{
  type primary; file "zone";
  allow-transfer {{ key swarm; key reader; }};
  update-policy {{ {policy} }};
}};
""")

    def start(self) -> None:
        argv = [*self._enter, "named", "-g", "-n1", "-c", str(self._directory / "named.conf")]
        with (self._directory / "named.log").open("ab") as log:
            self._process = subprocess.Popen(argv, stdout=log, stderr=log)
        wait_until(lambda: self.lookup(ZONE, "NS"), 30, "BIND answers")

    def stop(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def lookup(self, name: str, kind: str = "A") -> set[str]:
        """Returns the values with which the server answers a query for this name and record type."""
        return set(self._dig("+short", name, kind))

    def records(self) -> set[str]:
        """Returns all records of the zone except its SOA, as ``NAME TTL TYPE VALUE``."""
        lines = (line.split() for line in self._dig("-k", str(self._directory / "key"), ZONE, "AXFR"))
        return {" ".join((*each[:2], *each[3:])) for each in lines if each[3] not in ("SOA", "TSIG")}

    def update(self, *lines: str) -> None:
        """Changes the zone as somebody else would, with commands of ``nsupdate``."""
        script = "\n".join((f"server {self.host} {self.port}", f"zone {ZONE}", *lines, "send", ""))
        argv = [*self._enter, "nsupdate", "-k", str(self._directory / "key")]
        subprocess.run(argv, input=script, text=True, timeout=60, check=True)

    def _dig(self, *args: str) -> list[str]:
        argv = [*self._enter, "dig", "-r", f"@{self.host}", "-p", str(self.port), "+time=2", "+tries=1", *args]
        output = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False).stdout
        return [line for line in output.splitlines() if line and not line.startswith(";")]


@contextmanager
def bind(directory: Path, host: str = "127.0.0.1", netns: str = "", policy: str = POLICY) -> Iterator[Bind]:
    """Runs a server on loopback, or in a namespace of a lab."""
    require_binary("named", "dig", "nsupdate")
    server = Bind(directory, host, netns, policy)
    try:
        server.start()
        yield server
    finally:
        server.stop()

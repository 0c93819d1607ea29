"""A client outside the cluster: on the lab's switch, with an address that no node has."""

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

from support.engine_rules import without_final_return
from support.lab import Lab
from support.requester import SLOW_S

#: For short scripts that only need the standard library. Without site packages, Python starts in half the time.
PYTHON = (sys.executable, "-I", "-S", "-c")
# Asks one address after the other until it is stopped. Prints how often each result occurred, the
# failures as (seconds since the start, seconds it lasted, result, address), and the slow requests.
_KEEP_ASKING = """
import collections, json, select, socket, sys, time
def repeated_packets(s):
    return int.from_bytes(s.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104)[100:], sys.byteorder)
addrs, port, pause, slow_s = sys.argv[1].split(","), int(sys.argv[2]), float(sys.argv[3]), float(sys.argv[4])
counts, gaps, slow, began, number = collections.Counter(), [], [], time.monotonic(), 0
print("started", flush=True)
while not select.select([sys.stdin], [], [], pause)[0]:
    addr = addrs[number % len(addrs)]; number += 1
    at, source, parts, repeated = time.monotonic(), 0, [], 0
    try:
        # TCP repeats a lost packet after 1 s, and after 2 s more.
        with socket.create_connection((addr, port), timeout=5) as s:
            source = s.getsockname()[1]; parts.append(("connected", time.monotonic() - at))
            s.settimeout(5)
            s.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
            data = s.recv(4096); parts.append(("answer", time.monotonic() - at))
            while chunk := s.recv(4096):
                data += chunk
            repeated = repeated_packets(s)
        what = "ok" if b"It works" in data else "cut short"
    except OSError as exc:
        what = type(exc).__name__
    counts[what] += 1
    parts.append(("end", time.monotonic() - at))
    if parts[-1][1] > slow_s and repeated:
        text = ", ".join(f"{part} after {s:.3f} s" for part, s in parts)
        slow.append(f"{time.strftime('%H:%M:%S')} to {addr} from port {source}: {text}")
    if what != "ok":
        gaps.append((round(at - began, 2), round(time.monotonic() - at, 2), what, addr))
print(json.dumps({"counts": counts, "gaps": gaps, "slow": slow}), flush=True)
"""
_ASK_UDP = """
import socket, sys
for _ in range(int(sys.argv[4])):
    with socket.socket(type=socket.SOCK_DGRAM) as s:
        s.settimeout(2); s.bind(("0.0.0.0", int(sys.argv[3])))
        try:
            s.connect((sys.argv[1], int(sys.argv[2]))); s.send(b"x"); print(s.recv(200).decode())
        except OSError as exc:
            print("error", type(exc).__name__); break
"""


class Outside:
    """Runs programs in the switch's network namespace."""

    def __init__(self, lab: Lab) -> None:
        self._enter = ["nsenter", f"--net=/run/netns/{lab.netns('sw')}", "--"]
        self.addr = lab.ip("h1").rpartition(".")[0] + ".254"
        self._clients: list[RequestLoop] = []

    def run(self, *argv: str) -> str:
        """Returns a command's output; empty when it fails."""
        done = subprocess.run([*self._enter, *argv], capture_output=True, text=True, timeout=60, check=False)
        return done.stdout if done.returncode == 0 else ""

    def get(self, addr: str, port: int, path: str = "/") -> str:
        """Returns the answer to an HTTP request; empty when it fails."""
        return self.run("curl", "-s", "-m", "3", f"http://{addr}:{port}{path}")

    def get_often(self, addr: str, port: int, path: str, count: int) -> list[str]:
        """Returns the line that answers each of several requests in turn; empty for one that fails."""
        urls = [f"http://{addr}:{port}{path}"] * count
        said = subprocess.run(
            [*self._enter, "curl", "-s", "-m", "3", *urls],
            capture_output=True,
            text=True,
            timeout=180,
            check=False,
        ).stdout.splitlines()
        return said + [""] * (count - len(said))

    def ask_udp(self, addr: str, port: int, source: int = 0) -> str:
        """Returns the answer to one datagram. It begins with ``error`` when there is none."""
        return self.run(*PYTHON, _ASK_UDP, addr, str(port), str(source), "1").strip()

    def ask_udp_often(self, addr: str, port: int, count: int) -> set[str]:
        """Returns the answers to datagrams from different ports, up to the first error."""
        return set(self.run(*PYTHON, _ASK_UDP, addr, str(port), "0", str(count)).splitlines())

    def keep_asking(self, addrs: list[str], port: int, pause_s: float = 0.005) -> "RequestLoop":
        """Starts and returns a background client that sends HTTP requests to the addresses in turn, until it is
        stopped. The pauses leave the processors to the code under test.
        """
        argv = [*self._enter, *PYTHON, _KEEP_ASKING, ",".join(addrs), str(port), str(pause_s), str(SLOW_S)]
        self._clients.append(RequestLoop(argv))
        return self._clients[-1]

    def close(self) -> None:
        """Ends the clients that a failed test has left, which would disturb the next ones."""
        for client in self._clients:
            client.kill()


class RequestLoop:
    """A background process that sends HTTP requests until it is stopped.

    After ``stop``, ``counts`` has the number of each result and ``gaps`` each failure. ``slow`` describes the slow
    requests for which TCP had to retransmit a packet.
    """

    def __init__(self, argv: list[str]) -> None:
        self.counts: Counter[str] = Counter()
        self.gaps: list[tuple[float, float, str, str]] = []
        self.slow: list[str] = []
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self._process.stdout is not None
        self._process.stdout.readline()

    def stop(self) -> Counter[str]:
        """Ends the client and returns the counts."""
        out, _ = self._process.communicate("stop\n", timeout=30)
        found = json.loads(out)
        self.counts = Counter(found["counts"])
        self.gaps = [(gap[0], gap[1], gap[2], gap[3]) for gap in found["gaps"]]
        self.slow = list(found["slow"])
        return self.counts

    def kill(self) -> None:
        """Ends the client, if it still runs."""
        self._process.kill()
        self._process.wait()

    @property
    def failures(self) -> Counter[str]:
        """Returns the counts of everything but success."""
        return Counter({what: number for what, number in self.counts.items() if what != "ok"})


def traces(lab: Lab, host: str) -> dict[str, str]:
    """Returns a host's network state that published ports change, such as nftables tables, routing rules and
    devices, so that a test can check for leftovers.
    """
    netns = Path("/run/netns") / lab.netns(host)

    def inside(*argv: str) -> str:
        return subprocess.run(
            ["nsenter", f"--net={netns}", "--", *argv], capture_output=True, text=True, timeout=30, check=True
        ).stdout

    links = {link["ifname"] for link in json.loads(inside("ip", "-j", "link"))}
    return {
        # The engine's tables are left out, because they depend on what has happened since the engine's start.
        "tables": " ".join(
            sorted(line for line in inside("nft", "list", "tables").splitlines() if "pyswarm" in line)
        ),
        "rules": inside("ip", "rule"),
        "routes": inside("ip", "-4", "route", "show", "table", "all", "proto", "112"),
        "links": " ".join(sorted(name for name in links if name.startswith("psw") and name != "pswgw")),
        "engine's chain": without_final_return(inside("iptables", "-S", "DOCKER-USER")),
        "local": inside("sh", "-c", "cat /proc/sys/net/ipv4/conf/pswgw/route_localnet 2>/dev/null || echo 0"),
    }

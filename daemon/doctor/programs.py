"""Asks the host's own programs about its sockets and its firewall.

The functions that read their output are pure.
"""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator, Sequence

from pyswarm.common.system.programs import find_program
from pyswarm.daemon.doctor.facts import Firewall, Listener
from pyswarm.overlay.api import RESOLVER_ADDR
from pyswarm.overlay.linux.wireguard import kernel_has_wireguard

LIMIT_S = 10.0
_PROCESS = re.compile(r'\("([^"]*)",pid=(\d+)')
#: Each command is tried in a network namespace of its own, which is gone afterwards. A list of modules would not
#: tell as much.
_FEATURES = {
    "VXLAN and no TAP devices": ("sh", "-c", "ip link add name probe type vxlan id 1 dstport 4789 || "
                                 "ip tuntap add name probe mode tap"),
    "bridges": ("ip", "link", "add", "name", "probe", "type", "bridge"),
    "veth devices": ("ip", "link", "add", "name", "probe", "type", "veth", "peer", "name", "peer"),
    "nftables with NAT": ("nft", "add table ip t; add chain ip t c { type nat hook prerouting priority 0; }"),
    "bandwidth limits (tbf)": ("tc", "qdisc", "add", "dev", "lo", "root", "tbf", "rate", "1mbit", "burst", "10k",
                               "latency", "50ms"),
    "bandwidth limits (ifb)": ("ip", "link", "add", "name", "probe", "type", "ifb"),
}  # fmt: skip


def output_of(*argv: str) -> str:
    """Returns what a program prints; empty when it is missing or fails."""
    try:
        done = subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=LIMIT_S,
            env={**os.environ, "LC_ALL": "C"},
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout if done.returncode == 0 else ""


def missing_features() -> Iterator[str]:
    """Yields each feature that pyswarm needs and this kernel lacks."""
    for feature, argv in _FEATURES.items():
        if shutil.which(argv[0]) is None:
            continue  # a missing program is reported by itself
        tried = subprocess.run(
            ["unshare", "--net", "--", *argv], capture_output=True, stdin=subprocess.DEVNULL, check=False
        )
        if tried.returncode:
            yield feature


def wireguard() -> str:
    """Returns which WireGuard this host has: ``kernel``, ``wireguard-go``, or an empty text."""
    if kernel_has_wireguard():
        return "kernel"
    return "wireguard-go" if find_program("wireguard-go") else ""


def listeners_in(text: str) -> tuple[Listener, ...]:
    """Reads the output of ``ss -H -lntup``."""
    found = []
    for line in text.splitlines():
        fields = line.split(None, 6)
        if len(fields) < 6 or not fields[0].startswith(("tcp", "udp")):
            continue
        addr, _, port = fields[4].rpartition(":")
        if not port.isdigit():
            continue
        process = _PROCESS.search(fields[6]) if len(fields) > 6 else None
        program, pid = (process[1], int(process[2])) if process else ("", 0)
        found.append(Listener(fields[0], addr.partition("%")[0], int(port), program, pid))
    return tuple(found)


#: The destination and source of a rule for incoming packets. After a long destination there is only one space.
_UFW_ALLOW = re.compile(r"^(\S.*?) +(?:ALLOW|LIMIT)(?: IN)?  +(\S.*?) *(?:#.*)?$", re.MULTILINE)
#: Interfaces by which no other host's packets arrive.
_UFW_LOCAL = re.compile(r" on (lo$|psw|docker)")
#: Destinations that include pyswarm's resolver, and their interface.
_RESOLVER = re.escape(RESOLVER_ADDR)
_UFW_DNS = re.compile(rf"(?:Anywhere|DNS|{_RESOLVER}|(?:{_RESOLVER} )?53(?:/udp)?)(?: on (\S+))?")


def ufw_in(text: str) -> Firewall | None:
    """Reads the output of ``ufw status``. Returns None unless it is active."""
    if "Status: active" not in text:
        return None
    allowed = _UFW_ALLOW.findall(text)
    return Firewall(
        "ufw",
        lets_in=tuple(port for to, _ in allowed if not _UFW_LOCAL.search(to) for port in _ufw_ports(to)),
        dns_interfaces=tuple(
            found[1] or "+" for to, source in allowed if source == "Anywhere" and (found := _UFW_DNS.fullmatch(to))
        ),
    )


def _ufw_ports(to: str) -> Sequence[str]:
    """Reads what ufw prints for ports: ``2377:2380/tcp``, ``80,443/tcp``, ``192.0.2.1 22/tcp``, ``22/tcp on eth1``
    or ``Anywhere``."""
    words = to.replace("(v6)", "").partition(" on ")[0].split()
    if not words or not words[-1][:1].isdigit() or words[-1].count(".") == 3:
        return ("any",) if words and (words[-1] == "Anywhere" or words[-1].count(".") == 3) else ()
    numbers, slash, protocol = words[-1].partition("/")
    return [f"{part.replace(':', '-')}{slash}{protocol}" for part in numbers.split(",")]


def firewalls() -> Iterator[Firewall]:
    """Yields the active firewalls."""
    if ufw := ufw_in(output_of("ufw", "status")):
        yield ufw
    if output_of("firewall-cmd", "--state").strip() == "running":
        yield Firewall("firewalld", tuple(output_of("firewall-cmd", "--list-ports").split()))

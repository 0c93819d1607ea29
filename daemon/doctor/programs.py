"""Runs the host's programs, such as ``ip``, ``nft`` and ``firewall-cmd``, to learn about its kernel features,
sockets and firewall.
"""

import re
import shutil
from collections.abc import Iterator

from pyswarm.common.system.programs import find_program, run_blocking
from pyswarm.common.text import is_number
from pyswarm.daemon.doctor.facts import ListeningProcess
from pyswarm.overlay.linux.wireguard import kernel_has_wireguard

LIMIT_S = 10.0
_PORT_DIGITS = 5
_PROCESS = re.compile(r'\("(.*?)",pid=([0-9]{1,10})')
#: For each kernel feature, a command that fails without it. Each command runs in a temporary network namespace. A
#: list of modules would not tell as much.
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
    """Runs a program and returns its standard output. Returns an empty text if the program is missing, fails or
    times out.
    """
    try:
        return run_blocking(*argv, timeout_s=LIMIT_S, check=True).stdout
    except OSError:
        return ""


def missing_features() -> Iterator[str]:
    """Probes the kernel for the network features in ``_FEATURES``, such as bridges and veth devices, and yields
    the name of each feature whose probe fails. A feature is skipped if the program that its probe starts is not
    installed.
    """
    for feature, argv in _FEATURES.items():
        if shutil.which(argv[0]) is None:
            continue  # a missing program is reported by itself
        if not _works(argv):
            yield feature


def can_filter_bridges() -> bool:
    """Returns whether nftables supports the family ``bridge``. Returns True if ``nft`` is missing, which is
    reported separately.
    """
    chain = "add table bridge t; add chain bridge t c { type filter hook prerouting priority 0; }"
    return shutil.which("nft") is None or _works(("nft", chain))


def _works(argv: tuple[str, ...]) -> bool:
    """Returns whether a command succeeds in a temporary network namespace."""
    return not run_blocking("unshare", "--net", "--", *argv, timeout_s=None).returncode


def wireguard() -> str:
    """Returns which WireGuard this host has: ``kernel``, ``wireguard-go``, or an empty text."""
    if kernel_has_wireguard():
        return "kernel"
    return "wireguard-go" if find_program("wireguard-go") else ""


def listeners_in(text: str) -> tuple[ListeningProcess, ...]:
    """Parses the output of ``ss -H -lntup``, and returns the listening sockets with their processes."""
    found = []
    for line in text.split("\n"):
        fields = line.split(None, 6)
        if len(fields) < 6 or not fields[0].startswith(("tcp", "udp")):
            continue
        addr, _, port = fields[4].rpartition(":")
        if not is_number(port) or len(port) > _PORT_DIGITS:
            continue
        process = _PROCESS.search(fields[6]) if len(fields) > 6 else None
        program, pid = (process[1], int(process[2])) if process else ("", 0)
        found.append(ListeningProcess(fields[0], addr.partition("%")[0], int(port), program, pid))
    return tuple(found)


def firewalld_ports() -> tuple[str, ...] | None:
    """Returns the ports that firewalld lists as open in its default zone, or None if firewalld does not run. Ports
    that are opened through firewalld's services or rich rules are not included.
    """
    if output_of("firewall-cmd", "--state").strip() != "running":
        return None
    return tuple(output_of("firewall-cmd", "--list-ports").split())

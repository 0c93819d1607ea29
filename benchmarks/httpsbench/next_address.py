"""Measures how long clients take to try a name's next address when the first one is silent."""

import subprocess
import time
from ipaddress import IPv4Address

from netbench.report import Comparison
from storebench.figures import log
from support.env import require_binary

from httpsbench.rig import BODY, TIMEOUT_S, Rig

NAME = "two.test"
#: A MAC address that nothing on the switch has. With a neighbour entry for it the client gets no error, as with a
#: dead host behind a router.
_NO_MAC = "02:00:00:00:00:01"
#: Makes ``$0`` the hosts file of the command that follows.
_WITH_HOSTS = ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"')
#: Counts the packets to the first address, from 0.
_COUNTER = (
    "add table ip first; flush table ip first; add chain ip first out {{ type filter hook output priority 0; }}; "
    "add rule ip first out ip daddr {addr} counter"
)


def bench_next_address(rig: Rig) -> list[Comparison]:
    """Measures how long curl and Chromium take to get a page: from a name with one address, and from a name whose
    first address is silent.
    """
    require_binary("chromium")
    rig.create_nginx("two", f"--domain={NAME}")
    rig.wait_served(NAME, rig.swarm_ca, "h1")
    # The resolver puts the address first that is most like the client's own.
    silent, alive = str(IPv4Address(rig.outside.addr) - 1), rig.lab.ip("h1")
    device = _on_switch(rig, "ip", "-o", "route", "get", silent).split()[2]
    _on_switch(rig, "ip", "neighbour", "replace", silent, "lladdr", _NO_MAC, "dev", device)
    clients = {
        "curl": ("curl", "-sf", "--noproxy", "*", "--cacert", str(rig.swarm_ca)),
        "Chromium": (
            *("chromium", "--headless", "--no-sandbox", "--no-proxy-server", "--ignore-certificate-errors"),
            # Its own resolver reads only a name's first line in the hosts file.
            *("--disable-features=AsyncDns", f"--user-data-dir={rig.directory / 'chromium'}", "--dump-dom"),
        ),
    }
    comparisons = []
    for client, argv in clients.items():
        samples = {
            case: [_page_s(rig, addrs, argv) for _ in range(rig.repeat)]
            for case, addrs in {"first address answers": [alive], "it is silent": [silent, alive]}.items()
        }
        comparisons.append(Comparison(f"{client}, from its start to the page", "s", samples))
    return comparisons


def _page_s(rig: Rig, addrs: list[str], argv: tuple[str, ...]) -> float:
    hosts = rig.write("hosts", "".join(f"{addr} {NAME}\n" for addr in addrs))
    _on_switch(rig, "nft", _COUNTER.format(addr=addrs[0]))
    began_s = time.monotonic()
    page = _on_switch(rig, *_WITH_HOSTS, str(hosts), *argv, f"https://{NAME}/")
    took_s = time.monotonic() - began_s
    assert "packets 0 " not in _on_switch(rig, "nft", "list table ip first"), f"{argv[0]} has not tried {addrs[0]}"
    assert BODY in page, f"{argv[0]} has not got the page: {page[:300]}"
    log(f"{argv[0]} with {', '.join(addrs)}: {took_s:.1f} s")
    return took_s


def _on_switch(rig: Rig, *argv: str) -> str:
    enter = ("nsenter", f"--net=/run/netns/{rig.lab.netns('sw')}", "--")
    return subprocess.run([*enter, *argv], capture_output=True, text=True, timeout=TIMEOUT_S, check=True).stdout

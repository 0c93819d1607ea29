"""A plain wireguard-go tunnel between two hosts of a lab: the baseline for encrypted networks."""

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from support.env import wait_until
from support.lab import Lab

_PORT = 51820
#: From the range for benchmarks (RFC 2544).
_ADDRS = ("198.18.0.1", "198.18.0.2")


@contextmanager
def wireguard_go(lab: Lab, client: str, server: str) -> Iterator[str]:
    """Connects two hosts by a wireguard-go tunnel during the block, and yields the server's address in the
    tunnel.
    """
    hosts = (client, server)
    # All hosts share the directory of wireguard-go's sockets, which are named after the devices.
    devices = [f"wg{lab.prefix}{host}" for host in hosts]
    with ExitStack() as stack:
        key_file = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "key"
        keys = []
        for host, device in zip(hosts, devices, strict=True):
            process = stack.enter_context(lab.popen(host, "wireguard-go", "-f", device))
            stack.callback(process.terminate)
            wait_until(Path(f"/run/wireguard/{device}.sock").exists, 10, "wireguard-go listens")
            key_file.write_text(lab.sh(host, "wg", "genkey").stdout)
            lab.sh(host, "wg", "set", device, "listen-port", str(_PORT), "private-key", str(key_file))
            keys.append(lab.sh(host, "wg", "show", device, "public-key").stdout.strip())
        for own, other in ((0, 1), (1, 0)):
            host, device = hosts[own], devices[own]
            peer = ("peer", keys[other], "endpoint", f"{lab.ip(hosts[other])}:{_PORT}")
            lab.sh(host, "wg", "set", device, *peer, "allowed-ips", _ADDRS[other])
            lab.sh(host, "ip", "addr", "add", f"{_ADDRS[own]}/30", "dev", device)
            lab.sh(host, "ip", "link", "set", device, "up")
        yield _ADDRS[1]

"""Servers as a provider delivers them.

    laptop 198.51.100.2 --- gateway --- 10.0.0.0/24, MTU 1450: the servers
                               |
                           10.0.1.5, 10.0.2.5: servers in other subnets of the private 10.0.0.0/16

The gateway translates each server's address to a public one, which is on none of its interfaces (1:1 NAT). The
laptop has a route to those alone. The servers reach the rest of the private network by their default route.
Nothing leads out of these namespaces.
"""

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread

from systemd.hosts import SWITCH, Container, System, netns_of, run, switch

#: The network namespace of the servers' customer.
INTERNET = f"{SWITCH}-internet"
PRIVATE_NETWORK = "10.0.0"
PUBLIC_NETWORK = "203.0.113"
MTU = 1450
#: In the subnets that Docker gives to the ingress network and to the first of the user's.
NEIGHBOURS = ("10.0.1.5", "10.0.2.5")
#: The size of a neighbour's response to any GET.
NEIGHBOUR_BYTES = 1_000_000
INTERNET_GATEWAY = "198.51.100.1"
SUDO_USER = "admin"
_GATEWAY = f"{PRIVATE_NETWORK}.1"
_NAT = """
table ip provider {
    chain inbound {
        type nat hook prerouting priority dstnat
        dnat to ip daddr map { %(inbound)s }
    }
    chain outbound {
        type nat hook postrouting priority srcnat
        oifname internet snat to ip saddr map { %(outbound)s }
        ct status dnat snat to ip saddr map { %(outbound)s }
    }
    # Packets to a server that is off vanish without an error.
    chain silent {
        type filter hook output priority filter
        icmp type destination-unreachable icmp code host-unreachable drop
    }
}
"""
_SERVER_NUMBERS = range(11, 20)
#: What cloud-init puts before root's keys.
_DISABLE_ROOT = (
    'no-port-forwarding,no-agent-forwarding,no-X11-forwarding,command="echo '
    f"""'Please login as the user \\"{SUDO_USER}\\" rather than the user \\"root\\".'"""
    ';echo;sleep 10;exit 142"'
)


class Server(Container):
    """A rented host, with an SSH server and sudo. The first is called h1."""

    def __init__(self, position: int, system: System) -> None:
        number = _SERVER_NUMBERS[position]
        self.public_address = f"{PUBLIC_NETWORK}.{number}"
        super().__init__(f"h{position + 1}", f"{PRIVATE_NETWORK}.{number}", system)

    def _plug_in(self) -> None:
        super()._plug_in()
        run("ip", "-n", SWITCH, "link", "set", self.name, "mtu", str(MTU))
        run("ip", "-n", self._netns, "link", "set", "eth0", "mtu", str(MTU))
        run("ip", "-n", self._netns, "route", "add", "default", "via", _GATEWAY)

    def initialize(self, key: str) -> str:
        """Does what cloud-init does at the first boot, for the owner of a public key. Returns the host's key."""
        return self.sh(f"""set -e
            echo 127.0.1.1 {self.name} >>/etc/hosts
            printf '[install]\\ncompile = no\\n' >>/etc/pip.conf  # most of an installation's time
            rm /etc/ssh/ssh_host_*
            ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
            useradd --create-home --password '*' {SUDO_USER}
            echo '{SUDO_USER} ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/{SUDO_USER}
            mkdir -p /root/.ssh /home/{SUDO_USER}/.ssh
            printf %s {shlex.quote(key)} >/home/{SUDO_USER}/.ssh/authorized_keys
            printf %s {shlex.quote(f"{_DISABLE_ROOT} {key}")} >/root/.ssh/authorized_keys
            systemctl restart ssh
            cat /etc/ssh/ssh_host_ed25519_key.pub
        """)

    def allow_root(self) -> None:
        """Lets root log in, as other providers do."""
        self.sh(f"cp /home/{SUDO_USER}/.ssh/authorized_keys /root/.ssh/")

    def switch_off(self) -> None:
        """Cuts the power, so that no connection is closed. ``start`` switches it on again."""
        run("ip", "-n", SWITCH, "link", "del", self.name)
        self._kill()
        self._remove_cgroup()
        run("ip", "netns", "del", self._netns)

    def start(self) -> None:
        self._plug_in()
        super().start()


@contextmanager
def booting_again(servers: Sequence[Server]) -> Iterator[list[str]]:
    """Does what firmware does after a reboot, with new network devices. Yields the names of those booted."""
    booted: list[str] = []
    done = Event()

    def watch() -> None:
        while not done.wait(0.5):
            for server in (each for each in servers if each.has_shut_down):
                booted.append(server.name)
                server.switch_off()
                server.start()

    watcher = Thread(target=watch)
    watcher.start()
    try:
        yield booted
    finally:
        done.set()
        watcher.join()


class _Neighbour(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(bytes(NEIGHBOUR_BYTES))

    def log_message(self, *_args: object) -> None:
        pass


@contextmanager
def provider() -> Iterator[None]:
    """The gateway, the neighbours behind it, and the internet."""
    with switch(_GATEWAY):
        run("ip", "netns", "add", INTERNET)
        try:
            _connect_gateway()
            with netns_of(SWITCH):
                neighbour = ThreadingHTTPServer(("0.0.0.0", 80), _Neighbour)
            with neighbour:
                Thread(target=neighbour.serve_forever, daemon=True).start()
                try:
                    yield
                finally:
                    neighbour.shutdown()
        finally:
            run("ip", "netns", "del", INTERNET)


def _connect_gateway() -> None:
    for netns, command in (
        (SWITCH, f"link add internet type veth peer eth0 netns {INTERNET}"),
        (SWITCH, f"addr add {INTERNET_GATEWAY}/24 dev internet"),
        (SWITCH, "link set internet up"),
        (SWITCH, "link set lo up"),
        *((SWITCH, f"addr add {address}/32 dev lo") for address in NEIGHBOURS),
        (INTERNET, "addr add 198.51.100.2/24 dev eth0"),
        (INTERNET, "link set eth0 up"),
        (INTERNET, "link set lo up"),
        (INTERNET, f"route add {PUBLIC_NETWORK}.0/24 via {INTERNET_GATEWAY}"),
    ):
        run("ip", "-n", netns, *command.split())
    pairs = [(f"{PUBLIC_NETWORK}.{number}", f"{PRIVATE_NETWORK}.{number}") for number in _SERVER_NUMBERS]
    inbound = ", ".join(f"{public} : {private}" for public, private in pairs)
    outbound = ", ".join(f"{private} : {public}" for public, private in pairs)
    with netns_of(SWITCH):
        # With br_netfilter, the gateway's rules would also see what the servers send each other.
        run("sysctl", "-q", "--ignore", "net.ipv4.ip_forward=1", "net.bridge.bridge-nf-call-iptables=0")
        run("nft", _NAT % {"inbound": inbound, "outbound": outbound})

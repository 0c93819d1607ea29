"""The swarm beside other name servers: those that tasks ask, and a host's own stub resolver, as Ubuntu has."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
from dnslib import RCODE, DNSError, DNSRecord
from dnslib.server import DNSLogger, DNSServer
from dnslib.zoneresolver import ZoneResolver
from lab import programs
from support.cluster import Cluster
from support.env import require_binary, wait_until

from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.receive_buffers import enlarge_receive_buffer

pytestmark = pytest.mark.e2e

HOST = "h4"
RESOLVED = programs.Program("resolved", "systemd-resolved", ("systemd-resolved", "libsystemd-shared"), {})
#: Runs systemd-resolved with a /run of its own, so that it meets neither the machine's bus nor its files.
_START_RESOLVED = """
exec 3<"$1"; mount -t tmpfs tmpfs /run; mkdir -p /run/root /run/systemd/resolve /run/systemd/resolved.conf.d
mount --no-canonicalize --bind /proc/self/fd/3 /run/root; chown nobody /run/systemd/resolve
printf '[Resolve]\\nLLMNR=no\\nMulticastDNS=no\\nDNS=127.0.0.99\\n' >/run/systemd/resolved.conf.d/lab.conf
export LD_LIBRARY_PATH=$(echo /run/root/usr/lib/*/systemd); caps=+net_bind_service,+net_raw,+setpcap
exec setpriv --reuid=nobody --clear-groups --inh-caps=$caps --ambient-caps=$caps \\
    "$(find /run/root -type f -name systemd-resolved -path '*/systemd/*')"
"""
_SERVER = ("busybox:latest", "sh", "-c", "echo $0 >/index.html; exec httpd -f -p 53")


def answers(cluster: Cluster, addr: str) -> bool:
    """Whether a name server at this address of the host resolves a name, over UDP and TCP."""
    question = DNSRecord.question("localhost")
    with entered(f"/run/netns/{cluster.lab.netns(HOST)}"):
        try:
            return all(DNSRecord.parse(question.send(addr, tcp=tcp, timeout=2)).rr for tcp in (False, True))
        except (OSError, DNSError):
            return False


@pytest.fixture
def resolved(cluster: Cluster) -> Iterator[None]:
    enter = ("nsenter", f"--net=/run/netns/{cluster.lab.netns(HOST)}", "unshare", "--mount")
    with subprocess.Popen([*enter, "sh", "-ec", _START_RESOLVED, "sh", programs.native(RESOLVED)]) as server:
        try:
            wait_until(lambda: answers(cluster, "127.0.0.53"), 20, "systemd-resolved answers")
            yield
        finally:
            server.kill()


@contextmanager
def other_stub_resolver(cluster: Cluster, addr: str) -> Iterator[None]:
    zone, silent = ZoneResolver("localhost. 0 A 127.0.0.1"), DNSLogger(logf=lambda _line: None)
    with entered(f"/run/netns/{cluster.lab.netns(HOST)}"):
        servers = [DNSServer(zone, addr, tcp=tcp, logger=silent) for tcp in (False, True)]
    with ExitStack() as stack:
        for server in servers:
            server.start_thread()
            stack.callback(server.server.server_close)
            stack.callback(server.stop)
        yield


def create(cluster: Cluster, name: str, place: str, replicas: int = 1) -> None:
    ports = [f"-p{place},published=53,target=53,protocol={protocol}" for protocol in ("tcp", "udp")]
    options = (f"--name={name}", f"--replicas={replicas}", "--init", f"--constraint=node.hostname=={HOST}")
    cluster.lab.sh(cluster.ask, "pyswarm", "service", "create", "-d", *options, *ports, *_SERVER, name)


def page(cluster: Cluster, addr: str) -> str:
    return cluster.lab.sh(HOST, "curl", "-sm2", f"http://{addr}:53/", check=False).stdout.strip()


def remove(cluster: Cluster, *names: str) -> None:
    cluster.lab.sh(cluster.ask, "pyswarm", "service", "rm", *names)
    wait_until(lambda: not cluster.started_at(HOST), 60, "the tasks are gone")


@pytest.mark.usefixtures("resolved")
def test_port_53_is_published_beside_the_hosts_stub_resolvers(cluster: Cluster) -> None:
    require_binary("curl")
    addr = cluster.lab.ip(HOST)

    def why() -> str:
        return cluster.lab.sh(cluster.ask, "pyswarm", "service", "why", "all", check=False).stdout

    create(cluster, "all", "mode=host")
    wait_until(lambda: "DNSStubListener=no" in why(), 60, "the stub resolver is named as the obstacle", 1)
    for name, host_ip in (("lan", addr), ("local", "127.0.0.1")):
        create(cluster, name, f"mode=host,host_ip={host_ip}")
    wait_until(lambda: (page(cluster, addr), page(cluster, "127.0.0.1")) == ("lan", "local"), 60, "both answer")
    assert answers(cluster, "127.0.0.53")
    remove(cluster, "all", "lan", "local")

    with other_stub_resolver(cluster, "127.0.1.1"):
        create(cluster, "mesh", "mode=ingress", replicas=0)
        wait_until(lambda: "udp . 53" in cluster.lab.sh(HOST, "nft", "list", "ruleset").stdout, 30, "published")
        assert answers(cluster, "127.0.0.53")
        assert answers(cluster, "127.0.1.1")
        cluster.lab.sh(cluster.ask, "pyswarm", "service", "scale", "-d", "mesh=1")
        wait_until(lambda: page(cluster, addr) == page(cluster, "127.0.0.1") == "mesh", 60, "the service answers")
        assert answers(cluster, "127.0.0.53")
        assert answers(cluster, "127.0.1.1")
    remove(cluster, "mesh")


def test_a_burst_of_outside_lookups_is_forwarded_at_once_and_answered(cluster: Cluster) -> None:
    def udp_socket(netns: str) -> socket.socket:
        with entered(netns):
            made = socket.socket(type=socket.SOCK_DGRAM)
        enlarge_receive_buffer(made, 2**22)
        made.settimeout(30)
        return made

    count, server_addr = 400, cluster.lab.ip("h1")
    options = ("--name=burst", "--init", "-p80", f"--dns={server_addr}", f"--constraint=node.hostname=={HOST}")
    cluster.lab.sh(cluster.ask, "pyswarm", "service", "create", "-d", *options, "busybox:latest", "sleep", "999")
    (task,) = cluster.wait_running("burst", 1)
    pid = cluster.lab.docker(HOST, "inspect", "-f", "{{.State.Pid}}", task.container).stdout.strip()
    with (
        udp_socket(f"/run/netns/{cluster.lab.netns('h1')}") as server,
        udp_socket(f"/proc/{pid}/ns/net") as client,
    ):
        server.bind((server_addr, 53))
        for number in range(count):
            client.sendto(DNSRecord.question(f"n{number}.example.test").pack(), ("127.0.0.11", 53))
        # The server answers only once all queries are open. A query that is sent again replaces the earlier copy.
        queries = {}
        while len(queries) < count:
            packet, peer = server.recvfrom(512)
            query = DNSRecord.parse(packet)
            queries[str(query.q.qname)] = query, peer
        for query, peer in queries.values():
            server.sendto(query.reply().pack(), peer)
        assert {DNSRecord.parse(client.recv(512)).header.rcode for _ in range(count)} == {RCODE.NOERROR}
    remove(cluster, "burst")

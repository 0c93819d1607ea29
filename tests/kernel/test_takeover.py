"""A Docker Swarm with its default settings moves in, goes back and moves in again, and its clients notice nothing
but the pauses.
"""

import re
import socket
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress

import pytest
from kernel.nfs import NfsExport
from support import takeover_lab
from support.env import wait_until
from support.lab import Lab
from support.program_image import build_program_image
from support.wire import socket_in

from pyswarm.cli.provision.takeover import taking_over
from pyswarm.overlay.types.names import EGRESS_BRIDGES

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

HOSTS = ("h1", "h2")
CLOSED = "closed"
IPV6_PREFIX = "fd00:5::"
#: The ports of web, api, db, files, the service in mode ``host``, nginx, and the UDP service.
PORTS = ("8080/tcp", "80/tcp", "15432/tcp", "8082/tcp", "8083/tcp", "9090/tcp", "5514/udp")
#: It resolves the name only once, at its start, and exits if that fails.
NGINX = "user root; events {} http { access_log off; server { listen 80; location / { proxy_pass http://web; } } }"


def engine(lab: Lab, host: str, *argv: str, check: bool = True) -> str:
    """Runs the stock client against a host's engine, and returns its output."""
    return lab.sh(host, "docker", f"--host=unix://{lab.engine(host)}", *argv, check=check).stdout.strip()


def deploy(lab: Lab, export: NfsExport) -> None:
    """Forms a Docker Swarm with the stock client, and starts services that answer with their names."""
    on_switch = ("ip", "-netns", lab.netns("sw"))
    subprocess.run(
        [*on_switch, "addr", "add", f"{IPV6_PREFIX}254/64", "dev", f"{lab.prefix}-br", "nodad"], check=True
    )
    for host in HOSTS:
        lab.sh(host, "ip", "addr", "add", f"{IPV6_PREFIX}{host[1:]}/64", "dev", "eth0", "nodad")
        lab.sh(host, "iptables", "-P", "FORWARD", "DROP")  # as an engine does that finds forwarding off
        lab.sh(host, "iptables", "-I", "DOCKER-USER", "-i", "eth0", "-p", "tcp", "--dport", "15432", "-j", "DROP")
    # An admin does so to choose the subnet. The bridge then has a name that the guards do not know.
    engine(lab, "h2", "network", "create", "--subnet", "172.30.0.0/24", "docker_gwbridge")
    engine(lab, "h1", "swarm", "init", "--advertise-addr", lab.ip("h1"))
    token = engine(lab, "h1", "swarm", "join-token", "-q", "worker")
    engine(lab, "h2", "swarm", "join", "--token", token, f"{lab.ip('h1')}:2377")
    build_program_image(lab, "h2", "tools", "nginx", "socat")
    engine(lab, "h1", "network", "create", "-d", "overlay", "--attachable", "front")
    engine(lab, "h1", "network", "create", "-d", "overlay", "--opt", "encrypted", "back")

    def create(name: str, options: str, *command: str) -> None:
        server = ("busybox", "sh", "-c", f"echo {name} >/www/index.html; exec httpd -f -h /www")
        common = ("service", "create", "-d", "--init", "--no-resolve-image", "--name", name)
        engine(lab, "h1", *common, *options.split(), *(command or server))

    on_h1, on_h2 = (f"--constraint node.hostname=={host}" for host in HOSTS)
    create("former", "--network front")  # leaves a gap in the addresses
    create("web", "--network front --replicas 2 --limit-memory 64M -p 8080:80")
    create("api", f"--network front --network back {on_h1} -p 80:80")
    create("db", f"--network back {on_h2} -p 15432:80")
    create("direct", f"{on_h1} -p mode=host,published=8083,target=80")
    (export.directory / "index.html").write_text("files\n")
    create("files", f"{on_h2} -p 8082:80 --mount {export.mount('/www')}", "busybox", "httpd", "-f", "-h", "/www")
    create(
        "echo",
        f"{on_h2} -p 5514:5000/udp",
        "tools",
        "socat",
        "-t5",  # the seconds for which it waits for the answer
        "UDP-RECVFROM:5000,fork",
        "SYSTEM:read line; echo echo",
    )
    engine(lab, "h1", "service", "rm", "former")
    wait_until(lambda: ask(lab, "sw", lab.ip("h2"), "8080/tcp") == "web", 120, "web answers")
    script = f"mkdir -p /var/lib/nginx /run; echo '{NGINX}' >/n.conf; exec nginx -c /n.conf -g 'daemon off;'"
    options = "run -d --init --name nginx --network front -p 9090:80 tools sh -c"
    engine(lab, "h2", *options.split(), script)


def ask(lab: Lab, client: str, addr: str, port: str) -> str:
    """Returns the name with which a port answers a client in a namespace of the lab, or ``CLOSED``."""
    # The UDP server loses datagrams that arrive while it starts a process for another.
    attempts = (ask_once(lab, client, addr, port) for _ in range(3 if port.endswith("/udp") else 1))
    return next((answer for answer in attempts if answer != CLOSED), CLOSED)


def ask_once(lab: Lab, client: str, addr: str, port: str) -> str:
    number, protocol = port.split("/")
    kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
    with socket_in(lab.netns(client), kind, socket.AF_INET6 if ":" in addr else socket.AF_INET) as sock:
        sock.settimeout(2)
        try:
            sock.connect((addr, int(number)))
            sock.send(b"GET / HTTP/1.0\r\n\r\n")
            answer = sock.makefile("rb").read() if protocol == "tcp" else sock.recv(100)
        except OSError:
            return CLOSED
    return answer.decode().rpartition("\r\n\r\n")[2].strip() or CLOSED


def paths(lab: Lab) -> dict[str, str]:
    """Returns who answers on each published port over IPv4 and IPv6, and on each path between containers."""
    addrs = {host: lab.ip(host) for host in HOSTS} | {
        f"{host} over IPv6": IPV6_PREFIX + host[1:] for host in HOSTS
    }
    asked = [(name, port) for name in addrs for port in PORTS]
    with ThreadPoolExecutor(len(asked)) as pool:
        answers = pool.map(lambda pair: ask(lab, "sw", addrs[pair[0]], pair[1]), asked)
        found = {f"{name} {port}": answer for (name, port), answer in zip(asked, answers, strict=True)}
    found["h1 to itself"] = ask(lab, "h1", "127.0.0.1", "8080/tcp")
    api = engine(lab, "h1", "ps", "-qf", "name=api.1")
    for client, host, container in (("api", "h1", api), ("nginx", "h2", "nginx")):
        for target in ("web", "tasks.web", "db", "nginx", f"{lab.ip('h1')}:8080", f"{lab.ip('h2')}:80"):
            wget = ("timeout", "5", "wget", "-qO-", f"http://{target}/")
            found[f"{client} to {target}"] = engine(lab, host, "exec", container, *wget, check=False) or CLOSED
    return found


def wait_for_paths(lab: Lab, expected: dict[str, str], timeout_s: float = 30) -> dict[str, str]:
    """Waits until the ``expected`` paths answer so, and returns all paths. A host may need some seconds to learn
    of another host's containers.
    """
    found: dict[str, str] = {}

    def differences() -> list[str]:
        return [
            f"{path}: {found[path]} instead of {name}" for path, name in expected.items() if found[path] != name
        ]

    def are_as_expected() -> bool:
        found.update(paths(lab))
        print(*differences(), sep="\n")
        return not differences()

    with suppress(pytest.fail.Exception):
        wait_until(are_as_expected, timeout_s, "the paths are as expected")
    assert not differences(), "\n".join([*differences(), *(engine(lab, host, "ps", "--all") for host in HOSTS)])
    return found


@contextmanager
def steady_sender(lab: Lab) -> Iterator[threading.Event]:
    """Sends datagrams from one socket five times a second, and sets the event at each answer."""
    is_answered, is_done = threading.Event(), threading.Event()

    def send(sock: socket.socket) -> None:
        while not is_done.wait(0.2):
            with suppress(OSError):
                sock.sendto(b"hello\n", (lab.ip("h1"), 5514))
                sock.recv(100)
                is_answered.set()

    with socket_in(lab.netns("sw")) as sock:
        sock.settimeout(0.5)
        thread = threading.Thread(target=send, args=(sock,))
        thread.start()
        try:
            yield is_answered
        finally:
            is_done.set()
            thread.join()


def test_all_ports_and_paths_are_the_same_at_each_stage(lab: Lab, export: NfsExport) -> None:
    deploy(lab, export)
    answers = dict(zip(PORTS, ("web", "api", CLOSED, "files", CLOSED, "web", "echo"), strict=True))
    wanted = {f"h2 {port}": name for port, name in answers.items()}
    wanted |= {f"h1 {port}": name for port, name in answers.items() if port != "9090/tcp"}
    for client in ("api", "nginx"):
        wanted |= {f"{client} to {target}": "web" for target in ("web", "tasks.web", "nginx")}
    wanted |= {"h1 8083/tcp": "direct", "api to db": "db", "nginx to db": CLOSED, "h1 over IPv6 8080/tcp": CLOSED}
    before = wait_for_paths(lab, wanted, 120)
    print(*(f"{path}: {name}" for path, name in before.items()), sep="\n")

    machines = [takeover_lab.LabMachine(lab, host) for host in HOSTS]
    obstacles = taking_over.check(machines, None, encrypted=True).obstacles
    assert len(obstacles) == len(HOSTS), obstacles
    for host, obstacle in zip(HOSTS, obstacles, strict=True):
        remedy = re.fullmatch(rf"host {host}: the rule .* for 15432/tcp, .*: run '(.*)', which suits .*", obstacle)
        assert remedy, obstacle
        lab.sh(host, "sh", "-ec", remedy[1])
    wait_for_paths(lab, before)

    with steady_sender(lab) as is_answered:
        for switch in (takeover_lab.take_over, takeover_lab.undo, takeover_lab.take_over):
            switch(machines)
            wait_for_paths(lab, before)
            is_answered.clear()
            assert is_answered.wait(15), f"the steady sender is cut off after {switch.__name__}"

    bridge = '{{index .Options "com.docker.network.bridge.name"}}'
    assert engine(lab, "h2", "network", "inspect", "--format", bridge, "docker_gwbridge") in EGRESS_BRIDGES
    notice = "The memory limit of web is not in force on h1, h2"
    assert notice in " ".join(lab.sh("h1", "pyswarm", "status", check=False).stdout.split())

"""A service's virtual IP: TCP, UDP and ping from any container of its networks to any of its tasks."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import pytest
from support.cluster import Cluster, RunningTask
from support.deadline import Deadline, crowd
from support.env import wait_until
from support.requester import Requester

pytestmark = pytest.mark.e2e

#: A server that ends at once on SIGTERM, so that no test has to wait for its container.
SLEEPER = ("sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")
#: It listens first, as a task without health check is ready as soon as it runs.
SERVER = (
    *("sh", "-c"),
    "httpd -f -p 80 -h /www & trap 'kill %1; exit 0' TERM; hostname > /page; mv /page /www/index.html; wait",
)
#: Containers whose first instruction is tested; with more of them this measures a figure for the documents.
EAGER = int(os.environ.get("EAGER", "8"))
_UDP_SERVER = """
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.bind((sys.argv[1], 5300)); print("ready", flush=True)
while True:
    _, peer = s.recvfrom(100); s.sendto(sys.argv[1].encode(), peer)
"""
_UDP_CLIENT = """
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.settimeout(3); s.sendto(b"?", (sys.argv[1], 5300))
print(s.recv(100).decode())
"""


@pytest.fixture(scope="module")
def network(formed: Cluster) -> str:
    formed.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "vipnet")
    return "vipnet"


def create(
    cluster: Cluster, name: str, network: str, replicas: int, *argv: str, option: str = ""
) -> list[RunningTask]:
    options = [option] if option else []
    cluster.lab.sh(
        cluster.ask,
        *("pyswarm", "service", "create", "-d", "--name", name, "--replicas", str(replicas), "--network", network),
        *options,
        *("busybox:latest", *argv),
    )
    return cluster.wait_running(name, replicas)


@contextmanager
def busy() -> Iterator[None]:
    """Has two processes compete for each of this machine's cores, unless other tests do that already."""
    processes = 2 * (os.cpu_count() or 1) if crowd() < 2 else 0
    workers = [subprocess.Popen([sys.executable, "-c", "while True: pass"]) for _ in range(processes)]
    try:
        yield
    finally:
        for worker in workers:
            worker.kill()
            worker.wait()


def run(cluster: Cluster, task: RunningTask, *argv: str, check: bool = True) -> str:
    """Returns the output of a command inside a task's container."""
    return cluster.lab.docker(task.node, "exec", task.container, *argv, check=check).stdout


def netns(cluster: Cluster, task: RunningTask) -> str:
    return f"/proc/{cluster.containers(task.node)[task.container]['State']['Pid']}/ns/net"


def virtual_ip(cluster: Cluster, service: str) -> str:
    return str(cluster.get(f"/services/{service}")["Endpoint"]["VirtualIPs"][0]["Addr"].partition("/")[0])


def answers(cluster: Cluster, task: RunningTask, name: str, count: int = 30) -> set[str]:
    """Returns who answers HTTP requests to a name."""
    script = f"for i in $(seq {count}); do timeout 3 wget -q -O- http://{name}/ || echo failed; done"
    return set(run(cluster, task, "sh", "-c", script).split())


def test_a_name_reaches_every_task_by_tcp_udp_and_ping(cluster: Cluster, network: str) -> None:
    count = len(cluster.hosts)
    web = create(cluster, "web", f"name={network},alias=www", count, *SERVER)
    client = create(cluster, "client", network, 1, *SLEEPER)[0]
    hosts = {t.container[:12] for t in web}
    assert len({t.node for t in web}) > 1
    vip = virtual_ip(cluster, "web")
    for name in ("web", "www", vip):
        wait_until(lambda name=name: answers(cluster, client, name) == hosts, 20, f"{name} reaches every task")  # type: ignore[misc]
    # Tasks are chosen at random, so 30 requests may miss one.
    wait_until(lambda: answers(cluster, web[0], "web") == hosts, 20, "a task reaches all, itself among them")
    assert "2 packets received" in run(cluster, client, "ping", "-c", "2", "-W", "3", "web")

    nsenter = ("nsenter", f"--net={netns(cluster, client)}", sys.executable, "-c")
    servers = [
        cluster.lab.popen(
            web[i].node,
            "nsenter",
            f"--net={netns(cluster, web[i])}",
            sys.executable,
            "-c",
            _UDP_SERVER,
            web[i].addr,
        )
        for i in range(count)
    ]
    try:
        for server in servers:
            assert server.stdout is not None
            assert server.stdout.readline() == "ready\n"
        heard = {cluster.lab.sh("h1", *nsenter, _UDP_CLIENT, vip).stdout.strip() for _ in range(20)}
    finally:
        for server in servers:
            server.kill()
            server.wait()
    assert heard <= {t.addr for t in web}
    assert len(heard) > 1


@pytest.mark.long
def test_a_service_without_tasks_refuses_at_once_and_accepts_again_with_a_new_task(
    cluster: Cluster, network: str
) -> None:
    create(cluster, "web", network, 1, *SERVER)
    client = create(cluster, "client", network, 1, *SLEEPER)[0]
    wait_until(lambda: "failed" not in answers(cluster, client, "web", 1), 10, "web answers")
    cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "web=0")
    cluster.wait_running("web", 0)
    wait_until(lambda: answers(cluster, client, "web", 1) == {"failed"}, 10, "nobody answers")
    deadline = Deadline(5)
    assert answers(cluster, client, "web", 5) == {"failed"}
    assert not deadline.is_over, "five refusals take no longer than one time-out of two"
    cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "web=2")
    tasks = cluster.wait_running("web", 2)
    wait_until(
        lambda: answers(cluster, client, "web") == {t.container[:12] for t in tasks}, 10, "the new ones answer"
    )


def create_known_everywhere(cluster: Cluster, network: str) -> None:
    """Creates ``web`` with a task on each host, and waits until each host leads its name to a task."""
    for task in create(cluster, "web", network, len(cluster.hosts), *SERVER, option="--replicas-max-per-node=1"):
        for addr in (task.addr, "web"):
            wait_until(partial(cluster.fetch, task.node, task.container, addr), 20, f"{task.node} reaches {addr}")


def test_a_containers_first_request_by_name_succeeds(cluster: Cluster, network: str) -> None:
    create_known_everywhere(cluster, network)
    once = ("sh", "-c", f"timeout 5 wget -q -O- http://web/; echo exit code $?; {SLEEPER[2]}")
    assert exit_codes(cluster, create(cluster, "eager", network, 4, *once)) == [0] * 4


def exit_codes(cluster: Cluster, tasks: list[RunningTask]) -> list[int]:
    """Waits until every task has printed its ``exit code``, and returns these."""

    def printed() -> list[int]:
        logs = (cluster.lab.docker(task.node, "logs", task.container).stdout for task in tasks)
        return [int(code) for _, found, code in (text.rpartition("exit code ") for text in logs) if found]

    wait_until(lambda: len(printed()) == len(tasks), 10, "each has an answer or none")
    return printed()


@pytest.mark.long
def test_a_container_reaches_virtual_ips_from_its_first_instruction_on(cluster: Cluster, network: str) -> None:
    """Also on a busy host, and by the address itself, for which no resolver can delay an answer."""
    create_known_everywhere(cluster, network)
    vip = virtual_ip(cluster, "web")
    # TCP repeats a lost packet after 1 s; if the table is late, it gets "no route to host" after 3 s.
    once = ("sh", "-c", f"timeout 3 wget -q -O- http://{vip}/; echo exit code $?; {SLEEPER[2]}")
    with busy():
        eager = create(cluster, "eager", network, EAGER, *once)
    assert exit_codes(cluster, eager) == [0] * len(eager)


@pytest.mark.long
def test_virtual_ips_work_while_the_daemon_is_stopped(cluster: Cluster, network: str) -> None:
    # Not on the client's host, or a new server would start while that is down.
    create(cluster, "web", network, 3, *SERVER, option="--constraint=node.hostname!=h4")
    client = create(cluster, "client", network, 1, *SLEEPER, option="--constraint=node.hostname==h4")[0]
    vip = virtual_ip(cluster, "web")
    wait_until(lambda: "failed" not in answers(cluster, client, "web", 5), 10, "web answers")
    with Requester(netns(cluster, client), vip) as requester:
        cluster.lab.kill(client.node, "daemon")
        wait_until(lambda: cluster.node_state(client.node) == "down", 30, "nobody waits for the daemon any more")
        cluster.lab.start(client.node, "daemon")
        wait_until(lambda: cluster.node_state(client.node) == "ready", 30, "it is back")
    assert requester.tally.good > 50, requester.tally
    assert requester.tally.failed == 0, requester.tally
    # Afterwards, as a new server refuses connections for its first few milliseconds.
    cluster.lab.sh(cluster.ask, "pyswarm", "service", "scale", "-d", "web=5")
    cluster.wait_running("web", 5)
    hosts = {t.container[:12] for t in cluster.running("web")}
    wait_until(lambda: answers(cluster, client, vip) == hosts, 20, "the new daemon brings the table up to date")


@pytest.mark.long
def test_a_running_ping_moves_to_another_task_when_its_own_is_scaled_away(cluster: Cluster, network: str) -> None:
    """A ping opens no new connection, so only the kernel's connection tracking decides where it goes."""
    create(cluster, "web", network, 4, *SERVER)
    client = create(cluster, "client", network, 1, *SLEEPER)[0]
    vip = virtual_ip(cluster, "web")
    wait_until(lambda: "failed" not in answers(cluster, client, vip, 5), 10, "web answers")
    pings = [
        subprocess.Popen(
            [
                *("nsenter", f"--net={netns(cluster, client)}"),
                *("busybox", "ping", "-i", "0.1", "-c", "100", "-W", "3", vip),
            ],
            stdout=subprocess.PIPE,
            text=True,
        )
        for _ in range(6)
    ]
    cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "web=1")
    cluster.wait_running("web", 1)
    wait_until(lambda: len(cluster.tasks("web")) == 1, 30, "the others are gone")
    said = [ping.communicate(timeout=60)[0] for ping in pings]
    assert all("100 packets received" in text for text in said), said


#: Connects from the same 200 ports each time, prints how many connections succeed, and closes all at once.
_SAME_PORTS = """
import select, socket, struct, sys
poll, socks = select.poll(), {}
for port in range(20000, 20200):
    s = socket.socket(); s.setblocking(False)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    s.bind(("", port)); s.connect_ex((sys.argv[1], 80)); socks[s.fileno()] = s; poll.register(s, select.POLLOUT)
connected = 0
while socks and (ready := poll.poll(2500)):
    for number, _ in ready:
        poll.unregister(number); s = socks.pop(number)
        connected += s.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0; s.close()
print(connected)
"""


@pytest.mark.long
@pytest.mark.parametrize("hangs_first", [False, True])
def test_no_connection_fails_once_the_loss_of_a_node_is_known(
    cluster: Cluster, network: str, hangs_first: bool, request: pytest.FixtureRequest
) -> None:
    """A new connection from a port that was used before must not be sent to the lost task."""
    create(cluster, "web", network, 8, *SERVER)
    client = create(cluster, "client", network, 1, *SLEEPER)[0]
    lost = "h4" if client.node != "h4" else "h3"
    assert any(t.node == lost for t in cluster.running("web"))
    cluster.ask = next(h for h in cluster.managers if h != lost)
    nsenter = ("nsenter", f"--net={netns(cluster, client)}", sys.executable, "-c", _SAME_PORTS)

    def connected() -> int:
        return int(cluster.lab.sh(cluster.ask, *nsenter, virtual_ip(cluster, "web")).stdout)

    wait_until(lambda: connected() == 200, 20, "every connection comes about")
    if hangs_first:
        chain = "chain input { type filter hook input priority -10; udp dport 4789 drop; }"
        cluster.lab.sh(lost, "nft", f"table ip hung {{ {chain}; }}")
        request.addfinalizer(partial(cluster.lab.sh, lost, "nft", "delete table ip hung"))
        assert connected() < 200
        cluster.lab.kill(lost, "daemon", "STOP")
        request.addfinalizer(partial(cluster.lab.kill, lost, "daemon", "CONT"))
        wait_until(lambda: cluster.node_state(lost) == "disconnected", 20, "the node is suspect")
    cluster.lab.cut(lost)
    connected()  # some are led to the lost host, at least at first
    wait_until(
        lambda: len([t for t in cluster.running("web") if t.node != lost]) == 8, 60, "its tasks are replaced"
    )
    wait_until(lambda: "failed" not in answers(cluster, client, virtual_ip(cluster, "web"), 10), 20, "web answers")
    assert connected() == 200

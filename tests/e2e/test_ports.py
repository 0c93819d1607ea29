"""Published ports as users see them: from every node to any task, from everywhere, through changes and
failures."""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

import pytest
from support.cluster import Cluster, RunningTask
from support.deadline import pace
from support.env import require_binary, wait_until
from support.health import ONCE_IT_LISTENS
from support.mesh_world import OFTEN
from support.outside import Outside, traces

pytestmark = pytest.mark.e2e

#: A web server whose page names the server and the client's address. It ends on SIGTERM.
#: It listens first, as a task without health check is ready as soon as it runs.
SERVER = (
    "httpd -f -p 80 -h /www & trap 'kill %1; exit 0' TERM; mkdir -p /www/cgi-bin;"
    "printf '#!/bin/sh\\necho; echo $HOSTNAME $REMOTE_ADDR\\n' > /www/cgi-bin/who; chmod +x /www/cgi-bin/who; wait"
)
#: A server that listens from its first instruction on.
AT_ONCE = ("httpd", "-f", "-p", "80", "-h", "/www")
_UDP_SERVER = """
import socket, sys
s = socket.socket(type=socket.SOCK_DGRAM); s.bind(("0.0.0.0", 53)); print("ready", flush=True)
while True:
    _, (addr, port) = s.recvfrom(2000)
    s.sendto(f"{sys.argv[1]} {addr}".encode(), (addr, port))
"""


@pytest.fixture
def outside(cluster: Cluster) -> Iterator[Outside]:
    require_binary("curl")
    with closing(Outside(cluster.lab)) as made:
        yield made


@pytest.fixture(autouse=True)
def clean(cluster: Cluster) -> None:
    """Waits until services of earlier tests are gone from every host, so that this test can use any port."""
    wait_until_none(cluster, lambda host: bool(cluster.started_at(host)) or leads(cluster, host))


@pytest.fixture
def bare(cluster: Cluster) -> None:
    """Also waits for the networks of earlier tests, which stay on a host for ten seconds after its last task."""
    wait_until_none(cluster, partial(has_traces, cluster))


def wait_until_none(cluster: Cluster, has_some: Callable[[str], bool]) -> None:
    """Waits until no host has anything left of earlier tests, or else prints what is there."""
    try:
        wait_until(lambda: not any(map(has_some, cluster.hosts)), 60, "nothing of earlier tests is left", 0.2)
    except BaseException:
        for host in cluster.hosts:
            known = [line for line in cluster.metrics(host).splitlines() if line.startswith("pyswarm_etcd_")]
            print(host, traces(cluster.lab, host), known, cluster.lab.docker(host, "ps", "-a"))
        raise


def leads(cluster: Cluster, host: str) -> bool:
    """Whether a host has any rules of published ports."""
    return "pyswarm_mesh" in cluster.lab.sh(host, "nft", "list", "tables").stdout


def has_traces(cluster: Cluster, host: str) -> bool:
    """Whether a host has, or has just had, published ports or networks of tasks."""
    found = traces(cluster.lab, host)
    # Hosts probe each other through the mesh's device all the time.
    return "pyswarm_mesh" in found["tables"] or found["links"] not in ("", "pswin")


def create(
    cluster: Cluster, name: str, replicas: int, *options: str, server: tuple[str, ...] = ("sh", "-c", SERVER)
) -> list[RunningTask]:
    cluster.lab.sh(
        cluster.ask,
        *("pyswarm", "service", "create", "-d", "--name", name, "--replicas", str(replicas)),
        *("--stop-grace-period", "2s", *options, "busybox:latest", *server),
    )
    return cluster.wait_running(name, replicas)


def refusal(cluster: Cluster, *argv: str, client: str = "pyswarm") -> str:
    """Returns the one line with which a command is refused."""
    done = cluster.lab.sh(cluster.ask, client, "service", *argv, check=False)
    assert done.returncode == 1, f"{argv}: {done.stdout}"
    assert len(done.stderr.strip().splitlines()) == 1, done.stderr
    return done.stderr.strip()


def who(outside: Outside, addr: str, port: int = 8080) -> tuple[str, str]:
    """Returns the container that answered, and the client's address that it saw."""
    return who_often(outside, addr, port, 1)[0]


def who_often(outside: Outside, addr: str, port: int, count: int) -> list[tuple[str, str]]:
    """Returns the same for several requests, with two empty texts for each that fails."""
    said = (line.partition(" ") for line in outside.get_often(addr, port, "/cgi-bin/who", count))
    return [(served, seen.strip("[]").removeprefix("::ffff:")) for served, _, seen in said]


def reaches_all(outside: Outside, addr: str, tasks: list[RunningTask], port: int = 8080) -> bool:
    """Whether every task answers behind the address, and only they."""
    found = {served for served, _ in who_often(outside, addr, port, 8 * len(tasks))}
    return found == {task.container[:12] for task in tasks}


def wait_published(cluster: Cluster, outside: Outside, tasks: list[RunningTask], port: int = 8080) -> None:
    for host in cluster.hosts:
        probe = partial(reaches_all, outside, cluster.lab.ip(host), tasks, port)
        wait_until(probe, 20, f"{host}:{port} leads to all tasks")


def test_every_node_forwards_to_every_task_and_tasks_see_the_clients_address(
    cluster: Cluster, outside: Outside
) -> None:
    web = create(cluster, "web", 3, "-p", "8080:80")
    assert {t.addr.rpartition(".")[0] for t in web} == {"10.213.0"}, "they share the ingress network"
    wait_published(cluster, outside, web)
    for host in cluster.hosts:
        seen = {addr for _, addr in who_often(outside, cluster.lab.ip(host), 8080, 12)}
        assert seen == {outside.addr}, f"through {host}"
    names = {t.container[:12] for t in web}
    for host in cluster.hosts:
        for addr in ("127.0.0.1", cluster.lab.ip(host), cluster.lab.ip("h1"), cluster.lab.ip("h4")):
            said = cluster.lab.sh(host, "curl", "-s", "-m", "3", *[f"http://{addr}:8080/cgi-bin/who"] * 4).stdout
            assert [line.split()[0] in names for line in said.splitlines()] == [True] * 4, f"{host} -> {addr}"
    ask = f"for _ in $(seq 8); do timeout 20 wget -q -O- http://{cluster.lab.ip('h4')}:8080/cgi-bin/who; done"
    for task in web:
        said = cluster.inside(task.node, task.container, "sh", "-c", ask).stdout
        assert [line.split()[0] in names for line in said.splitlines()] == [True] * 8, "a task of the service"
    for host in cluster.hosts:
        own = f"http://{cluster.lab.ip(host)}:8080/cgi-bin/who"
        plain = cluster.lab.docker(host, "run", "--rm", "busybox:latest", "wget", "-q", "-O-", own)
        assert plain.stdout.split()[0] in names, "a container of no service"


def ask_udp_often(outside: Outside, addr: str) -> set[str]:
    """So many datagrams miss one of two tasks less than once in a billion times."""
    return outside.ask_udp_often(addr, 5300, OFTEN)


@pytest.mark.long
def test_a_host_prefers_its_own_tasks_if_the_service_asks_for_it(cluster: Cluster, outside: Outside) -> None:
    label = "pyswarm.mesh.prefer-local"
    assert label in refusal(cluster, "create", "--name", "web", "-l", f"{label}=maybe", "busybox:latest")
    options = ("-p", "8080:80", "--label", f"{label}=true", "--constraint", "node.hostname!=h4")
    web = create(cluster, "web", 3, *options)

    def served(host: str) -> set[str]:
        return {served for served, _ in who_often(outside, cluster.lab.ip(host), 8080, 16)}

    own = {h: {t.container[:12] for t in web if t.node == h} for h in cluster.hosts}
    assert own["h4"] == set()
    for host in cluster.hosts:
        there = own[host] or {t.container[:12] for t in web}
        wait_until(lambda h=host, t=there: served(h) == t, 20, f"{host} leads where it shall")  # type: ignore[misc]
    cluster.lab.sh(cluster.ask, "pyswarm", "service", "update", "-d", "--label-rm", label, "web")
    wait_published(cluster, outside, web)


@pytest.mark.long
def test_a_udp_client_that_keeps_its_source_port_always_reaches_a_task(cluster: Cluster, outside: Outside) -> None:
    tasks = create(cluster, "dns", 2, "-p", "5300:53/udp")
    servers = []
    try:
        for task in tasks:
            pid = cluster.containers(task.node)[task.container]["State"]["Pid"]
            argv = ["nsenter", f"--net=/proc/{pid}/ns/net", "--", sys.executable, "-c", _UDP_SERVER, task.name]
            server = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)
            servers.append(server)
            assert server.stdout is not None
            assert server.stdout.readline() == "ready\n"
        expected = {f"{task.name} {outside.addr}" for task in tasks}
        for host in cluster.hosts:
            addr = cluster.lab.ip(host)
            wait_until(lambda addr=addr: ask_udp_often(outside, addr) == expected, 20, f"through {host}")  # type: ignore[misc]
            assert ask_udp_often(outside, addr) == expected, "and from then on always"
        h4 = cluster.lab.ip("h4")
        first = outside.ask_udp(h4, 5300, source=4444)
        assert outside.ask_udp(h4, 5300, source=4444) == first
        cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "dns=1")
        (left,) = cluster.wait_running("dns", 1)
        wait_until(
            lambda: outside.ask_udp(h4, 5300, source=4444).startswith(left.name), 5, "the task that is left"
        )
    finally:
        for server in servers:
            server.kill()
            server.wait()


@pytest.mark.long
def test_a_service_on_an_internal_network_can_be_published(cluster: Cluster, outside: Outside) -> None:
    cluster.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "--internal", "closed")
    try:
        web = create(cluster, "web", 2, "--network", "closed", "-p", "8080:80")
        wait_published(cluster, outside, web)
        assert who(outside, cluster.lab.ip("h1"))[1] == outside.addr
    finally:
        cluster.request("DELETE", "/services/web")
        cluster.lab.sh("h1", "pyswarm", "network", "rm", "closed")


def test_ports_that_are_not_available_are_refused_in_one_line(cluster: Cluster, outside: Outside) -> None:
    (web,) = create(cluster, "web", 1, "-p", "8080:80")
    service = cluster.get("/services/web")["ID"]
    expected = f"port '8080' is already in use by service 'web' ({service}) as an ingress port"
    remedy = ": choose another published port, such as 30000"
    for client in ("pyswarm", "docker"):
        argv = ("create", "-d", "--name", "b", "-p", "8080:80", "busybox:latest", "true")
        assert refusal(cluster, *argv, client=client).endswith(expected)
        for option, reason in (
            ("2377:80", "port '2377' is used by pyswarm itself (managers, tcp)" + remedy),
            ("4789:80/udp", "port '4789' is used by pyswarm itself (overlay networks, udp)" + remedy),
            ("8443:80/sctp", "protocol sctp is not supported by this version of pyswarm: tcp and udp are"),
            ("target=80,published=8080,mode=host", expected),
        ):
            argv = ("create", "-d", "--name", "b", "-p", option, "busybox:latest", "true")
            assert refusal(cluster, *argv, client=client).endswith(reason)
    # Something listens on one host, as sshd does.
    listen = (
        "import socket, sys; s = socket.create_server(('127.0.0.1', 22));"
        "print('ready', flush=True); sys.stdin.read()"
    )
    netns = f"--net=/run/netns/{cluster.lab.netns('h3')}"
    argv_listen = ["nsenter", netns, "--", sys.executable, "-c", listen]
    with subprocess.Popen(argv_listen, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as sshd:
        assert sshd.stdout is not None
        assert sshd.stdin is not None
        sshd.stdout.readline()

        def refused() -> str:
            argv = ("create", "-d", "--name", "b", "--replicas", "0", "-p", "22:80", "busybox:latest")
            done = cluster.lab.sh("h1", "pyswarm", "service", *argv, check=False)
            if done.returncode == 0:  # perhaps with a warning about the image, which no registry has
                cluster.request("DELETE", "/services/b")
                return ""
            return done.stderr.strip()

        reason = "port '22' is already in use on host 'h3', which listens on it (tcp)"
        wait_until(lambda: refused().endswith(reason), 10, "the listener is known")
        assert refusal(cluster, "update", "-d", "--publish-add", "22:80", "web").endswith(reason)
        assert [p["PublishedPort"] for p in cluster.get("/services/web")["Endpoint"]["Ports"]] == [8080]
        sshd.stdin.close()
    wait_until(lambda: refused() == "", 10, "it is free again")
    assert cluster.wait_running("web", 1) == [web], "refused changes change nothing"
    assert who(outside, cluster.lab.ip("h2"))[0] == web.container[:12]


@pytest.mark.long
def test_published_ports_change_with_an_update_and_back_with_a_rollback(
    cluster: Cluster, outside: Outside
) -> None:
    create(cluster, "web", 2, "-p", "8080:80")
    docker = partial(cluster.lab.sh, "h1", "docker", "service")
    ours = partial(cluster.lab.sh, "h1", "pyswarm", "service")
    docker("update", "-q", "--publish-rm", "80", "--publish-add", "9090:80", "web", timeout_s=120)
    wait_published(cluster, outside, cluster.wait_running("web", 2), 9090)
    assert outside.get(cluster.lab.ip("h1"), 8080) == ""
    listed = docker("ls", "--format", "{{.Name}} {{.Ports}}").stdout.strip()
    assert listed == "web *:9090->80/tcp"
    assert ours("ls", "--format", "{{.Name}} {{.Ports}}").stdout.strip() == listed
    assert "PublishedPort = 9090" in docker("inspect", "--pretty", "web").stdout
    docker("rollback", "-q", "web", timeout_s=120)
    wait_published(cluster, outside, cluster.wait_running("web", 2))
    assert outside.get(cluster.lab.ip("h1"), 9090) == ""


@pytest.mark.long
def test_a_service_without_a_chosen_port_gets_one_and_keeps_it(cluster: Cluster, outside: Outside) -> None:
    create(cluster, "web", 1, "-p", "80")

    def chosen() -> int:
        (port,) = cluster.get("/services/web")["Endpoint"]["Ports"]
        return int(port["PublishedPort"])

    number = chosen()
    assert 30_000 <= number <= 32_767
    cluster.lab.sh("h1", "pyswarm", "service", "update", "-d", "--env-add", "A=1", "web")
    assert chosen() == number
    wait_until(lambda: outside.get(cluster.lab.ip("h3"), number) != "", 20, "it is published")


def test_ports_of_mode_host_are_published_only_on_the_hosts_of_the_tasks(
    cluster: Cluster, outside: Outside
) -> None:
    web = create(cluster, "web", 2, "-p", "target=80,published=8088,mode=host", "-p", "target=81,mode=host")
    at = {task.node for task in web}
    assert len(at) == 2
    for host in cluster.hosts:
        answers = partial(outside.get, cluster.lab.ip(host), 8088)
        if host in at:
            wait_until(answers, 20, f"the task on {host} has started to listen")
        else:
            assert answers() == ""
    shown = cluster.lab.sh("h1", "docker", "service", "ps", "--format", "{{.Ports}}", "web").stdout.splitlines()
    # A port that the engine chooses may differ between IPv4 and IPv6.
    assert all(re.fullmatch(r"\*:8088->80/tcp(,\*:\d+->81/tcp){1,2}", line) for line in shown), shown
    ours = cluster.lab.sh("h1", "pyswarm", "service", "ps", "--format", "{{.Ports}}", "web").stdout.splitlines()
    assert sorted(ours) == sorted(shown)
    assert cluster.lab.sh("h1", "pyswarm", "service", "ls", "--format", "{{.Ports}}").stdout.strip() == ""
    # Two nodes are left: a third and a fourth task find a place, and a fifth has to wait.
    cluster.lab.sh("h1", "pyswarm", "service", "scale", "-d", "web=5")
    wait_until(lambda: len(cluster.running("web")) == 4, 30, "one on each node")
    waiting = [t for t in cluster.tasks("web", desired_state="running") if t.state != "running"]
    wait_until(
        lambda: (
            [t.err for t in cluster.tasks("web", desired_state="running") if t.state == "pending"]
            == ["no suitable node (host-mode port already in use on 4 nodes)"]
        ),
        10,
        f"the fifth says why it waits: {waiting}",
    )
    # The same service again: the port that its tasks had does not count as the host's own.
    cluster.request("DELETE", "/services/web")
    wait_until(lambda: not any(cluster.started_at(h) for h in cluster.hosts), 30, "all have ended")
    create(cluster, "web", 4, "-p", "target=80,published=8088,mode=host")
    cluster.request("DELETE", "/services/web")


def test_a_rolling_update_that_starts_first_loses_no_request(cluster: Cluster, outside: Outside) -> None:
    """Also when the update changes the service's network and the port in the containers."""
    options = ("--update-order", "start-first", "--update-monitor", "1s")
    create(cluster, "web", 3, "-p", "8080:80", *options, server=AT_ONCE)
    addrs = [cluster.lab.ip(h) for h in cluster.hosts]
    for addr in addrs:
        wait_until(lambda addr=addr: "It works" in outside.get(addr, 8080), 20, f"{addr} answers")  # type: ignore[misc]
    cluster.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "elsewhere")
    changes = ("--network-add", "elsewhere", "--publish-rm", "80", "--publish-add", "8080:81")
    server = "httpd -f -p 81 -h /www"
    try:
        client = outside.keep_asking(addrs, 8080)
        cluster.lab.sh(
            "h1", "pyswarm", "service", "update", "-q", *changes, "--args", server, "web", timeout_s=120
        )
        counts = client.stop()
    finally:
        cluster.request("DELETE", "/services/web")
        cluster.lab.sh("h1", "pyswarm", "network", "rm", "elsewhere")
    assert not client.failures, client.gaps
    assert not client.slow
    assert counts["ok"] > 100, counts


@pytest.mark.long
def test_requests_fail_only_until_a_lost_node_is_noticed_and_not_when_it_returns(
    cluster: Cluster, outside: Outside
) -> None:
    web = create(cluster, "web", 4, "-p", "8080:80", *ONCE_IT_LISTENS)
    wait_published(cluster, outside, web)
    assert "h4" in {t.node for t in web}
    others = [cluster.lab.ip(h) for h in cluster.hosts if h != "h4"]
    client = outside.keep_asking(others, 8080)
    cluster.lab.cut("h4")
    wait_until(
        lambda: len([t for t in cluster.running("web") if t.node != "h4"]) == 4,
        60,
        "four tasks on the other hosts",
    )
    counts = client.stop()
    # Nothing refuses connections to a lost host: one request in four waits until the managers know of the loss.
    # The client sends them one after the other. The one that the lost task had already accepted may be reset.
    assert set(client.failures) <= {"TimeoutError", "ConnectionResetError"}, client.gaps
    assert client.failures["ConnectionResetError"] <= 1, client.gaps
    # Ten seconds on a quiet machine, and up to forty beside the other workers; `make bench-services` measures it.
    assert all(at < 10 * pace() for at, *_ in client.gaps), client.gaps
    last_s = max((began_s for began_s, *_ in client.gaps), default=0.0)
    print(f"a node lost: {dict(counts)}, the last failure began after {last_s} s")

    again = outside.keep_asking(others, 8080)
    cluster.lab.heal("h4")
    wait_until(lambda: cluster.node_state("h4") == "ready", 60, "h4 is back")
    wait_until(lambda: not cluster.started_at("h4"), 60, "its replaced task has ended")
    counts = again.stop()
    assert not again.failures, again.gaps
    assert not again.slow
    assert counts["ok"] > 50
    tasks = cluster.wait_running("web", 4)
    wait_until(lambda: reaches_all(outside, cluster.lab.ip("h4"), tasks), 20, "h4 leads to where they are now")


@pytest.mark.long
def test_no_request_fails_when_daemons_and_engines_are_killed(cluster: Cluster, outside: Outside) -> None:
    # A busy machine may start the daemon later than the managers wait for it; its task has no other host to go to.
    web = create(cluster, "web", 4, "-p", "8080:80", "--replicas-max-per-node", "1")
    wait_published(cluster, outside, web)
    started = cluster.starts_of("web")
    client = outside.keep_asking([cluster.lab.ip(h) for h in cluster.hosts], 8080)
    for host in ("h4", "h1"):
        cluster.ask = "h2"
        cluster.lab.kill(host, "daemon", "KILL")
        assert who(outside, cluster.lab.ip(host))[0], "it leads on without its daemon"
        cluster.lab.start(host, "daemon")
        wait_until(lambda host=host: cluster.node_state(host) == "ready", 60, f"{host} is back")  # type: ignore[misc]
    counts = client.stop()
    assert not client.failures, client.gaps
    assert not client.slow
    # An engine that starts deletes its jump to DOCKER-USER and inserts it again, which can cost a packet.
    client = outside.keep_asking([cluster.lab.ip(h) for h in cluster.hosts], 8080)
    cluster.lab.kill("h3", "engine", "KILL")
    cluster.lab.start("h3", "engine")
    wait_until(lambda: cluster.node_state("h3") == "ready", 60, "h3 has its engine again")
    counts += client.stop()
    assert not client.failures, client.gaps
    assert counts["ok"] > 100
    wait_published(cluster, outside, web)
    assert cluster.starts_of("web") == started


@pytest.mark.usefixtures("bare")
@pytest.mark.long
def test_published_ports_work_again_after_the_engine_rewrites_its_firewall(
    cluster: Cluster, outside: Outside
) -> None:
    web = create(cluster, "web", 2, "-p", "8080:80")
    wait_published(cluster, outside, web)
    free = next(h for h in cluster.hosts if h not in {t.node for t in web})
    before = traces(cluster.lab, free)
    cluster.lab.sh(free, "nft", "flush", "ruleset")
    cluster.lab.kill(free, "engine", "TERM")
    cluster.lab.start(free, "engine")
    wait_until(lambda: traces(cluster.lab, free) == before, 30, "all is in place again")
    # So many requests miss one of two tasks less than once in a billion times.
    served = {served for served, _ in who_often(outside, cluster.lab.ip(free), 8080, OFTEN)}
    assert served == {task.container[:12] for task in web}


@pytest.mark.usefixtures("bare")
@pytest.mark.long
def test_a_removed_service_leaves_no_rules_on_any_host(cluster: Cluster, outside: Outside) -> None:
    before = {h: traces(cluster.lab, h) for h in cluster.hosts}
    assert not any("112" in found["rules"] for found in before.values())
    wait_published(cluster, outside, create(cluster, "web", 3, "-p", "8080:80", "-p", "5300:53/udp"))
    assert all(leads(cluster, h) for h in cluster.hosts)
    cluster.lab.sh("h1", "pyswarm", "service", "rm", "web")
    # The network's own devices stay for the moment in which a replacement would need them.
    wait_until(lambda: not any(has_traces(cluster, h) for h in cluster.hosts), 40, "no devices, no tables")
    for host in cluster.hosts:
        wait_until(
            lambda host=host: traces(cluster.lab, host) == before[host],
            10,
            f"{host} is as before",  # type: ignore[misc]
        )
    assert outside.get(cluster.lab.ip("h2"), 8080) == ""


def test_the_ingress_network_is_listed_and_cannot_be_removed_while_it_is_used(cluster: Cluster) -> None:
    docker = partial(cluster.lab.sh, "h1", "docker", "network")
    assert re.search(r"ingress +overlay +swarm", docker("ls").stdout)
    (shown,) = json.loads(docker("inspect", "ingress").stdout)
    assert (shown["Ingress"], shown["Attachable"], shown["IPAM"]["Config"][0]["Subnet"]) == (
        True,
        False,
        "10.213.0.0/24",
    )
    create(cluster, "web", 1, "-p", "8080:80")
    done = cluster.lab.sh("h1", "pyswarm", "network", "rm", "ingress", check=False)
    assert "network ingress is in use by service web" in done.stderr
    text = refusal(cluster, "create", "-d", "--network", "ingress", "busybox:latest")
    assert 'Service cannot be explicitly attached to the ingress network "ingress"' in text

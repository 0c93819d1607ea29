"""A swarm of one host works fully, and every wrong input gets a one-line error and changes nothing."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.deadline import Deadline
from support.env import require_binary, require_root, wait_until
from support.lab import Lab

from pyswarm.common.security.join_token import new_join_token
from pyswarm.manager.ca import create_root

pytestmark = pytest.mark.e2e

SERVER = ("--stop-grace-period", "1s", "busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www")


@pytest.fixture(scope="module")
def pair() -> Iterator[Cluster]:
    """h1 is a swarm of one; h2 belongs to none."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("e2eone") as lab:
        lab.down()
        lab.up(2)
        refused = run(lab, "h1", "pyswarm service ls")
        assert refused[0] == 1
        assert "This node is not a swarm manager" in refused[1]
        cluster = Cluster(lab, hosts=1, managers=1)
        output = lab.sh("h1", "pyswarm", "swarm", "init").stdout
        assert "is now a manager" in output
        assert "pyswarm swarm join --token SWMTKN-1-" in output
        assert "docker context create pyswarm" in output
        cluster.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "--subnet", "10.77.0.0/24", "net")
        create = ("pyswarm", "service", "create", "-d", "--name", "web", "--network", "net")
        cluster.lab.sh("h1", *create, *SERVER)
        cluster.wait_running("web", 1)
        yield cluster


def run(lab: Lab, host: str, command: str) -> tuple[int, str, str]:
    """Exit code, standard error and output of a command line."""
    done = lab.sh(host, "sh", "-c", command, check=False)
    return done.returncode, done.stderr.strip(), done.stdout


def test_one_node_runs_scales_updates_and_removes(pair: Cluster) -> None:
    lab = pair.lab
    assert "1/1" in lab.sh("h1", "pyswarm", "service", "ls").stdout
    lab.sh(
        "h1",
        "pyswarm",
        "service",
        "create",
        "-d",
        "--name",
        "second",
        "--replicas",
        "2",
        "--network",
        "net",
        *SERVER,
    )
    tasks = pair.wait_running("second", 2)
    assert pair.fetch("h1", tasks[0].container, tasks[1].addr)
    lab.sh("h1", "pyswarm", "service", "scale", "second=3", timeout_s=120)
    pair.wait_running("second", 3)
    prefix = pair.get("/services/second")["ID"][:8]
    assert json.loads(lab.sh("h1", "pyswarm", "service", "inspect", prefix).stdout)[0]["Spec"]["Name"] == "second"
    assert lab.sh("h1", "pyswarm", "service", "ls", "--format", "{{.Name}}").stdout.split() == ["second", "web"]
    lab.sh("h1", "pyswarm", "service", "rm", "second")
    wait_until(lambda: len(pair.started_at("h1")) == 1, 30, "only the container of web is left")


def test_a_container_that_ends_is_replaced_in_its_slot(pair: Cluster) -> None:
    (task,) = pair.running("web")
    pair.lab.docker("h1", "kill", task.container)

    def replaced() -> bool:
        tasks = pair.running("web")
        return len(tasks) == 1 and tasks[0].id != task.id

    wait_until(replaced, 30, "a new task in the slot")
    (new,) = pair.running("web")
    assert new.name == task.name
    assert "Failed" in pair.lab.sh("h1", "pyswarm", "service", "ps", "web").stdout


# What only a real cluster can refuse; test_gateway_clients.py and test_daemon_options.py have the rest.
BAD = [
    ("pyswarm service create --name web busybox:latest", "service web already exists"),
    ("pyswarm network create -d overlay net", "network with name net already exists"),
    ("pyswarm network create -d overlay --subnet 10.77.0.0/25 other", "overlap"),
    ("pyswarm network create -d overlay --subnet 10.78.0.0/33 other", "10.78.0.0/33"),
    ("pyswarm network create -d overlay --subnet banana other", "banana"),
    (
        "pyswarm network create -d overlay --subnet 172.17.4.0/24 other",
        "subnet 172.17.4.0/24 overlaps with 172.17.0.0/16, to which host h1 has a route (docker0)",
    ),
    ("pyswarm network create -d overlay 'a b'", "name"),
    ("pyswarm service create --name 'a b' busybox:latest", "name"),
    ("pyswarm service create --name -x- busybox:latest", "name"),
    (f"pyswarm service create --name {'x' * 64} busybox:latest", "63"),
    ("pyswarm service create --name x 'BAD IMAGE'", "BAD IMAGE"),
    ("pyswarm service create --name x --limit-memory 1k busybox:latest", "4MiB"),
    ("pyswarm service create --name x --limit-egress 10mb busybox:latest", "such as 10mbit"),
    ("pyswarm service create --name x --limit-cpu 0.0001 busybox:latest", "0.001"),
    ("pyswarm service create --name x --replicas -1 busybox:latest", "-1"),
    ("pyswarm service create --name x --mount type=tmpfs busybox:latest", "mount target"),
    (
        "pyswarm service create --name x --constraint node.colour==red busybox:latest",
        "there is no key node.colour",
    ),
    ("pyswarm service create --name x --privileged busybox:latest", "--allow privileged"),
    ("pyswarm service update nothing", "nothing"),
    ("pyswarm service rm nothing", "nothing"),
    ("pyswarm node rm nothing", "nothing"),
    ("pyswarm node rm h1", "manager"),
    ("pyswarm network rm net", "in use"),
    ("pyswarm network rm nothing", "nothing"),
    ("pyswarm swarm init", "already part of a swarm"),
    ("pyswarm swarm leave", "force"),
    ("pyswarm network create -d overlay docker_gwbridge", "docker_gwbridge"),
    ("pyswarm service rm ''", "empty name"),
    ("pyswarm node rm ''", "empty name"),
    ("pyswarm network rm ''", "empty name"),
    ("pyswarm service update -d --image '' web", "image"),
    (f"pyswarm service create --name x --limit-memory {'9' * 400} busybox:latest", "too large"),
]
BAD_INIT = [
    ("--advertise-addr 192.0.2.77", "not an address of this host"),
    ("--advertise-addr eth0:0", "the port must be from 1 to 65534"),
    ("--listen-addr 0.0.0.0:2379", "port 2379 has another purpose"),
    ("--listen-addr 192.0.2.77", "--listen-addr"),
    ("--data-path-port 70000", "49151"),
    ("--data-path-port 80", "1024"),
    ("--cert-expiry 1ns", "1h0m0s"),
    ("--cert-expiry=-5h", "1h0m0s"),
    ("--dispatcher-heartbeat=-1s", "100ms"),
    ("--default-addr-pool 172.17.8.0/22", "172.17.0.0/16, to which this host has a route (docker0)"),
]


@pytest.mark.parametrize(("options", "says"), BAD_INIT, ids=[b[0] for b in BAD_INIT])
def test_swarm_init_with_invalid_options_is_refused_at_once(pair: Cluster, options: str, says: str) -> None:
    code, error, _ = run(pair.lab, "h2", f"pyswarm swarm init {options}")
    assert code in (1, 2), error
    assert says in error
    assert len(error.splitlines()) <= (3 if code == 2 else 1)
    assert "Swarm: inactive" in pair.lab.sh("h2", "pyswarm", "info").stdout


@pytest.mark.parametrize(("command", "says"), BAD, ids=[b[0][8:60] for b in BAD])
def test_invalid_commands_are_refused_in_one_line_and_change_nothing(
    pair: Cluster, command: str, says: str
) -> None:
    before = contents(pair)
    code, error, _ = run(pair.lab, "h1", command)
    assert code in (1, 2), error
    assert says in error
    assert "Traceback" not in error
    usage = 3 if code == 2 else 1
    assert len(error.splitlines()) <= usage, error
    assert before == contents(pair)


def contents(pair: Cluster) -> tuple[list[Any], list[str]]:
    """Returns everything that a refused command must not change."""
    return [s["Spec"] for s in pair.get("/services")], sorted(n["Name"] for n in pair.get("/networks"))


def test_wrong_tokens_are_refused_and_leave_the_node_as_it_was(pair: Cluster) -> None:
    lab = pair.lab
    remote = f"{lab.ip('h1')}:2377"
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    rotated = lab.sh("h1", "pyswarm", "swarm", "join-token", "--rotate", "-q", "worker").stdout.strip()
    assert rotated != token
    foreign = new_join_token(create_root("elsewhere")[0])
    wrong = rotated[:-1] + ("0" if rotated[-1] != "0" else "1")
    for bad, says in (
        ("banana", "SWMTKN-1-"),
        (rotated[:-3], "SWMTKN-1-"),
        (token, "was replaced"),
        (wrong, "valid"),
        (foreign, "another cluster"),
    ):
        code, error, _ = run(lab, "h2", f"pyswarm swarm join --token {bad} {remote}")
        assert code == 1
        assert says in error
        assert len(error.splitlines()) == 1
        assert bad not in error
    assert "Swarm: inactive" in lab.sh("h2", "pyswarm", "info").stdout
    assert len(pair.nodes()) == 1


@pytest.mark.long
def test_an_unreachable_manager_is_named_within_a_time_limit(pair: Cluster) -> None:
    lab = pair.lab
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    unused = lab.ip("h1").rpartition(".")[0] + ".199"
    deadline = Deadline(20)
    code, error, _ = run(lab, "h2", f"pyswarm swarm join --token {token} {unused}:2377")
    assert code == 1
    assert f"{unused}:2377" in error
    assert not deadline.is_over


def test_a_worker_can_join_only_once_and_cannot_manage_the_cluster(pair: Cluster) -> None:
    lab = pair.lab
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    remote = f"{lab.ip('h1')}:2377"
    assert (
        "joined a swarm as a worker" in lab.sh("h2", "pyswarm", "swarm", "join", "--token", token, remote).stdout
    )
    try:
        code, error, _ = run(lab, "h2", f"pyswarm swarm join --token {token} {remote}")
        assert (code, "already part of a swarm" in error) == (1, True)
        code, error, _ = run(lab, "h2", "pyswarm node ls")
        assert (code, "Worker nodes can't be used" in error) == (1, True)
    finally:
        lab.sh("h2", "pyswarm", "swarm", "leave")
    assert [n["Status"]["State"] for n in pair.nodes()].count("down") == 1, (
        "who says that it leaves is gone at once"
    )
    lab.sh("h1", "pyswarm", "node", "rm", "h2")
    assert len(pair.nodes()) == 1
    assert "Swarm: inactive" in lab.sh("h2", "pyswarm", "info").stdout


@pytest.mark.long
def test_a_swarm_on_the_loopback_publishes_ports_and_can_be_opened_to_other_hosts(pair: Cluster) -> None:
    """Scripts make such swarms: with a port of their choice, and with an address that every host has."""
    lab = pair.lab
    visit = ("curl", "-sf", "-m", "3", f"http://{lab.ip('h2')}:8099/")
    managers = ("pyswarm", "info", "--format", "{{(index .Swarm.RemoteManagers 0).Addr}}")
    init = ("--advertise-addr", "127.0.0.1", "--listen-addr", "0.0.0.0:12000", "--data-path-addr", "eth0")
    lab.sh("h2", "docker", "swarm", "init", *init)
    try:
        lab.sh("h2", "pyswarm", "service", "create", "-d", "--name", "lone", "-p", "8099:80", *SERVER)
        wait_until(lambda: "works" in lab.sh("h1", *visit, check=False).stdout, 30, "the published port answers")
        assert lab.sh("h2", *managers).stdout.strip() == "127.0.0.1:12000"
        token = lab.sh("h2", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
        lab.sh("h2", "pyswarm", "swarm", "advertise", lab.ip("h2"))
        assert lab.sh("h2", *managers).stdout.strip() == f"{lab.ip('h2')}:12000"
        assert lab.sh("h2", "pyswarm", "swarm", "join-token", "worker").stdout.split()[-2:] == [
            token,
            f"{lab.ip('h2')}:12000",
        ]
        assert "works" in lab.sh("h1", *visit).stdout
    finally:
        lab.sh("h2", "pyswarm", "swarm", "leave", "--force")


@pytest.mark.long
def test_a_host_that_left_without_its_engine_joins_again(pair: Cluster) -> None:
    lab = pair.lab
    join = "pyswarm swarm join --token {} {}:2377"
    token = lab.sh("h1", "pyswarm", "swarm", "join-token", "-q", "worker").stdout.strip()
    lab.sh("h2", *join.format(token, lab.ip("h1")).split())
    try:
        create = ("pyswarm", "service", "create", "--name", "left", "--network", "net", "--replicas", "2")
        lab.sh("h1", *create, *SERVER)
        wait_until(lambda: len(pair.started_at("h2")) > 0, 30, "a task runs on h2")
        lab.kill("h2", "engine", "TERM")
        wait_until(lambda: "(engine down)" in lab.sh("h1", "pyswarm", "node", "ls").stdout, 20, "h1 shows it")
        code, warning, _ = run(lab, "h2", "pyswarm swarm leave")
        assert code == 0
        assert warning.startswith("WARNING: containers and networks of the swarm stay on this host")
        lab.sh("h1", "pyswarm", "node", "rm", "h2")
        lab.start("h2", "engine")
        lab.sh("h1", "pyswarm", "service", "scale", "-d", "left=0")
        lab.sh("h2", *join.format(token, lab.ip("h1")).split())
        assert lab.docker("h2", "ps", "-aq").stdout == "", "what was left over is gone"
    finally:
        if lab.docker("h2", "version", check=False).returncode != 0:
            lab.start("h2", "engine")
        run(lab, "h1", "pyswarm service rm left")
        run(lab, "h2", "pyswarm swarm leave")
        run(lab, "h1", "pyswarm node rm h2")
    assert len(pair.nodes()) == 1


@pytest.mark.long
def test_a_network_that_overlaps_a_route_of_the_host_is_refused_and_the_route_kept(pair: Cluster) -> None:
    lab = pair.lab
    create = "pyswarm network create -d overlay --subnet 10.81.0.0/24"
    assert run(lab, "h1", f"{create} late")[0] == 0
    try:
        lab.sh("h1", "ip", "tuntap", "add", "vpn0", "mode", "tun")
        lab.sh("h1", "ip", "link", "set", "vpn0", "up")
        lab.sh("h1", "ip", "route", "add", "10.81.0.0/25", "dev", "vpn0")
        # Reported within seconds; until then the same subnet is refused for the network that has it.
        says = "10.81.0.0/25, to which host h1 has a route (vpn0)"
        wait_until(lambda: says in run(lab, "h1", f"{create} again")[1], 10, "the route to be known")
        lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", "lost", "--network", "late", *SERVER)
        error = "overlaps with 10.81.0.0/25, to which h1 has a route (vpn0)"
        shown = "pyswarm service why lost"
        wait_until(lambda: error in run(lab, "h1", shown)[2], 20, "the reason is shown")
    finally:
        lab.sh("h1", "ip", "link", "del", "vpn0", check=False)
        lab.sh("h1", "pyswarm", "service", "rm", "lost", check=False)
        lab.sh("h1", "pyswarm", "network", "rm", "late")


def test_without_a_daemon_or_permission_the_command_says_so(pair: Cluster) -> None:
    missing = subprocess.run(
        ["pyswarm", "node", "ls"],
        env={"PATH": _path(), "PYSWARM_HOST": "unix:///nonexistent/docker.sock"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert missing.returncode == 1
    assert "Is it running?" in missing.stderr
    assert "pyswarmd" in missing.stderr
    assert len(missing.stderr.strip().splitlines()) == 1


def _path() -> str:
    return f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}"


@pytest.mark.long
def test_a_port_that_another_program_uses_is_named(pair: Cluster) -> None:
    lab = pair.lab
    for kind, port in (("SOCK_STREAM", 2377), ("SOCK_DGRAM", 4789)):
        code = (
            f"import socket, sys; s = socket.socket(socket.AF_INET, socket.{kind}); s.bind(('0.0.0.0', {port})); "
            f"s.listen() if {kind == 'SOCK_STREAM'} else None; print('held', flush=True); sys.stdin.read()"
        )
        holder = subprocess.Popen(
            ["nsenter", f"--net=/run/netns/{lab.netns('h2')}", "python3", "-c", code],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        try:
            assert holder.stdout is not None
            assert holder.stdout.readline().strip() == "held"
            code_, error, _ = run(lab, "h2", "pyswarm swarm init")
            assert code_ == 1
            assert str(port) in error
            assert len(error.splitlines()) == 1
        finally:
            holder.kill()
            holder.wait()
    assert "Swarm: inactive" in lab.sh("h2", "pyswarm", "info").stdout


@pytest.fixture
def native(pair: Cluster) -> Iterator[str]:
    """The engine of h2, which is a swarm of Docker's own."""
    lab, socket = pair.lab, pair.lab.engine("h2")
    config = Path(socket).parent / "daemon.json"
    settings = config.read_text()

    def live_restore(text: str, wanted: str) -> None:
        """Sets live-restore, which engines of labs use and swarm mode refuses. Engines read it on a signal."""
        config.write_text(text)
        lab.kill("h2", "engine", "HUP")
        shown = ("info", "--format", "{{.LiveRestoreEnabled}}")
        wait_until(lambda: lab.docker("h2", *shown).stdout.strip() == wanted, 30, f"live-restore is {wanted}")

    live_restore(json.dumps({**json.loads(settings), "live-restore": False}), "false")
    try:
        lab.docker("h2", "swarm", "init", "--advertise-addr", lab.ip("h2"))
        yield f"unix://{socket}"
    finally:
        lab.docker("h2", "swarm", "leave", "--force", check=False)
        lab.docker("h2", "network", "rm", "docker_gwbridge", check=False)
        live_restore(settings, "true")


@pytest.mark.long
def test_dockers_own_swarm_is_left_alone_and_named(pair: Cluster, native: str) -> None:
    lab = pair.lab
    token = new_join_token(create_root("x")[0])
    for command in ("swarm init", f"swarm join --token {token} {lab.ip('h1')}"):
        code, error, _ = run(lab, "h2", f"pyswarm {command}")
        assert (code, len(error.splitlines())) == (1, 1)
        assert "part of Docker's own swarm (state active)" in error
        assert "'pyswarm swarm create --move-in root@HOST...'" in error
    for command in (
        "swarm init",
        "service create -d --name stray busybox",
        "network create -d overlay stray",
        "swarm leave --force",
    ):
        code, error, _ = run(lab, "h2", f"pyswarm --host {native} {command}")
        assert (code, f"{native} is not pyswarm but Docker/" in error) == (1, True)
    assert lab.docker("h2", "info", "--format", "{{.Swarm.LocalNodeState}}").stdout == "active\n"
    assert "stray" not in lab.docker("h2", "service", "ls").stdout + lab.docker("h2", "network", "ls").stdout

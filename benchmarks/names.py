"""Measures how soon another host finds and loses a service's name, and what a virtual IP costs."""

import calendar
import statistics
import subprocess
import sys
import time
from typing import Any

from support.cluster import Cluster, RunningTask
from support.env import wait_until

#: Ends at once when it is asked to, so that its end is not what is measured.
SERVER = "trap 'kill $!; exit 0' TERM; httpd -f -p 80 -h /www & wait $!"
SECONDS = 4
#: Client and server have a core each, where they must not wait for each other.
CLIENT_CORE, SERVER_CORE = "0", "1"

#: Asks for a name every 2 ms, from a container's namespace, and prints when it got the expected answer.
_ASKER = """
import socket, struct, sys, time
name, wanted = sys.argv[1], sys.argv[2] == "there"
question = struct.pack("!6H", 7, 256, 1, 0, 0, 0) + b"".join(
    bytes([len(p)]) + p.encode() for p in name.split(".")) + b"\\0" + struct.pack("!2H", 1, 1)
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.settimeout(1); s.connect(("169.254.53.53", 53))
print("asking", flush=True)
while True:
    s.send(question)
    try:
        answers = struct.unpack("!H", s.recv(512)[6:8])[0]
    except TimeoutError:
        continue
    if bool(answers) == wanted:
        print(time.time(), flush=True)
        break
    time.sleep(0.002)
"""
#: Opens one connection after the other and sends one byte on each, for a while.
_CONNECTOR = """
import socket, sys, time
addr, port, until, count = sys.argv[1], int(sys.argv[2]), time.monotonic() + float(sys.argv[3]), 0
while time.monotonic() < until:
    with socket.create_connection((addr, port), 5) as c:
        c.sendall(b"x"); c.recv(1)
    count += 1
print(count)
"""
#: Listens on any address and answers one byte on each connection.
ACCEPTOR = """
import socket, sys
s = socket.create_server(("0.0.0.0", int(sys.argv[1])), backlog=512); print("ready", flush=True)
while True:
    c, _ = s.accept(); c.recv(1); c.sendall(b"x"); c.close()
"""


def namespace_of(cluster: Cluster, task: RunningTask) -> str:
    """Returns the network namespace of a task's container."""
    return f"/proc/{cluster.containers(task.node)[task.container]['State']['Pid']}/ns/net"


def inside(netns: str, script: str, *arguments: str, core: str = "") -> list[str]:
    """Returns the command line that runs a script in a namespace, on the given core or any."""
    pinned = ["taskset", "-c", core] if core else []
    return ["nsenter", f"--net={netns}", *pinned, sys.executable, "-c", script, *arguments]


def start_in(netns: str, script: str, *arguments: str, core: str = "") -> subprocess.Popen[str]:
    """Runs a script in a namespace. Returns once it has printed its first line."""
    process = subprocess.Popen(inside(netns, script, *arguments, core=core), stdout=subprocess.PIPE, text=True)
    assert process.stdout is not None
    process.stdout.readline()
    return process


def finish(process: subprocess.Popen[str]) -> str:
    """Waits for the end of a process and returns what it printed."""
    output, _ = process.communicate(timeout=60)
    return output.strip()


def connections_per_s(netns: str, addr: str, port: int, core: str = "", seconds: float = SECONDS) -> float:
    """Measures connections from a namespace, one after the other."""
    process = subprocess.run(
        inside(netns, _CONNECTOR, addr, str(port), str(seconds), core=core),
        capture_output=True,
        text=True,
        check=True,
    )
    return int(process.stdout) / seconds


def bench_names(cluster: Cluster, network: str, repeat: int) -> dict[str, Any]:
    """Measures how long another host takes to find and to lose a service's name.

    The first time begins when a task runs, as its host's engine says, and the second with ``service rm``.
    """
    client = _client(cluster, network)
    asker = namespace_of(cluster, client)
    answered, gone = [], []
    for number in range(repeat):
        name = f"found{number}"
        process = start_in(asker, _ASKER, f"tasks.{name}", "there")
        _create(cluster, name, network, 1)
        task = cluster.wait_running(name, 1)[0]
        started = cluster.started_at(task.node)[task.container]
        answered.append(float(finish(process)) - epoch_s(started))
        process = start_in(asker, _ASKER, f"tasks.{name}", "gone")
        began = time.time()
        cluster.request("DELETE", f"/services/{name}")
        gone.append(float(finish(process)) - began)
    cluster.request("DELETE", "/services/asker")
    return {
        "running_to_answered_s": _summary(answered),
        "rm_to_gone_s": _summary(gone),
    }


def bench_vip(cluster: Cluster, network: str, repeat: int) -> dict[str, Any]:
    """Measures connections through a virtual IP with one task behind it, over connections to that task."""
    client = _client(cluster, network)
    _create(cluster, "behind", network, 1)
    task = cluster.wait_running("behind", 1)[0]
    service = cluster.get("/services/behind")
    vip = service["Endpoint"]["VirtualIPs"][0]["Addr"].partition("/")[0]
    netns, behind = namespace_of(cluster, client), namespace_of(cluster, task)
    direct: list[float] = []
    through: list[float] = []
    for number in range(repeat):
        for addr, rates, port in ((task.addr, direct, 7000 + 2 * number), (vip, through, 7001 + 2 * number)):
            # Each round has a port of its own, as earlier connections leave ports behind that would slow the
            # search for a free one.
            server = start_in(behind, ACCEPTOR, str(port))
            try:
                rates.append(connections_per_s(netns, addr, port))
            finally:
                server.kill()
                server.wait()
    for name in ("behind", "asker"):
        cluster.request("DELETE", f"/services/{name}")
    return {
        "direct_per_s": round(statistics.median(direct)),
        "vip_per_s": round(statistics.median(through)),
        "ratio": round(statistics.median(through) / statistics.median(direct), 2),
        "same_host": task.node == client.node,
    }


def _client(cluster: Cluster, network: str) -> RunningTask:
    _create(cluster, "asker", network, 1)
    return cluster.wait_running("asker", 1)[0]


def _create(cluster: Cluster, name: str, network: str, replicas: int) -> None:
    wait_until(
        lambda: not any(s["Spec"]["Name"] == name for s in cluster.get("/services")), 30, f"{name} is not there"
    )
    spec = {
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": {"Image": "busybox:latest", "Args": ["sh", "-c", SERVER]},
            "Networks": [{"Target": network}],
        },
        "Mode": {"Replicated": {"Replicas": replicas}},
    }
    status, answer = cluster.request("POST", "/services/create", spec)
    assert status == 201, answer


def epoch_s(started_at: str) -> float:
    """Converts an engine's time, which has nine decimal digits, to seconds since the epoch."""
    whole, _, fraction = started_at.rstrip("Z").partition(".")
    return calendar.timegm(time.strptime(whole, "%Y-%m-%dT%H:%M:%S")) + float(f"0.{fraction or 0}")


def _summary(values: list[float]) -> dict[str, Any]:
    return {"median": round(statistics.median(values), 3), "max": round(max(values), 3), "of": len(values)}

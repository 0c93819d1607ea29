"""Demonstrates a cluster on a lab of four hosts. Each step prints a heading, its commands and their results.

The demo can be run again and interrupted at any time. Each run begins by removing the demo's own lab, and touches
nothing else.
"""

import http.client
import json
import os
import re
import shutil
import subprocess
import sys
import time
import urllib.parse
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TextIO

from lab import api
from lab.names import REPOSITORY, lab_of
from lab.processes import clean_environment, enter

LAB = lab_of("demo")
LAB_TOOL = f"deploy/lab/lab --name {LAB.prefix}"
HOSTS = {host.name: host for host in LAB.hosts(4)}
#: Where commands run that are on no host: the machine itself, and a client on the lab's switch.
HERE, OUTSIDE = "", "outside"
DOMAIN = "web.test"
REPLICAS = 8
#: The timeout of every wait. It is only meant to end a hang, so it is long enough for a busy machine.
WAIT_LIMIT_S = 120.0
_POLL_S = 0.2
_ERASE_LINE = "\r\033[K"


class DemoFailure(Exception):
    """A step did not do what it should. The message says which."""


@dataclass(frozen=True)
class Task:
    """A running task of the service ``web``."""

    id: str
    name: str
    host: str
    node_id: str
    network_id: str
    addr: str
    container: str


def start(place: str, command: str, directory: Path = REPOSITORY) -> subprocess.Popen[str]:
    """Starts a shell's command line on a host, ``HERE`` or ``OUTSIDE``."""
    # The lab has no route to a proxy that the user's environment names.
    env = {key: value for key, value in clean_environment().items() if not key.lower().endswith("_proxy")}
    env["PYSWARM_LAB_DAEMON"] = f"pyswarmd --config {os.devnull} --service-metrics on"
    entry = ["nsenter", f"--net={LAB.switch_netns}"] if place == OUTSIDE else []
    if host := HOSTS.get(place):
        entry = enter(host, str(directory))
        env["DOCKER_HOST"] = env["PYSWARM_HOST"] = f"unix://{host.api_socket}"
        env["ETCDCTL_ENDPOINTS"] = f"https://{host.address}:2379"
        for variable, name in (("CACERT", "ca.crt"), ("CERT", "node.crt"), ("KEY", "node.key")):
            env[f"ETCDCTL_{variable}"] = str(host.data_dir / "certs" / name)
    return subprocess.Popen(
        [*entry, "bash", "-o", "pipefail", "-c", command],
        text=True,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        cwd=directory,
        env=env,
    )


def heading(text: str) -> None:
    """Prints the heading of a step, in bold on a terminal."""
    print(f"\n\033[1m# {text}\033[0m" if sys.stdout.isatty() else f"\n# {text}", flush=True)


def prompt(place: str, command: str) -> None:
    """Shows a command as if it had been typed."""
    print(f"{place}$ {command}", flush=True)


def show_progress(lines: Iterable[str], out: TextIO) -> list[str]:
    """Shows the last of ``lines``, and returns all. On a terminal, each replaces the one before as it comes."""
    seen = []
    for line in filter(str.strip, lines):
        seen.append(line)
        if out.isatty():
            # A line that wraps could not be erased.
            out.write(_ERASE_LINE + line.strip()[: shutil.get_terminal_size().columns - 1])
            out.flush()
    out.write((_ERASE_LINE if out.isatty() else "") + "".join(seen[-1:]))
    out.flush()
    return seen


def run(place: str, command: str, *, is_progress: bool = False, directory: Path = REPOSITORY) -> str:
    """Shows and runs a command, and returns its output, which it shows without empty lines."""
    prompt(place, command)
    with start(place, command, directory) as process:
        assert process.stdout is not None  # noqa: S101 - for the type checker
        if is_progress:
            lines = show_progress(process.stdout, sys.stdout)
        else:
            lines = list(filter(str.strip, process.stdout))
            print("".join(lines), end="", flush=True)
    if process.returncode:
        hidden = "".join(lines) if is_progress else ""
        raise DemoFailure(f"{place}$ {command}: exit code {process.returncode}\n{hidden}".rstrip())
    return "".join(lines)


def attempt(place: str, command: str, directory: Path = REPOSITORY) -> tuple[int, str]:
    """Runs a command without showing it. Returns its exit code and output."""
    with start(place, command, directory) as process:
        output, _ = process.communicate()
    return process.returncode, output


def wait_until(probe: Callable[[], bool], what: str) -> None:
    """Polls until ``probe`` returns True. Raises DemoFailure after ``WAIT_LIMIT_S``."""
    deadline = time.monotonic() + WAIT_LIMIT_S
    while not probe():
        if time.monotonic() > deadline:
            raise DemoFailure(f"not within {WAIT_LIMIT_S:g} s: {what}")
        time.sleep(_POLL_S)


def request(command: str, directory: Path = REPOSITORY) -> None:
    """Shows a command of the outside client, retries it until it succeeds, and prints its output. Retries are
    needed because hosts learn of a task or a domain a moment late.
    """
    prompt(OUTSIDE, command)
    deadline = time.monotonic() + WAIT_LIMIT_S
    while True:
        code, output = attempt(OUTSIDE, f"timeout 5 {command}", directory)
        if not code:
            print(output, end="", flush=True)
            return
        if time.monotonic() > deadline:
            raise DemoFailure(f"{OUTSIDE}$ {command}: exit code {code}: {output.strip()}")
        time.sleep(_POLL_S)


def get(path: str) -> Any:
    """Returns the answer of Docker's API on h1. Raises DemoFailure when it is an error."""
    status, answer = api.request(str(HOSTS["h1"].api_socket), "GET", path)
    if status != http.client.OK:
        raise DemoFailure(f"h1: GET {path}: {status} {answer}")
    return answer


def web_tasks() -> list[Task]:
    """Returns the tasks of ``web`` that run, and are meant to."""
    wanted = urllib.parse.quote(json.dumps({"service": ["web"], "desired-state": ["running"]}))
    hostnames = {node["ID"]: node["Description"]["Hostname"] for node in get("/nodes")}
    return [
        Task(
            id=task["ID"],
            name=f"web.{task['Slot']}",
            host=hostnames[task["NodeID"]],
            node_id=task["NodeID"],
            network_id=attachment["Network"]["ID"],
            addr=attachment["Addresses"][0].partition("/")[0],
            container=task["Status"]["ContainerStatus"]["ContainerID"][:12],
        )
        for task in get(f"/tasks?filters={wanted}")
        if task["Status"]["State"] == "running"
        for attachment in task["NetworksAttachments"]
        if attachment["Network"]["Spec"]["Name"] == "app"
    ]


def leader() -> str:
    """Returns the host of the managers' leader."""
    (node,) = (node for node in get("/nodes") if node.get("ManagerStatus", {}).get("Leader"))
    return str(node["Description"]["Hostname"])


def wait_for_nodes() -> None:
    """Waits until every host is a node, and ready."""
    ready = ["ready"] * len(HOSTS)
    wait_until(lambda: [node["Status"]["State"] for node in get("/nodes")] == ready, "all nodes are ready")


def make_hosts() -> None:
    """Removes the demo's earlier lab, and starts the hosts of a new lab."""
    heading("Four hosts on this machine: network namespaces, each with its own Docker Engine and pyswarmd")
    code, output = attempt(HERE, f"{LAB_TOOL} down")
    if code:
        raise DemoFailure(output.strip())
    run(HERE, f"{LAB_TOOL} up {len(HOSTS)}", is_progress=True)


def form_cluster() -> None:
    """Starts the cluster on h1. h2 and h3 join as managers, h4 as a worker."""
    heading("h1 starts a cluster")
    run("h1", "pyswarm swarm init | sed -n 1p")
    heading("The others join with a token: h2 and h3 as managers, which share the state by Raft, h4 as a worker")
    for role, hosts in (("manager", ("h2", "h3")), ("worker", ("h4",))):
        token = run("h1", f"pyswarm swarm join-token -q {role}").strip()
        for host in hosts:
            run(host, f"pyswarm swarm join \\\n    --token {token} {HOSTS['h1'].address}:2377")
    wait_for_nodes()
    run("h1", "pyswarm node ls")


def create_service() -> None:
    """Creates a network across the hosts, and a published service on it."""
    heading(f"A service of {REPLICAS} web servers on an overlay network. Each answers with its version and host")
    run("h1", "pyswarm network create -d overlay app")
    # As a container's first process, httpd ignores SIGTERM: each stop would wait for the grace period of 10 s.
    run(
        "h1",
        f"pyswarm service create --name web --replicas {REPLICAS} --network app -p 8080:80 \\\n"
        "    -e VERSION=1 -e 'HOST={{.Node.Hostname}}' --stop-signal KILL --update-monitor 1s \\\n"
        "    --no-resolve-image busybox sh -c 'echo version $VERSION on $HOST >index.html; exec httpd -f'",
        is_progress=True,
    )
    heading("The standard docker client works too")
    run("h1", "docker service ls")
    heading("Every host serves the published port, and spreads the requests over all tasks")
    for host in ("h1", "h4"):
        request(f"curl -fsS {HOSTS[host].address}:8080")


def cross_hosts() -> None:
    """Sends a request from a container on h1 to one on h4, and shows how it finds its way."""
    tasks = {task.host: task for task in web_tasks()}
    here, there = tasks["h1"], tasks["h4"]
    heading("Containers find a service by its name")
    run("h1", f"docker exec {here.container} wget -qO- http://web")
    heading(f"etcd maps each container's address to its host. This is {there.name}, on h4")
    for key, fields, expected in (
        (f"endpoints/{there.network_id}/{there.id}", "3-5", there.node_id),
        (f"nodes/{there.node_id}", "2-3", HOSTS["h4"].address),
    ):
        command = f"etcdctl get /pyswarm/v1/{key} \\\n    --print-value-only | cut -d, -f{fields}"
        if expected not in run("h1", command):
            raise DemoFailure(f"etcd's {key} does not have {expected}")
    heading(f"So a packet from {here.name} on h1 to {there.addr} goes to that host, inside VXLAN")
    # Byte 39 is the protocol of the inner packet. Hosts also probe each other in the tunnel, but not with TCP.
    wanted = f"udp port 4789 and src {HOSTS['h1'].address} and udp[39] = 6"
    tcpdump = f"tcpdump -i eth0 -nt -c 1 '{wanted}'"
    with start("h4", f"exec timeout {WAIT_LIMIT_S} {tcpdump}") as capture:
        assert capture.stdout is not None  # noqa: S101 - for the type checker
        try:
            if not any("listening on" in line for line in capture.stdout):
                raise DemoFailure(f"h4$ {tcpdump}: it did not start")
            run("h1", f"docker exec {here.container} wget -qO- http://{there.addr}")
            packet = [line.partition(", seq ")[0].rstrip() for line in capture.stdout if line.startswith("IP ")]
        finally:
            capture.terminate()
    prompt("h4", tcpdump)
    print("\n".join(packet), flush=True)
    if not re.search(rf"VXLAN.*> {re.escape(there.addr)}\.80:", " ".join(packet)):
        raise DemoFailure("the request was not captured inside VXLAN")


def serve_https() -> None:
    """Gives the service a domain, and asks for it with a client that trusts the swarm's CA."""
    heading("With a domain, every host serves HTTPS. The certificate is from the swarm's own CA")
    run("h1", f"pyswarm service update --detach --domain-add {DOMAIN} web")
    run("h1", "pyswarm domain ca > ca.pem", directory=LAB.datadir)
    resolve = f"--resolve {DOMAIN}:443:{HOSTS['h2'].address}"
    request(f"curl -fsS --cacert ca.pem {resolve} https://{DOMAIN}", LAB.datadir)


def update_service() -> None:
    """Replaces the tasks, half of them at a time."""
    heading(f"A rolling update to version 2, {REPLICAS // 2} tasks at a time")
    command = f"pyswarm service update --env-add VERSION=2 --update-parallelism {REPLICAS // 2} web"
    run("h1", command, is_progress=True)
    request(f"curl -fsS {HOSTS['h3'].address}:8080")


def deploy_project() -> None:
    """Deploys two services, a network, a secret and two configs from one file."""
    heading("A Compose project: web servers with a secret, and a backend that counts their visitors")
    directory = REPOSITORY / "deploy" / "hits"
    prompt("h1", f"cd {directory.relative_to(REPOSITORY)}")
    run("h1", "pyswarm compose up", is_progress=True, directory=directory)
    for host in ("h2", "h4"):
        request(f"curl -fsS {HOSTS[host].address}:8081/cgi-bin/hits")
    heading("The logs of its tasks on all hosts")
    if "/cgi-bin/hits" not in run("h1", "pyswarm compose logs web", directory=directory):
        raise DemoFailure("the logs do not have the requests")


def scrape() -> None:
    """Shows the leader's Prometheus metrics about the nodes and the service ``web``."""
    wanted = '^pyswarm_node_up|_healthy.service="web"'
    run(OUTSIDE, f"curl -fsS {HOSTS[leader()].address}:9323/metrics | grep -E '{wanted}'")


def lose_host() -> float:
    """Cuts off the worker. Returns the seconds until its tasks ran elsewhere."""
    heading("Every host serves Prometheus metrics. With --service-metrics, also those of nodes and services")
    scrape()
    heading("The cable of h4 is pulled. Within seconds, its tasks run on the other hosts")
    run(HERE, f"{LAB_TOOL} cut h4")
    started = time.monotonic()
    wait_until(lambda: sum(task.host != "h4" for task in web_tasks()) == REPLICAS, "h4's tasks run elsewhere")
    took_s = time.monotonic() - started
    run("h1", "pyswarm service ps web -f desired-state=running --format '{{.Node}}' | sort | uniq -c")
    heading(f"The metrics show that h4 is down, and that web has its {REPLICAS} tasks again")
    scrape()
    return took_s


def lose_leader() -> float:
    """Kills the leader's manager. Returns the seconds until another one had accepted a change."""
    heading("h4 comes back, and the leader is killed. The managers elect a new one, which takes the next command")
    run(HERE, f"{LAB_TOOL} heal h4")
    wait_for_nodes()
    lost = leader()
    other = next(host for host in ("h1", "h2") if host != lost)
    run(HERE, f"{LAB_TOOL} kill {lost} manager")
    started = time.monotonic()
    run(other, f"pyswarm service scale --detach web={REPLICAS + 2}")
    took_s = time.monotonic() - started
    run(other, "pyswarm node ls")
    return took_s


def tell() -> None:
    """Runs all steps of the demo, and prints a summary with timings."""
    started = time.monotonic()
    make_hosts()
    hosts_up = time.monotonic()
    form_cluster()
    formed_s = time.monotonic() - hosts_up
    create_service()
    cross_hosts()
    serve_https()
    update_service()
    deploy_project()
    replaced_s = lose_host()
    elected_s = lose_leader()
    heading("That was pyswarm")
    print(
        "Four hosts joined with tokens. They ran a service and a Compose project, with a routing mesh, names,\n"
        "an overlay network from etcd and VXLAN, HTTPS, a rolling update and metrics. The cluster went on after\n"
        "it lost a host, and its leader."
    )
    for took_s, what in (
        (formed_s, "to form the cluster"),
        (replaced_s, "from losing h4 until its tasks ran elsewhere"),
        (elected_s, "from killing the leader until the next change was accepted"),
        (time.monotonic() - started, "for the whole demo"),
    ):
        print(f"{took_s:7.1f} s  {what}")
    heading("The hosts keep running: for a shell on h1, for the dashboard, and to remove them")
    print(f"{LAB_TOOL} exec h1 -- bash")
    # On a host, its port would be in that host's network namespace, which a browser does not reach.
    print(f".venv/bin/pyswarm -H unix://{HOSTS['h1'].api_socket} dashboard")
    print("make demo-down")


def main() -> int:
    """Runs the demo, and returns the exit code."""
    try:
        tell()
    except KeyboardInterrupt:
        print("\ninterrupted; the lab is still there: `make demo` starts over, `make demo-down` removes it")
        return 130
    except DemoFailure as exc:
        print(
            f"\nthe demo failed: {exc}\nthe lab is still there to look at; `make demo-down` removes it",
            file=sys.stderr,
        )
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())

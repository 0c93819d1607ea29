"""The faults that leave containers running while visitors get no answer, and the check that the status names each
of them, or that the host repairs it. All faults run side by side, and end with their block.
"""

import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from support.cluster import Cluster
from support.env import wait_until
from support.outside import Outside
from support.volume_commands import pyswarm

#: A silent task takes longest, with about 100 s.
_REPORT_TIMEOUT_S = 120.0
_STEP_TIMEOUT_S = 120.0
_FIRST_PORT = 8090
_SERVER = "echo up > /index.html; httpd -f & wait; sleep 1d"
#: The options of each server, and the command that breaks it. The last server only lets its host probe the others.
_SERVERS = {
    "closed": (("--init",), "killall httpd"),
    "stalled": (("--init",), "killall -STOP httpd"),
    "mute": (
        ("--init", "--cap-add=NET_ADMIN"),
        "for link in $(ls /sys/class/net); do ip link set $link down; done",
    ),
    "starved": (
        ("--init", "--limit-memory=20M"),
        "for _ in 1 2; do dd if=/dev/zero of=/dev/null bs=200M count=1; sleep 1; done",
    ),
    "lingering": (("--stop-grace-period=10m",), "true"),
    "prober": (("--init",), "true"),
}
#: The severity and the end of the title of each problem that the status must have.
_PROBLEMS = {
    ("error", "Service closed has a task that has closed its ports"),
    ("error", "Service stalled has a task that accepts no connections"),
    ("error", "Service mute has a task that cannot be reached"),
    ("warning", "Service starved keeps losing processes for lack of memory"),
    ("warning", "Service lingering is down, and waits for its old task to stop"),
    ("error", "drops large packets"),
}
_NARROW_TUNNEL = (
    "table inet narrow { chain c { type filter hook prerouting priority -400; "
    "udp dport { 4789, 4790 } meta length > 1300 drop; }; }"
)


def inject_silences(swarm: Cluster) -> None:
    """Breaks servers on h3, the tunnel to h1, and the HTTPS proxy of h2. Fails unless the status names each fault,
    the proxy is replaced, and the problems end with their faults. The swarm must have a domain.
    """
    with _servers(swarm) as ports, _narrow_tunnel(swarm, "h1"), _frozen_proxy(swarm, "h2") as frozen_pids:
        for name, (_, fault) in _SERVERS.items():
            (task,) = swarm.running(name)
            swarm.lab.docker(task.node, "exec", task.container, "sh", "-c", fault)
        pyswarm(swarm, "service", "update", "--detach", "--force", "lingering")
        for name in ("closed", "stalled", "mute"):
            assert not _answers(swarm, ports[name]), f"{name} still answers"
        try:
            wait_until(lambda: _reported(swarm) == _PROBLEMS, _REPORT_TIMEOUT_S, "each fault is named", 3)
        finally:
            print("the status lacks:", _PROBLEMS - _reported(swarm), flush=True)
        wait_until(lambda: _proxy_pids(swarm, "h2") - frozen_pids, _REPORT_TIMEOUT_S, "the proxy is replaced")
    wait_until(lambda: not _reported(swarm), _REPORT_TIMEOUT_S, "the problems have ended", 3)


def _reported(swarm: Cluster) -> set[tuple[str, str]]:
    """Returns those of the expected problems that the status has."""
    problems = swarm.get("/pyswarm/status")["Problems"]
    return {
        (severity, title)
        for severity, title in _PROBLEMS
        if any(problem["Severity"] == severity and problem["Title"].endswith(title) for problem in problems)
    }


def _answers(swarm: Cluster, port: int) -> bool:
    return bool(Outside(swarm.lab).get(swarm.lab.ip("h2"), port))


@contextmanager
def _servers(swarm: Cluster) -> Iterator[dict[str, int]]:
    """Runs the servers during the block, and yields their published ports once they answer."""
    ports = {name: port for port, name in enumerate(_SERVERS, _FIRST_PORT)}
    with ExitStack() as cleanup:
        for name, (options, _) in _SERVERS.items():
            place = f"--constraint=node.hostname=={'h2' if name == 'prober' else 'h3'}"
            given = (f"--name={name}", f"--publish={ports[name]}:80", place, *options)
            command = ("busybox:latest", "sh", "-c", _SERVER)
            pyswarm(swarm, "service", "create", "--detach", "--no-resolve-image", *given, *command)
            cleanup.callback(_remove, swarm, name)
        for name, port in ports.items():
            wait_until(partial(_answers, swarm, port), _STEP_TIMEOUT_S, f"{name} answers")
        yield ports


def _remove(swarm: Cluster, name: str) -> None:
    """Removes a service, and ends its containers without their grace period."""
    tasks = swarm.tasks(name)
    pyswarm(swarm, "service", "rm", name)
    for task in tasks:
        swarm.lab.docker(task.node, "kill", task.container, check=False)


@contextmanager
def _narrow_tunnel(swarm: Cluster, host: str) -> Iterator[None]:
    swarm.lab.sh(host, "nft", _NARROW_TUNNEL)
    try:
        yield
    finally:
        swarm.lab.sh(host, "nft", "delete table inet narrow")


def _proxy_pids(swarm: Cluster, host: str) -> set[int]:
    """Returns the processes of haproxy in the host's network namespace."""
    argv = ("ip", "netns", "pids", Path(swarm.lab.netns(host)).name)
    pids = set()
    for pid in subprocess.run(argv, check=True, capture_output=True, text=True).stdout.split():
        with suppress(OSError):
            if Path(f"/proc/{pid}/comm").read_text() == "haproxy\n":
                pids.add(int(pid))
    return pids


@contextmanager
def _frozen_proxy(swarm: Cluster, host: str) -> Iterator[set[int]]:
    pids = _proxy_pids(swarm, host)
    assert pids, f"{host} has no proxy"
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        yield pids
    finally:
        for pid in pids & _proxy_pids(swarm, host):
            os.kill(pid, signal.SIGCONT)

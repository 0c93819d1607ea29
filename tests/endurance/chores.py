"""What the owner of a server does to it in a year, and how much each chore may disturb the project.

- An engine without live-restore ends its containers when it stops. Requests may fail until 3 s after that.
- A reload of the firewall removes all rules. Requests may fail until the rules are restored.
- Otherwise no request fails, and no web server is restarted.
"""

import json
import random
import select
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from http import HTTPStatus
from itertools import product
from typing import NamedTuple

from endurance.upkeep import CRASHER, CRASHER_NETWORK, PAGE, RECOVERY_TIMEOUT_S, Upkeep
from lab import api
from lab.names import lab_of
from support.env import wait_until
from support.overlay_net import run

from pyswarm.common.system import linux_calls

ENGINES = {"h1": "own", "h2": "26", "h3": "28"}
#: Only one of these hosts has live-restore, so each run upgrades an engine with that setting and without it.
UPGRADED_HOSTS = ("h1", "h2")
#: These limits do not grow with the machine's load, because a swarm that waits for the engine would then pass.
WITHDRAWN_S = 3.0
RULES_RESTORED_S = 5.0
#: A range that many VPNs use, and clients in its first subnets.
VPN_RANGE = "10.0.0.0/16"
VPN_CLIENTS = ("10.0.0.200", "10.0.1.200", "10.0.2.200")


class Outage(NamedTuple):
    """The disturbance that a chore may cause. It began at ``began_s`` of ``time.monotonic``, and requests may fail
    for ``limit_s`` after that. ``restarted_host`` is the host whose containers have ended, if any.
    """

    began_s: float
    limit_s: float
    restarted_host: str = ""


Chore = Callable[[Upkeep, str], Outage | None]


def check_chore(project: Upkeep, chore: Chore, host: str) -> None:
    """Does a chore under requests. Fails if the project does not recover, or was disturbed more than the chore
    allows.
    """
    servers = {name: project.process_of(PAGE, name) for name in ENGINES}
    began_s = time.monotonic()
    with project.clients.running():
        outage = chore(project, host)
        project.wait_recovered()
    if failed := [visit for visit in project.clients.since(began_s) if visit.page not in ENGINES]:
        assert outage, f"{len(failed)} requests have failed, from {failed[0]} to {failed[-1]}"
        lasted_s = failed[-1].began_s - outage.began_s
        assert lasted_s <= outage.limit_s, f"a request has failed after {lasted_s:.1f} s: {failed[-1]}"
    for name, pid in servers.items():
        may_restart = outage and outage.restarted_host == name
        assert may_restart or project.process_of(PAGE, name) == pid, f"the web server on {name} was restarted"


def restart_engine(project: Upkeep, host: str) -> Outage | None:
    """Restarts a host's engine, and then turns live-restore on or off for the next restart."""
    outage = _stop_engine(project, host)
    project.lab.start(host, "engine")
    files, wanted = (
        lab_of(project.lab.prefix).host(int(host.removeprefix("h"))),
        not _has_live_restore(project, host),
    )
    config = files.folder / "daemon.json"
    config.write_text(json.dumps(json.loads(config.read_text()) | {"live-restore": wanted}))
    project.lab.kill(host, "engine", "HUP")
    wait_until(lambda: _has_live_restore(project, host) == wanted, RECOVERY_TIMEOUT_S, "the engine has reloaded")
    # The lab writes the engine's settings anew at each start.
    if wanted:
        files.stock_flag.unlink()
    else:
        files.stock_flag.touch()
    return outage


def _has_live_restore(project: Upkeep, host: str) -> bool:
    return project.lab.docker(host, "info", "--format={{.LiveRestoreEnabled}}").stdout.strip() == "true"


def upgrade_engine(project: Upkeep, host: str) -> Outage | None:
    def version() -> str:
        return project.lab.docker(host, "version", "--format={{.Server.Version}}").stdout

    before = version()
    outage = _stop_engine(project, host)
    project.lab.verb("upgrade", host, "28")
    assert version() != before, "the engine was not upgraded"
    return outage


def _stop_engine(project: Upkeep, host: str) -> Outage | None:
    """Stops a host's engine. Returns once the replicas that still run have served requests later than the swarm
    may take to withdraw a replica.
    """
    lab, hosts = project.lab, project.cluster.hosts
    if _has_live_restore(project, host):
        lab.kill(host, "engine", "TERM")
        project.wait_served_by(hosts, time.monotonic() + WITHDRAWN_S)
        return None
    with ThreadPoolExecutor(1) as pool, open(linux_calls.pidfd_open(project.process_of(PAGE, host))) as process:
        stopping = pool.submit(lab.kill, host, "engine", "TERM")
        assert select.select([process], [], [], RECOVERY_TIMEOUT_S)[0], "the web server outlives its engine"
        outage = Outage(time.monotonic(), WITHDRAWN_S, host)
        stopping.result()
    # The further second has enough requests that some of them would go to a replica that was not withdrawn.
    project.wait_served_by([other for other in hosts if other != host], outage.began_s + outage.limit_s + 1)
    replicas = lab.sh(host, "pyswarm", "service", "ls", f"--filter=name={PAGE}", "--format={{.Replicas}}").stdout
    assert replicas.startswith("2/3"), f"'service ls' shows {replicas}"
    return outage


def prune(project: Upkeep, host: str) -> None:
    """Prunes a host until a prune has met its crashing task between two runs, and so has taken its network."""

    def takes_network() -> bool:
        return not project.process_of(CRASHER, host) and CRASHER_NETWORK in _prune_engine(project, host)

    wait_until(takes_network, RECOVERY_TIMEOUT_S, "a prune takes the network of the crashing task")


def prune_all_hosts(project: Upkeep, _host: str) -> None:
    """Prunes all hosts at the same moment, as cron does, so that no host can replace another host's images."""

    def takes_image() -> bool:
        task = project.run_job()
        image_id = project.cluster.containers(task.node)[task.container]["Image"]
        with ThreadPoolExecutor() as pool:
            return image_id in "".join(pool.map(partial(_prune_engine, project), project.cluster.hosts))

    # A prune spares the image if the job's schedule starts the job at that moment.
    wait_until(takes_image, RECOVERY_TIMEOUT_S, "the prunes take the job's image")
    project.run_job()


def _prune_engine(project: Upkeep, host: str) -> str:
    """Prunes all that a host's engine can prune, and returns the output of ``docker system prune``."""
    deleted = project.lab.docker(host, "system", "prune", "--all", "--force", "--volumes").stdout
    # Newer versions of the API spare named volumes by default.
    status, answer = api.request(project.lab.engine(host), "POST", "/v1.41/volumes/prune")
    assert status == HTTPStatus.OK, answer
    return deleted


def reload_firewall(project: Upkeep, host: str) -> Outage:
    project.lab.sh(host, "sh", "-ec", "nft flush ruleset; iptables -P FORWARD DROP")
    return Outage(time.monotonic(), RULES_RESTORED_S)


def connect_vpn(project: Upkeep, host: str) -> None:
    """Adds and removes the route of a usual VPN, which must disturb neither the VPN's clients nor the project.
    Then does the same with a route that collides with a network of the project.
    """
    lab = project.lab
    with _route(project, host, VPN_RANGE):
        for client in VPN_CLIENTS:
            run("ip", "-n", lab.netns("sw"), "address", "replace", f"{client}/32", "dev", "lo")
            answer = project.outside.run("busybox", "ping", "-c1", "-W5", "-I", client, lab.ip(host))
            assert answer, f"the VPN's client {client} does not reach {host}"
        project.wait_for_start(host, project.starts(host))
    subnet = project.crasher_subnet()

    def is_reported() -> bool:
        problems = lab.sh(host, "pyswarm", "status", check=False).stdout.split("\n\n")
        return any(subnet in problem and host in problem.split() for problem in problems)

    with _route(project, host, subnet):
        wait_until(is_reported, RECOVERY_TIMEOUT_S, "status names the host with the colliding route")


@contextmanager
def _route(project: Upkeep, host: str, subnet: str) -> Iterator[None]:
    """Routes a subnet to the lab's switch during the block."""
    route = (subnet, "via", project.outside.addr, "metric", "50")
    project.lab.sh(host, "ip", "route", "add", *route)
    yield
    project.lab.sh(host, "ip", "route", "del", *route)


def restart_daemon(project: Upkeep, host: str) -> None:
    project.lab.kill(host, "daemon", "TERM")
    project.lab.start(host, "daemon")
    wait_until(project.cluster.leader, RECOVERY_TIMEOUT_S, "there is a leader")
    project.cluster.wait_etcd()


def year(seed: int) -> list[tuple[Chore, str]]:
    """Returns each chore with each host, in the seed's order. Each engine is restarted with and without
    live-restore. An upgrade comes after its host's other chores, so that the earlier engine gets them too.
    """
    chance = random.Random(seed)
    chores: list[tuple[Chore, str]] = [(prune_all_hosts, "")]
    chores += product(
        (restart_engine, restart_engine, prune, reload_firewall, connect_vpn, restart_daemon), ENGINES
    )
    chance.shuffle(chores)
    for upgraded in UPGRADED_HOSTS:
        last = max(index for index, (_, host) in enumerate(chores) if host in (upgraded, ""))
        chores.insert(chance.randint(last + 1, len(chores)), (upgrade_engine, upgraded))
    return chores

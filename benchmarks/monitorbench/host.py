"""Measures on one real host: how soon a failure is on the page, and what collecting usage costs."""

import os
import signal
import time
from collections.abc import Callable
from functools import partial

from netbench.report import Comparison
from servicebench.accounts import Accounts
from servicebench.operations import create_service, make_network, must, poll, remove_service, spec_of
from support.browser import chromium
from support.cluster import Cluster
from support.dashboard import dashboard_of

from monitorbench.pages import time_to_problem, timed_page
from monitorbench.processor import Timeline
from pyswarm.common.types.usage import STEP_S

TASKS = 80
#: Around the beginning of a step: the node takes its sample then, and the leader fetches it a second later.
BEFORE_S, AFTER_S = 0.2, 1.8
ENGINE = ("dockerd", "containerd", "shims")


def bench_failure(cluster: Cluster, repeat: int) -> list[Comparison]:
    """Kills the process of a service's only task, and measures how soon the dashboard's first screen shows the
    problem.
    """
    taken_s = []
    with dashboard_of(cluster.lab, cluster.ask) as url, chromium() as browser, timed_page(browser, url) as page:
        for name in (f"failing{number}" for number in range(repeat)):
            spec = spec_of(name, 1)
            del spec["TaskTemplate"]["Networks"]
            must(cluster, "POST", "/services/create", spec)
            (task,) = cluster.wait_running(name, 1)
            pid = cluster.containers(cluster.ask)[task.container]["State"]["Pid"]
            taken_s.append(time_to_problem(page, name, partial(os.kill, pid, signal.SIGKILL)))
            remove_service(cluster, name)
    return [Comparison("from a kill to the first screen", "s", {"real host": taken_s}, limits={"real host": 1.0})]


def bench_usage(cluster: Cluster, repeat: int) -> list[Comparison]:
    """Measures the share of a core that pyswarmd needs to collect the usage of idle tasks.

    For comparison, it measures what one ``docker stats`` per sampling step costs the engine, without the client's
    own time.
    """
    make_network(cluster)
    create_service(cluster, "idle", TASKS)
    poll(lambda: bool(cluster.get("/pyswarm/usage")["Services"]), "the tasks have a sample")
    time.sleep(STEP_S - (time.time() + 1) % STEP_S)
    daemon = Timeline(cluster.processes(cluster.ask)["pyswarmd"], (repeat - 1) * STEP_S + 5)
    first_s = (daemon.start_s // STEP_S + 1) * STEP_S
    steps_s = [first_s + number * STEP_S for number in range(repeat)]

    stats = ("docker", "-H", f"unix://{cluster.lab.engine(cluster.ask)}", "stats", "--no-stream")
    spent_s = {
        "pyswarmd": [daemon.extra_s(step_s - BEFORE_S, step_s + AFTER_S) for step_s in steps_s],
        "docker stats": [_engine_s(cluster, partial(cluster.lab.sh, cluster.ask, *stats)) for _ in range(repeat)],
    }
    shares = {way: [100 * each_s / STEP_S for each_s in found_s] for way, found_s in spent_s.items()}
    return [
        Comparison(f"usage of {TASKS} tasks", "% of a core", shares, limits={"pyswarmd": 0.5}),
        Comparison(f"idle with {TASKS} tasks", "% of a core", {"all of pyswarmd": [daemon.percent]}),
    ]


def _engine_s(cluster: Cluster, work: Callable[[], object]) -> float:
    """Returns the engine's processor time during ``work``, less that of an equally long pause."""

    def during(action: Callable[[], object]) -> float:
        accounts = Accounts(cluster.lab.prefix, cluster.ask)
        action()
        return sum(spent_s for kind, spent_s in accounts.read().items() if kind in ENGINE)

    began_s = time.monotonic()
    busy_s = during(work)
    return busy_s - during(partial(time.sleep, time.monotonic() - began_s))

"""Measures what monitoring costs the leader of a large swarm."""

import time
from collections import defaultdict
from contextlib import ExitStack
from itertools import cycle

from netbench.report import Comparison
from support.browser import chromium, opened
from support.dashboard import visit

from monitorbench.pages import VIEWS
from monitorbench.processor import Timeline, precise_cpu_s
from monitorbench.swarm import LargeSwarm
from pyswarm.common.types import usage
from pyswarm.manager.monitoring.status.collector import ROUND_S
from pyswarm.proto.queries import NETWORK_PATHS, READ_USAGE

DASHBOARDS = 10
#: A multiple of the periods of the status and of the usage.
PERIOD_S = 30
SETTLE_S = 5.0
#: The leader's work for a round begins before the first query and ends after the last.
BEFORE_S, AFTER_S = 0.1, 0.9


def bench_idle(swarm: LargeSwarm, repeat: int) -> list[Comparison]:
    """Measures the share of a core that an idle leader spends on its rounds of queries for status and usage.

    The nodes note when they are asked, and the leader's extra processor time at those moments is the cost of a
    round.
    """
    leader = Timeline(swarm.pids["manager"], (repeat + 1) * usage.STEP_S)
    asked = swarm.ask("rounds")
    rounds = {kind: [(first_s - BEFORE_S, last_s + AFTER_S) for first_s, last_s in asked[kind]] for kind in asked}

    def shares(kind: str, period_s: float, *, unless_during: str = "") -> list[float]:
        return [
            100 * leader.extra_s(start_s, end_s) / period_s
            for start_s, end_s in rounds[kind]
            if leader.start_s < start_s and end_s < leader.end_s
            if not any(start_s < to_s and from_s < end_s for from_s, to_s in rounds.get(unless_during, ()))
        ]

    found = {
        "status": shares(NETWORK_PATHS.name, ROUND_S, unless_during=READ_USAGE.name),
        "usage": shares(READ_USAGE.name, usage.STEP_S),
        "all of the manager": [leader.percent],
    }
    return [Comparison("idle leader", "% of a core", found)]


def bench_scrape(swarm: LargeSwarm, repeat: int) -> list[Comparison]:
    """Measures the time, processor time and size of a scrape of the metrics, through the API and on the metrics
    port. The port has no token, so it leaves out services and nodes.
    """
    lab, host = swarm.cluster.lab, swarm.cluster.ask
    sources = {
        "API": ("--unix-socket", lab.socket(host), "http://localhost/pyswarm/metrics"),
        "port": ("http://127.0.0.1:9323/metrics",),
    }
    found: dict[tuple[str, str], dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for _ in range(repeat):
        # Halfway between two rounds of queries for usage.
        time.sleep(-(time.time() - usage.STEP_S * 2 / 3) % usage.STEP_S)
        for way, source in sources.items():
            before_s = precise_cpu_s(swarm.pids["manager"])
            *lines, taken_s = lab.sh(host, "curl", "-sf", "-w", "%{time_total}", *source).stdout.splitlines()
            found["manager's processor time", "s"][way].append(precise_cpu_s(swarm.pids["manager"]) - before_s)
            found["time", "s"][way].append(float(taken_s))
            found["size", "kB"][way].append(sum(len(line) + 1 for line in lines) / 1000)
            found["samples", "series"][way].append(sum(not line.startswith("#") for line in lines))
    return [Comparison(f"scrape, {what}", unit, samples) for (what, unit), samples in found.items()]


def bench_dashboards(swarm: LargeSwarm, _repeat: int) -> list[Comparison]:
    """Measures the processor use of manager and gateway without and with open dashboards, in a quiet swarm and
    while tasks fail. Each dashboard has its own client process and browser profile.
    """
    found: dict[str, dict[str, list[float]]] = defaultdict(dict)

    def measure(condition: str, way: str) -> None:
        time.sleep(SETTLE_S)
        pids = (swarm.pids["manager"], swarm.pids["gateway"])
        before_s = sum(map(precise_cpu_s, pids))
        time.sleep(PERIOD_S)
        found[condition][way] = [100 * (sum(map(precise_cpu_s, pids)) - before_s) / PERIOD_S]

    for condition, per_s in (("no changes", 0), ("a failure each second", 1)):
        with swarm.failing(per_s), ExitStack() as stack:
            measure(condition, "no dashboard")
            browser = stack.enter_context(chromium())
            urls = [stack.enter_context(swarm.dashboard()) for _ in range(DASHBOARDS)]
            pages = [stack.enter_context(opened(browser, url)) for url in urls]
            for page in pages:
                page.wait_for_selector(VIEWS["/"])
            measure(condition, f"{DASHBOARDS} first screens")
            for page, view in zip(pages, cycle(("/services", "/nodes", "/map", "/"))):
                visit(page, view)
            measure(condition, f"{DASHBOARDS} with lists and maps")
    return [Comparison(f"manager and gateway, {name}", "% of a core", ways) for name, ways in found.items()]

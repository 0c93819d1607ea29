"""Measures what 20 more tasks on each host cost its daemons, by the number of tasks that exist.

With up to 200 tasks on each of two hosts of both systems, one after the other, that takes about twelve minutes.
"""

import time

from storebench.figures import log

from servicebench.accounts import Accounts
from servicebench.idle import IDLE_WITH, idle_hosts
from servicebench.operations import create_service, remove_service, scale_service, spec_of
from servicebench.systems import both_systems
from servicebench.table import aligned

HOSTS = 2
#: How many tasks a host has when it gets ``FURTHER`` ones.
BEFORE = (0, 20, 40, 60, 80, 180)
FURTHER = 20
#: Hosts go on working when all tasks run, such as on what they put off. So that is measured too.
AFTERWARDS_S = 6.0
DAEMONS = {"pyswarm": ("pyswarmd", "dockerd"), "swarm": ("dockerd",)}

Row = dict[str, float]


def bench_growth() -> dict[str, Row]:
    """Returns the processor seconds of a host's daemons by step, and the seconds until all tasks of it ran.

    Further rows have the share of a core that the idle manager and the idle worker take.
    """
    columns = {f"{before}-{before + FURTHER}": before for before in BEFORE}
    rows: dict[str, Row] = {}
    idle: dict[str, Row] = {}
    with both_systems(HOSTS, managers=1) as systems:
        for name, cluster in systems.in_turn(0):
            # The first task on a host takes longer, and is not measured.
            create_service(cluster, "first", HOSTS)
            create_service(cluster, "many", 0)
            for column, before in columns.items():
                scale_service(cluster, spec_of("many", HOSTS * before))
                time.sleep(AFTERWARDS_S)
                if before == IDLE_WITH:
                    for host, shares in idle_hosts(cluster).items():
                        idle[f"{name}: idle {'manager' if host in cluster.managers else 'worker'}"] = shares
                accounts = Accounts(cluster.lab.prefix)
                elapsed_s = scale_service(cluster, spec_of("many", HOSTS * (before + FURTHER)))
                time.sleep(AFTERWARDS_S)
                spent = accounts.read()
                for daemon in DAEMONS[name]:
                    rows.setdefault(f"{name}: {daemon} s", {})[column] = round(spent.get(daemon, 0.0) / HOSTS, 2)
                rows.setdefault(f"{name}: elapsed s", {})[column] = round(elapsed_s, 1)
            remove_service(cluster, "many")  # or its end would disturb the measurement of the other system
    cells = [[what, *(f"{row[column]:.2f}" for column in columns)] for what, row in rows.items()]
    log("\n" + aligned([["tasks on a host", *columns], *cells]) + "\n")
    for what, shares in idle.items():
        log(f"{what} with {IDLE_WITH} tasks: {shares}")
    return rows | idle

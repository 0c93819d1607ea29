"""Measures what 20 more tasks on each host cost its daemons, by the number of tasks that exist.

With up to 200 tasks on each of two hosts of both systems, one after the other, that takes about twelve minutes.
"""

import time

from support.cluster import Cluster

from servicebench.accounts import Accounts
from servicebench.operations import create_service, remove_service, scale_service, spec_of
from servicebench.systems import both_systems
from servicebench.table import SampleTable

HOSTS = 2
#: How many tasks a host has when it gets ``FURTHER`` ones.
BEFORE = (0, 20, 40, 60, 80, 180)
FURTHER = 20
#: Hosts go on working when all tasks run, such as on what they put off. So that is measured too.
AFTERWARDS_S = 6.0
DAEMONS = ("pyswarmd", "dockerd")
#: Idle hosts are measured with so many tasks each, and for so long.
IDLE_WITH, IDLE_S = 80, 60.0


def bench_growth() -> SampleTable:
    """Measures the processor time of a host's daemons for each step, and the share of a core that the idle manager
    and the idle worker take.
    """
    measured, idle = SampleTable(), SampleTable()
    with both_systems(HOSTS, managers=1) as systems:
        for system, cluster in systems.in_turn(0):
            # The first task on a host takes longer, and is not measured.
            create_service(cluster, "first", HOSTS)
            create_service(cluster, "many", 0)
            for before in BEFORE:
                scale_service(cluster, spec_of("many", HOSTS * before))
                time.sleep(AFTERWARDS_S)
                if before == IDLE_WITH:
                    _measure_idle(idle, system, cluster)
                accounts = Accounts(cluster.lab.prefix)
                scale_service(cluster, spec_of("many", HOSTS * (before + FURTHER)))
                time.sleep(AFTERWARDS_S)
                spent_s = accounts.read()
                for daemon in DAEMONS:
                    if daemon in spent_s:
                        what = f"Processor time of `{daemon}` for tasks {before + 1} to {before + FURTHER}"
                        measured.add(what, system, spent_s[daemon] / HOSTS, "s")
            remove_service(cluster, "many")  # or its end would disturb the measurement of the other system
    measured.extend(idle)
    return measured


def _measure_idle(measured: SampleTable, system: str, cluster: Cluster) -> None:
    accounts = {host: Accounts(cluster.lab.prefix, host) for host in cluster.hosts}
    time.sleep(IDLE_S)
    for host, opened in accounts.items():
        role = "manager" if host in cluster.managers else "worker"
        what = f"Share of a core that an idle {role} with {IDLE_WITH} tasks uses, with its engine"
        measured.add(what, system, opened.percent()["together"], "%")

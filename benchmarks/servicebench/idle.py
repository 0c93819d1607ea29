"""Measures what each system costs while nothing happens, and so how much it disturbs the other one here."""

import time

from support.cluster import Cluster

from servicebench.accounts import Accounts
from servicebench.systems import Systems

SETTLE_S = 5.0
SECONDS = 10.0
#: Long enough for one of each regular comparison with the kernel and with the store.
HOST_SECONDS = 60.0


def bench_idle(systems: Systems) -> dict[str, dict[str, float]]:
    """Returns the percentage of a core by kind of process, for all hosts of a system together."""
    time.sleep(SETTLE_S)
    accounts = {name: Accounts(cluster.lab.prefix) for name, cluster in systems.in_turn(0)}
    time.sleep(SECONDS)
    return {name: _percent(opened, SECONDS) for name, opened in accounts.items()}


def idle_hosts(cluster: Cluster) -> dict[str, dict[str, float]]:
    """Returns the percentage of a core by kind of process, for each host."""
    accounts = {host: Accounts(cluster.lab.prefix, host) for host in cluster.hosts}
    time.sleep(HOST_SECONDS)
    return {host: _percent(opened, HOST_SECONDS) for host, opened in accounts.items()}


def _percent(accounts: Accounts, elapsed_s: float) -> dict[str, float]:
    return {f"{kind} %": round(100 * spent_s / elapsed_s, 1) for kind, spent_s in accounts.read().items()}

"""Measures what pyswarm costs a small server, with the settings of ``swarm create``, beside Docker Swarm.

Memory is read after the starts, so that it includes what they leave behind. To save time, the tasks with which the
hosts are idle end with the labs.
"""

import time
from collections import defaultdict
from collections.abc import Container
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from clients import bench_clients
from storebench.figures import log, median

from servicebench import memory
from servicebench.accounts import Accounts
from servicebench.create_remove import prepare
from servicebench.idle import HOST_SECONDS, IDLE_WITH, SETTLE_S, percent
from servicebench.operations import create_service, remove_service
from servicebench.systems import Systems, both_systems
from servicebench.table import account_table, aligned

ROWS = ("client", "start", "memory", "idle")
_CREATE_OPTIONS = ("--encrypted", "--volume-backup-every", "1h")
_SERVICE = "many"
_CONTROL_PLANE = ("pyswarmd", "manager", "etcd")
#: The idle rounds begin this long after each other, and so overlap.
_IDLE_STEP_S = 15.0

#: The figure of each round, by row.
Rows = defaultdict[str, list[float]]


def bench_footprint(hosts: int, repeat: int, replicas: int, wanted: Container[str]) -> dict[str, Any]:
    """Prints the table of the ``wanted`` `ROWS`, and returns its medians with the figures of all rounds."""
    rows: Rows = defaultdict(list)
    with both_systems(hosts, init_options=_CREATE_OPTIONS) as systems:
        systems.pyswarm.wait_etcd()
        prepare(systems)
        try:
            for number in range(repeat):
                if "client" in wanted:
                    _clients(systems, rows)
                if "start" in wanted:
                    _start(systems, rows, number, replicas)
            if "memory" in wanted:
                _memory(systems, rows, repeat)
            if "idle" in wanted:
                _idle(systems, rows, repeat, hosts * IDLE_WITH)
        finally:
            lines = [[row, f"{median(found, 2):g}", *(f"{x:.2f}" for x in found)] for row, found in rows.items()]
            rounds = [f"round {number + 1}" for number in range(repeat)]
            padded = [[*line, *[""] * (2 + repeat - len(line))] for line in lines]
            log(f"\n{aligned([['', 'median', *rounds], *padded])}\n")
    return {row: {"median": median(found, 2), "all": found} for row, found in rows.items()}


def _memory(systems: Systems, rows: Rows, repeat: int) -> None:
    for by_role in memory.with_a_site(systems.pyswarm, repeat):
        for role, used in by_role.items():
            rows[f"private memory of a {role}, MiB"].append(used.pop("together"))
            for kind, mib in used.items():
                rows[f"  {role}: {kind}"].append(mib)


def _clients(systems: Systems, rows: Rows) -> None:
    found = bench_clients(systems.pyswarm, 1)
    log(f"service ls: {found}")
    rows["pyswarm service ls, ms"].append(found["pyswarm_ms"])
    rows["pyswarm service ls over docker service ls"].append(found["ratio"])


def _start(systems: Systems, rows: Rows, number: int, replicas: int) -> None:
    took_s, spent = {}, {}
    for name, cluster in systems.in_turn(number):
        accounts = Accounts(cluster.lab.prefix)
        took_s[name] = create_service(cluster, _SERVICE, replicas)
        spent[name] = accounts.read()
        remove_service(cluster, _SERVICE)
    log(f"\n{account_table(spent)}\n")
    for name in ("pyswarm", "swarm"):
        rows[f"starting {replicas} tasks, {name}, s"].append(took_s[name])
    rows[f"starting {replicas} tasks, over Docker Swarm"].append(took_s["pyswarm"] / took_s["swarm"])
    ours_s = sum(spent["pyswarm"].get(kind, 0.0) for kind in _CONTROL_PLANE)
    rows["processor time of pyswarmd, managers and etcd for that, s"].append(ours_s)
    rows["  of which pyswarmd"].append(spent["pyswarm"]["pyswarmd"])


def _idle(systems: Systems, rows: Rows, repeat: int, replicas: int) -> None:
    """Adds to ``rows`` the processor use of both systems with idle tasks. Both are measured in the same minutes,
    each by its own processes.
    """
    log(f"starting {replicas} tasks in both systems")
    both = dict(systems.in_turn(0))
    for cluster in both.values():
        create_service(cluster, _SERVICE, replicas)
    time.sleep(SETTLE_S)

    def one_round(number: int) -> dict[str, dict[str, float]]:
        time.sleep(number * _IDLE_STEP_S)
        opened = {name: Accounts(cluster.lab.prefix) for name, cluster in both.items()}
        time.sleep(HOST_SECONDS)
        return {name: percent(accounts, HOST_SECONDS) for name, accounts in opened.items()}

    with ThreadPoolExecutor(repeat) as pool:
        for shares in pool.map(one_round, range(repeat)):
            log(f"idle: {shares}")
            together = {name: share["together %"] for name, share in shares.items()}
            for name, share in together.items():
                rows[f"idle with {IDLE_WITH} tasks a host, {name}, % of a core"].append(share)
            rows["idle, over Docker Swarm"].append(together["pyswarm"] / together["swarm"])
    for role, used in memory.by_role(systems.pyswarm).items():
        log(f"private MiB of a {role} with {IDLE_WITH} tasks and no domain: {used}")

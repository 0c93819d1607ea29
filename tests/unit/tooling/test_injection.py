"""The fault injector makes calls fail, and a round notices a dead loop or an exit that is not allowed."""

import subprocess
import sys
from itertools import product
from pathlib import Path

from endurance.round import dead_loops, is_listed_cause, is_postponed_copy
from injection.protocol import PROCESSES, FaultKind, ProcessExit
from injection.schedule import schedule
from support.repository import ROOT

HOSTS = ("h1", "h2")
#: The faults cannot be uninstalled, so they get a process of their own. It prints the kinds whose call has failed.
_TRY_EACH_KIND = """
import os, socket, sqlite3, subprocess, sys, threading, time
sys.path.append("tests")
from injection import faults
from injection.protocol import FaultPlan
from pyswarm.overlay.linux.rtnetlink import RouteSocket

calls = {
    "descriptors": lambda: os.listdir("/"),
    "fork": lambda: subprocess.run(["true"]),
    "thread": lambda: threading.Thread().start(),
    "program": lambda: subprocess.run([f"{sys.argv[1]}/tc"], check=True, timeout=1, capture_output=True),
    "netlink": lambda: RouteSocket().link(1),
    "disk": lambda: open(f"{sys.argv[1]}/file", "w").close(),
    "sqlite": lambda: sqlite3.connect(":memory:").execute("SELECT 1"),
    "dns": lambda: socket.getaddrinfo("127.0.0.1", 80),
}
os.symlink("/bin/true", f"{sys.argv[1]}/tc")
dice = faults.Dice("daemon", lambda kind, what: None)
faults.install(dice)
for kind, call in calls.items():
    dice.follow(FaultPlan(rates={"manager": {kind: 1.0}}))
    call()
    dice.follow(FaultPlan(rates={"daemon": {kind: 1.0}}))
    try:
        call()
    except Exception:
        print(kind)
now_s = time.time()
dice.follow(FaultPlan(clock_offset_s=-90))
if time.time() < now_s:
    print("clock")
"""
_START_GRPC = """
import asyncio, sys
import grpc.aio
sys.path.append("tests")
from injection import faults
from injection.protocol import FaultPlan

async def main():
    dice = faults.Dice("daemon", lambda kind, what: None)
    faults.install(dice)
    dice.follow(FaultPlan(rates={"daemon": {"descriptors": 1.0, "thread": 1.0}}))
    grpc.aio.server()
    dice.follow(FaultPlan())

asyncio.run(main())
"""


def test_the_calls_fail_only_in_the_process_of_the_plan(tmp_path: Path) -> None:
    argv = [sys.executable, "-P", "-c", _TRY_EACH_KIND, str(tmp_path)]
    failed = subprocess.run(argv, cwd=ROOT, capture_output=True, text=True, check=True).stdout.split()
    # The round checks the other two kinds, which need root and an engine.
    assert set(failed) == {*FaultKind, "clock"} - {FaultKind.NFT, FaultKind.ENGINE}


def test_the_calls_without_which_grpc_crashes_are_spared() -> None:
    subprocess.run([sys.executable, "-P", "-c", _START_GRPC], cwd=ROOT, check=True)


def test_a_seed_decides_the_schedule_and_each_process_meets_each_kind_within_a_minute() -> None:
    steps = list(schedule(1, 60, HOSTS, HOSTS))
    assert steps == list(schedule(1, 60, HOSTS, HOSTS)) != list(schedule(2, 60, HOSTS, HOSTS))
    assert sum(step.duration_s for step in steps) == 60
    for host, process in product(HOSTS, PROCESSES):
        assert {kind for step in steps for kind in step.plans[host].rates[process]} == set(FaultKind)


def test_a_loop_may_move_with_the_leader_but_not_end() -> None:
    def loops(on_h1: str, on_h2: str) -> dict[tuple[str, str], frozenset[str]]:
        return {("h1", "manager"): frozenset(on_h1.split()), ("h2", "manager"): frozenset(on_h2.split())}

    before = loops("status scheduler", "status")
    assert dead_loops(before, loops("status", "status scheduler")) == []
    assert dead_loops(before, loops("status scheduler", "")) == ["status on h2"]
    assert dead_loops(before, loops("status", "status")) == ["scheduler"]
    assert dead_loops(loops("agent.task", "agent.task"), loops("", "agent.task")) == []


def test_only_a_start_and_the_raft_log_may_end_a_child() -> None:
    assert is_listed_cause(ProcessExit("gateway", False, ("OSError",), ""))
    assert is_listed_cause(ProcessExit("manager", True, ("RaftStorageError", "OSError"), ""))
    assert not is_listed_cause(ProcessExit("manager", True, ("OSError",), ""))
    assert not is_listed_cause(ProcessExit("daemon", False, ("OSError",), ""))


def test_only_the_copy_of_a_volume_without_a_manual_backup_may_be_postponed() -> None:
    problem = {"Kind": "backup", "Aspect": "copy", "Name": "h2/books_data"}
    assert is_postponed_copy(problem)
    assert not is_postponed_copy(problem | {"Name": "h2/books_plain"})
    assert not is_postponed_copy(problem | {"Aspect": "damage"})

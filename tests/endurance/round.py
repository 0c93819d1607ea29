"""A round of injected faults beside a project in use, and the checks after the faults have ended.

- The status names each fault that hangs.
- No daemon has exited. A manager or gateway has exited only for a cause that docs/design/supervision.md lists.
- Within two minutes the swarm has converged by itself, each feature works again, each loop that ran before the
  faults runs, and the status has no problem but true warnings about crashes and postponed copies of backups.
- The status has never called the swarm healthy after a service had not answered for a minute.
- Nothing is lost that the swarm has confirmed.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

from endurance.hangs import inject_hangs
from endurance.project import VOLUMES, Books
from endurance.verdicts import observed
from injection.injector import InjectedSwarm
from injection.protocol import PROCESSES, FaultKind, ProcessExit
from injection.schedule import schedule
from support.deadline import Deadline, crowd
from support.env import wait_until
from support.incidents import LabIncident
from support.lab import LabFailure
from support.volume_commands import pyswarm
from support.webhook_receiver import notifications_of

from pyswarm.daemon.failures import MIN_CRASHES

CONVERGENCE_TIMEOUT_S = 120.0
#: A part that still fails is tried again, and fails again, within this time.
_QUIET_S = 15.0
#: The loops that start at their first use, so that a manager lacks them after a restart, or that end with a step.
_LOOPS_ON_DEMAND = frozenset({"engine-sockets.accept", "agent.step-timer", "manager.upgrade"})
#: The loops of single tasks. The faults may leave a host without tasks.
_LOOPS_OF_TASKS = frozenset({"agent.task", "agent.exit-watch"})
#: A round of this length meets each kind of fault, except for those whose calls are rare.
_ALL_KINDS_WITHIN_S = 120.0
_RARE_KINDS = {FaultKind.DNS}

#: The names of the kept loops that are alive, by host and process.
Loops = Mapping[tuple[str, str], frozenset[str]]


def run_round(project: Books, seed: int, seconds: float) -> None:
    """Injects the hangs, and then the seed's faults for ``seconds``. The lab must have three hosts with disks."""
    swarm = project.cluster
    with notifications_of(swarm):
        loops, problems = _lasting_loops(swarm), set(_problems(swarm))
        with swarm.lab.causing_incidents(*swarm.hosts) as incidents, observed(project):
            with project.in_use():
                inject_hangs(swarm)
                _inject(swarm, seed, seconds)
                ended_s, deadline = time.monotonic(), Deadline(CONVERGENCE_TIMEOUT_S)
            _wait_for_processes(swarm)
        exits = [incident for incident in incidents if not incident.part]
        print(f"{swarm.faults().total()} faults, {len(incidents)} incidents, {len(exits)} exits", flush=True)
        _check_exits(swarm, exits)
        project.wait_served()
        _use_features(project)
        pyswarm(swarm, "notify", "test")
        _wait_for(lambda: dead_loops(loops, _loops(swarm)), deadline, "dead loops")
        _wait_for(lambda: _failing_parts(swarm), deadline, "parts that still fail")
        _wait_for(lambda: _new_problems(swarm, problems, exits), deadline, "problems in the status")
        assert not deadline.is_over, "the swarm has not converged in time"
        print(f"converged after {time.monotonic() - ended_s:.0f} s, with a crowd of {crowd():.1f}", flush=True)
        pyswarm(swarm, "notify", "rm", "ops")
    project.ledger.check_backups(2 + int(seconds // 120))
    _check_faults(swarm, seconds)


def _check_faults(swarm: InjectedSwarm, seconds: float) -> None:
    """Checks that the injector still reaches the code, which a change of a library could prevent."""
    if seconds >= _ALL_KINDS_WITHIN_S:
        faults = swarm.faults()
        spared = {*PROCESSES, *FaultKind} - _RARE_KINDS - {name for key in faults for name in key}
        assert not spared, f"no fault was injected for {spared}"


def _inject(swarm: InjectedSwarm, seed: int, seconds: float) -> None:
    try:
        for step in schedule(seed, seconds, swarm.hosts, swarm.managers):
            swarm.follow(step.plans)
            with _frozen_etcd(swarm, step.frozen_etcd):
                time.sleep(step.duration_s)
    finally:
        swarm.follow({})


@contextmanager
def _frozen_etcd(swarm: InjectedSwarm, host: str) -> Iterator[None]:
    def send(signal: str) -> None:
        if host:
            with suppress(LabFailure):  # The daemon may be restarting etcd.
                swarm.lab.kill(host, "etcd", signal)

    send("STOP")
    try:
        yield
    finally:
        send("CONT")


def _wait_for_processes(swarm: InjectedSwarm) -> None:
    """Waits until each process runs and follows the plan without faults."""
    for host in swarm.hosts:
        assert "pyswarmd" in swarm.processes(host), f"the daemon of {host} has exited: {swarm.exits(host)[-1:]}"
    for host in swarm.managers:
        wait_until(lambda h=host: "manager" in swarm.processes(h), CONVERGENCE_TIMEOUT_S, f"{host} has a manager")
    _loops(swarm)
    wait_until(swarm.leader, CONVERGENCE_TIMEOUT_S, "the swarm has a leader")


def is_listed_cause(ended: ProcessExit) -> bool:
    """Returns whether a manager or gateway has ended for a cause that fails closed: its start, or Raft's log."""
    return ended.process != "daemon" and (not ended.had_started or "RaftStorageError" in ended.errors)


def _check_exits(swarm: InjectedSwarm, exits: list[LabIncident]) -> None:
    for host in swarm.hosts:
        known = swarm.exits(host)
        for ended in known:
            assert is_listed_cause(ended), f"the {ended.process} of {host} has exited:\n{ended.traceback}"
        # A process that was killed or has aborted could not tell the injector.
        seen = [incident for incident in exits if incident.host == host]
        unexplained = Counter(incident.process for incident in seen) - Counter(ended.process for ended in known)
        assert not unexplained, "\n".join(["not each of these exits was by an exception:", *map(str, seen)])


def _use_features(project: Books) -> None:
    with ThreadPoolExecutor() as pool:
        for use in [pool.submit(project.check_new_service), pool.submit(project.back_up_all)]:
            use.result()
    project.deploy()
    project.wait_served()


def _loops(swarm: InjectedSwarm) -> Loops:
    for host in swarm.hosts:
        swarm.request("GET", "/_ping", host=host)  # This starts a gateway that has ended for lack of use.
    return {(host, name): report.loops for host in swarm.hosts for name, report in swarm.reports(host).items()}


def _lasting_loops(swarm: InjectedSwarm) -> Loops:
    """Returns the loops that run at two moments, which leaves out kept work that ends."""
    first, second = _loops(swarm), _loops(swarm)
    lasting = {key: (loops & second[key]) - _LOOPS_ON_DEMAND for key, loops in first.items()}
    # A scheduled operation, such as a backup, may run at both moments.
    return {
        key: frozenset(loop for loop in loops if not loop.startswith("operations."))
        for key, loops in lasting.items()
    }


def dead_loops(before: Loops, after: Loops) -> list[str]:
    """Returns the loops that no longer run. A loop that ran on all hosts must run on all hosts again. Any other
    loop, such as the leader's or a task's, must run on some host.
    """
    dead = []
    for process in {name for _, name in before}:
        had = {host: loops for (host, name), loops in before.items() if name == process}
        has = {host: after.get((host, process), frozenset()) for host in had}
        everywhere = frozenset.intersection(*had.values()) - _LOOPS_OF_TASKS
        dead += [f"{loop} on {host}" for host in had for loop in everywhere - has[host]]
        dead += frozenset.union(*had.values()) - everywhere - frozenset.union(*has.values())
    return dead


def _failing_parts(swarm: InjectedSwarm) -> list[str]:
    return [
        f"{part} of the {process} on {host}"
        for host in swarm.hosts
        for process, report in swarm.reports(host).items()
        for part, ago_s in report.errors_ago_s.items()
        if ago_s < _QUIET_S
    ]


def _problems(swarm: InjectedSwarm) -> dict[str, Any]:
    return {problem["ID"]: problem for problem in swarm.get("/pyswarm/status")["Problems"]}


def _new_problems(swarm: InjectedSwarm, earlier: set[str], exits: list[LabIncident]) -> list[str]:
    """Returns the problems of the status, except for those from before the faults, true warnings of crashes, and
    postponed copies.
    """
    node_ids = {node["Description"]["Hostname"]: node["ID"] for node in swarm.nodes()}
    crashes = Counter(f"node/{node_ids[incident.host]}/crashes/{incident.process}" for incident in exits)
    return [
        f"{problem['Title']} ({problem['Cause']})"
        for problem_id, problem in _problems(swarm).items()
        if problem_id not in earlier and crashes[problem_id] < MIN_CRASHES and not is_postponed_copy(problem)
    ]


def is_postponed_copy(problem: Mapping[str, Any]) -> bool:
    """Returns whether a problem is a failed copy of backups that the swarm tries again only after ten minutes. A
    manual backup ends that pause, so the volumes that the round backs up must have their copies in time.
    """
    is_copy = (problem["Kind"], problem["Aspect"]) == ("backup", "copy")
    return is_copy and problem["Name"].rpartition("/")[2] not in VOLUMES


def _wait_for(faults: Callable[[], list[str]], deadline: Deadline, what: str) -> None:
    """Waits until ``faults`` returns nothing, and fails with its last result when the deadline is over."""
    while found := faults():
        assert not deadline.is_over, "\n".join([f"{what}:", *found])
        time.sleep(2)

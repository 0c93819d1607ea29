"""Times ``service logs``, beside ``docker logs`` of the same containers on their engines."""

from collections.abc import Sequence
from functools import partial

from servicebench.operations import poll, remove_service, spec_of, start_service
from servicebench.table import SampleTable
from support.cluster import Cluster, RunningTask

from apibench.rig import Rig, run_s

_NAME = "talker"
_TASKS = 3
_TAIL_LINES = 10
_LINE = "the quick brown fox jumps over the lazy dog, and then it does it all over again, and again"


def bench_logs(rig: Rig, table: SampleTable, lines_per_task: int) -> None:
    """Times the whole log of a service, and its last lines."""
    # Docker Swarm is no peer here, because its `service logs` can hang before the end of a long log.
    cluster = rig.clusters["pyswarm"]
    tasks = start_talker(cluster, _NAME, _TASKS, lines_per_task)
    for options, lines in (((), lines_per_task), (("--tail", str(_TAIL_LINES)), _TAIL_LINES)):
        title = f"`{' '.join(('service logs', *options))}`, {_TASKS * lines:,} lines of {_TASKS} tasks"
        measure_s = partial(_logs_s, rig, tasks, options, lines)
        rig.compare(table, title, measure_s, ("pyswarm", "engines"))
    remove_service(cluster, _NAME)


def start_talker(cluster: Cluster, name: str, replicas: int, lines: int) -> list[RunningTask]:
    """Starts a service, and returns its tasks once each of them has written so many lines."""
    script = f"trap 'exit 0' TERM; yes '{_LINE}' | head -n {lines - 1}; echo the end; sleep 3600 & wait"
    spec = spec_of(name, replicas)
    spec["TaskTemplate"]["ContainerSpec"]["Args"] = ["sh", "-c", script]
    start_service(cluster, spec)
    tasks = cluster.wait_running(name, replicas)
    for task in tasks:
        poll(partial(_has_written_all, cluster, task), f"a task of {name} has written its lines")
    return tasks


def _has_written_all(cluster: Cluster, task: RunningTask) -> bool:
    return "the end" in cluster.lab.docker(task.node, "logs", "--tail", "1", task.container).stdout


def _logs_s(rig: Rig, our_tasks: Sequence[RunningTask], options: Sequence[str], lines: int, system: str) -> float:
    if system != "engines":
        return rig.command_s(system, "service", "logs", *options, _NAME, lines=_TASKS * lines)
    lab, docker = rig.clusters["pyswarm"].lab, rig.clients["swarm"]
    return sum(
        run_s([*docker, "logs", *options, task.container], lab.engine(task.node), lines) for task in our_tasks
    )

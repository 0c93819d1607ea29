"""Reads the services and tasks that a project has at one moment."""

from __future__ import annotations

from collections import defaultdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.node_names import node_display_name
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.api.stack_objects import filters_of
from pyswarm.cli.shared.output import natural
from pyswarm.cli.shared.units import parse_time
from pyswarm.cli.tasks.canaries import awaits_promotion
from pyswarm.cli.tasks.replicas import SeenReplica, replicas_in
from pyswarm.cli.tasks.states import has_ended, has_process, is_live, name_of, slot_of

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import JobStatus, Node, Service, Task


class ProjectSnapshot(NamedTuple):
    """A project's services and tasks, and the swarm's nodes, at one moment.

    Services are keyed by their names in the swarm, tasks by their service's id, and nodes by id. ``up_to_date``
    has the ids of the tasks that match their service's spec, or that are to run beside canaries which await
    promotion. ``asked_at`` is a time of this machine, and no state in the snapshot is older.
    """

    services: dict[str, Service]
    tasks: dict[str, list[Task]]
    up_to_date: set[str]
    nodes: dict[str, Node]
    asked_at: datetime

    def tasks_of(self, service: Service) -> list[Task]:
        """Returns all tasks of a service, including those that have ended, oldest first."""
        return self.tasks.get(service["ID"], [])

    def current_tasks(self, service: Service) -> list[Task]:
        """Returns the service's tasks that have its present spec and, if the service is a job, belong to its
        present run. Tasks that have ended are included.
        """
        run = _run_of(service.get("JobStatus") or {})
        return [task for task in self.tasks_of(service) if task["ID"] in self.up_to_date and _run_of(task) == run]

    def replicas(self, service: Service) -> list[SeenReplica]:
        """Returns the service's replicas with their states."""
        return replicas_in(service, self.tasks_of(service), self.nodes.values(), self.up_to_date)

    def outdated_tasks(self, service: Service) -> list[Task]:
        """Returns the tasks that still have an earlier spec of the service, have neither ended nor been told to
        stop, and are not on a node that is down or removed.
        """
        tasks = self.tasks_of(service)
        return [
            task
            for task in tasks
            if is_live(task) and task["ID"] not in self.up_to_date and not self.is_lost(task)
        ]

    def is_lost(self, task: Task) -> bool:
        """Returns whether the task's node is down or removed, so that the task's state cannot be trusted."""
        node = self.nodes.get(task.get("NodeID", ""))
        return "NodeID" in task and (node is None or node["Status"]["State"] == "down")

    def name(self, task: Task) -> str:
        """Returns the task's name for users: ``shop_web.2``, or ``shop_agent.h2`` for a global service's task on
        the node h2.
        """
        service, _, slot = name_of(task).rpartition(".")
        return f"{service}.{self.hostname(task) if slot == task.get('NodeID') else slot}"

    def latest(self, service: Service) -> list[Task]:
        """Returns the service's tasks that have not ended, and the last task of each slot that has no such task,
        sorted by name.
        """
        tasks = self.tasks_of(service)
        live = [task for task in tasks if not has_ended(task)]
        last, taken = {slot_of(task): task for task in tasks}, {slot_of(task) for task in live}
        found = live + [task for slot, task in last.items() if slot not in taken]
        return sorted(found, key=lambda task: natural(self.name(task)))

    def running(self, service: Service) -> list[Task]:
        """Returns the service's tasks whose containers run on nodes that are not down, sorted by name."""
        return [task for task in self.latest(service) if has_process(task) and not self.is_lost(task)]

    def hostname(self, task: Task) -> str:
        """Returns the name of the task's node; empty if the task has no node, or its node was removed."""
        node = self.nodes.get(task.get("NodeID", ""))
        return "" if node is None else node_display_name(node)


def take_snapshot(client: Client, stack: str) -> ProjectSnapshot:
    """Returns the stack's services and tasks, and all nodes. That takes four requests, however many services the
    stack has.
    """
    return snapshot_of(client, filters_of(stack))


def snapshot_of(client: Client, filters: dict[str, list[str]]) -> ProjectSnapshot:
    """Returns a snapshot of the services and tasks that match ``filters``, and of all nodes."""
    asked_at = datetime.now(UTC)
    tasks: dict[str, list[Task]] = defaultdict(list)
    for task in sorted(
        client.listed("tasks", filters), key=lambda task: (parse_time(task["CreatedAt"]), task["ID"])
    ):
        tasks[task["ServiceID"]].append(task)
    up_to_date = {task["ID"] for task in client.listed("tasks", {**filters, "_up-to-date": ["true"]})}
    # The services are read after the tasks: once a rollback has made the old tasks up to date again, its status is
    # seen too.
    services = {service["Spec"]["Name"]: service for service in client.listed("services", filters, replicas="1")}
    for service in filter(awaits_promotion, services.values()):
        up_to_date.update(task["ID"] for task in tasks.get(service["ID"], ()) if is_live(task))
    nodes = {node["ID"]: node for node in client.listed("nodes")}
    return ProjectSnapshot(services, dict(tasks), up_to_date, nodes, asked_at)


def poll_snapshot(client: Client, stack: str) -> ProjectSnapshot:
    """Returns the stack's services and tasks, and all nodes, and retries for some time while no manager answers.
    So a command that waits survives a leader election.
    """
    return read_with_retries(lambda: take_snapshot(client, stack))


def _run_of(obj: Task | JobStatus) -> int:
    """Returns the number of the run (``JobIteration``) of a job service that a task or a ``JobStatus`` belongs to;
    0 if the service is no job.
    """
    return (obj.get("JobIteration") or {}).get("Index", 0)

"""Remembers which assignments (a node's tasks, with their networks, secrets and configs) were sent to one agent,
and decides what has to be sent next.

The same comparison produces the first, complete set of assignments and every later change: a change is whatever
differs between the store and what was sent. A task is sent again only when a field differs that its agent acts on.
A report of the task's progress, such as the state ``running``, is not echoed to the agent.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from msgspec.structs import replace

from pyswarm.common.docker.secrets_configs import FileKey, file_keys
from pyswarm.common.types import Config, Network, Secret, Task, TaskState
from pyswarm.common.types.failures import FailedObject
from pyswarm.manager.access.registries import awaits_image, with_login
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.tasks.dispatcher.changes import AssignmentChange
from pyswarm.manager.tasks.dispatcher.proxy_assignments import ProxyAssignments


def relevant(task: Task) -> tuple[object, ...]:
    """Returns the fields of a task whose change makes it necessary to send the task to its node's agent again."""
    return (
        task.desired_state,
        task.networks,
        task.spec,
        task.domain_port,
        task.domain_target,
        task.status.has_listened,
        task.status.open_ports,
        task.status.port_fault,
        task.status.memory_kills,
        task.inherited_ports,
        task.unnamed_volumes,
    )


def needed_files(task: Task) -> frozenset[FileKey]:
    """Returns the kind and ID of each secret and config that a task's node must have.

    There are none before the task is assigned to a node, and none once it has ended.
    """
    if task.status.state.rank < TaskState.ASSIGNED.rank or task.status.state.ended:
        return frozenset()
    return file_keys(task.spec.container_spec)


def _has_newer_login(sent: Task, task: Task) -> bool:
    """Returns whether a task may still have to pull its image, and its registry credentials changed since it was
    sent.
    """
    return awaits_image(task) and sent.pull_auth != task.pull_auth


def _network_fields(network: Network) -> tuple[object, ...]:
    """Returns the fields of a network whose change makes it necessary to send the network again."""
    return (network.subnet, network.gateway, network.vni, network.mtu, network.spec, network.isolation)


@dataclass
class AssignmentSet:
    """Tracks which tasks, networks, secrets, configs and settings of the HTTPS proxy were sent to one node's
    agent, and computes the next changes to send.
    """

    node_id: str
    tasks: dict[str, Task] = field(default_factory=dict)
    networks: dict[str, Network] = field(default_factory=dict)
    #: Secrets and configs sent; their payloads never change.
    files: set[FileKey] = field(default_factory=set)
    #: The secrets and configs of each of the node's tasks that needs any.
    files_of: dict[str, frozenset[FileKey]] = field(default_factory=dict)
    dirty_tasks: set[str] = field(default_factory=set)
    #: Whether everything has to be compared, as at the start and after events were missed.
    dirty_all: bool = True
    #: Whether the first, complete set was sent.
    has_sent: bool = False
    proxy: ProxyAssignments = field(init=False)

    def __post_init__(self) -> None:
        self.proxy = ProxyAssignments(self.node_id)

    def next_changes(
        self, view: View, shown: Callable[[Task], Task] = lambda task: task, contain: Contain = no_containment
    ) -> list[AssignmentChange]:
        """Returns the tasks and other objects to add, update or remove on the node's agent now, and records these
        changes as sent.

        Networks, secrets and configs are added before the tasks that need them, and removed after those tasks.
        ``shown`` maps a stored task to the task that the agent is to see now, for example to delay its stop.
        ``contain`` encloses the work for each task. After an error, the agent keeps the task as it was sent last.
        """
        if self.dirty_all:
            to_check: Iterable[str] = {task.id for task in view.tasks.by_node(self.node_id)} | set(self.tasks)
        else:
            to_check = self.dirty_tasks
        task_updates, task_removals = [], []
        for task_id in sorted(to_check):
            stored = view.tasks.get(task_id)
            if stored is None or stored.node_id != self.node_id:
                self.files_of.pop(task_id, None)
                if self.tasks.pop(task_id, None) is not None:
                    task_removals.append(AssignmentChange("task", task_id, None))
            elif stored.status.state.rank >= TaskState.ASSIGNED.rank:
                # The agent removes a task that the complete set lacks. So if the work below raises, the complete
                # set has the task as it is stored.
                update = None if self.has_sent else stored
                with contain(FailedObject("task", task_id)):
                    update = self._update_of(view, stored, shown)
                if update is not None:
                    self.tasks[task_id] = update
                    task_updates.append(AssignmentChange("task", task_id, update))
        network_updates, network_removals = self._network_changes(view)
        file_updates, file_removals = self._file_changes(view)
        proxy_changes = self.proxy.next_changes(view, compare_all=self.dirty_all)
        self.dirty_all, self.has_sent = False, True
        self.dirty_tasks = set()
        updates = [*network_updates, *file_updates, *task_updates]
        return [*updates, *task_removals, *file_removals, *network_removals, *proxy_changes]

    def _update_of(self, view: View, stored: Task, shown: Callable[[Task], Task]) -> Task | None:
        """Returns one of the node's tasks as it has to be sent, or None if the agent has it already. Also notes
        which secrets and configs the task needs.
        """
        if needed := needed_files(stored):
            self.files_of[stored.id] = needed
        else:
            self.files_of.pop(stored.id, None)
        task, sent = with_login(view, shown(stored)), self.tasks.get(stored.id)
        return task if sent is None or relevant(sent) != relevant(task) or _has_newer_login(sent, task) else None

    def _file_changes(self, view: View) -> tuple[list[AssignmentChange], list[AssignmentChange]]:
        """Returns the secrets and configs to send to the agent and those to remove from it, and records both as
        sent.

        A file is removed as soon as no task needs it, even if the service's next task is about to come.
        """
        needed = {key for keys in self.files_of.values() for key in keys}
        stored: dict[FileKey, Secret | Config] = {}
        for kind, file_id in needed:
            file = file_content(view, kind, file_id)
            if file is not None:
                stored[kind, file_id] = replace(file, deployed_digest=b"")
        updates = [AssignmentChange(*key, stored[key]) for key in sorted(stored.keys() - self.files)]
        removals = [AssignmentChange(*key, None) for key in sorted(self.files - stored.keys())]
        self.files = set(stored)
        return updates, removals

    def _network_changes(self, view: View) -> tuple[list[AssignmentChange], list[AssignmentChange]]:
        """Returns the networks to send to the agent and those to remove from it, and records both as sent.

        A network that exists stays as long as any task of the node names it, ended or not. So the host does not
        tear the network down and build it up again between a task's end and its replacement's start.
        """
        needed = {attached.network_id for task in self.tasks.values() for attached in task.networks}
        updates, removals = [], []
        for network_id in sorted(needed):
            network, sent = view.networks.get(network_id), self.networks.get(network_id)
            if network is not None and (sent is None or _network_fields(sent) != _network_fields(network)):
                self.networks[network_id] = network
                updates.append(AssignmentChange("network", network_id, network))
        for network_id in sorted(self.networks):
            if network_id not in needed or view.networks.get(network_id) is None:
                del self.networks[network_id]
                removals.append(AssignmentChange("network", network_id, None))
        return updates, removals

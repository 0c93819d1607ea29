"""Explains why a task waits: which nodes were ruled out for what reason, and what would help. Pure."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from pyswarm.common.causes import TaskCause
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.drbd.support import why_no_synchronous_volumes
from pyswarm.common.nodes.engine_support import refusal
from pyswarm.common.nodes.isolation_support import why_no_isolation
from pyswarm.common.services.host_ports import RESOLVED_ADDRS, in_the_way, listeners_in_the_way
from pyswarm.common.types import Node, NodeAvailability, NodeState, Rejection, Task, TaskDiagnosis, TaskState
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state.naming import node_ref
from pyswarm.manager.resources.allocator.transports import why_no_wireguard
from pyswarm.manager.resources.volume_records.groups import Group
from pyswarm.manager.tasks.scheduler.filters import (
    AgentFilter,
    ConstraintFilter,
    DiskFilter,
    DrbdFilter,
    EncryptionFilter,
    EngineFilter,
    FileSystemFilter,
    Filter,
    HostPortFilter,
    IsolationFilter,
    MaxReplicasFilter,
    NodeFilters,
    OptionsFilter,
    OutdatedFilter,
    PlatformFilter,
    PluginFilter,
    PolicyFilter,
    ReadyFilter,
    ResourceFilter,
    RouteFilter,
    ShareFilter,
    VolumesFilter,
    VolumeSpaceFilter,
    count,
    no_suitable_node,
)
from pyswarm.manager.tasks.scheduler.generic import GenericStock
from pyswarm.manager.tasks.scheduler.group_filters import GroupFilters
from pyswarm.manager.tasks.scheduler.group_nodes import name_for, why_incomplete, why_no_node
from pyswarm.manager.tasks.scheduler.nodes import NodeLoad
from pyswarm.manager.tasks.scheduler.plan import causes_of_tied_task, is_waiting
from pyswarm.manager.tasks.scheduler.requirements import TaskRequirements, host_ports
from pyswarm.manager.tasks.scheduler.snapshot import SchedulerSnapshot

#: How many nodes, values or holders are named at most.
MAX_NAMED = 5
_GIB, _MIB = 1 << 30, 1 << 20
_CPU = 1_000_000_000
_SOON = "it is about to be placed"


def waits(task: Task) -> bool:
    """Returns whether a task that is to run and has not ended waits for the services that it depends on, or has
    not been assigned to a node yet.
    """
    return task.is_wanted and not task.status.state.ended and (bool(task.waiting_for) or not task.is_placed)


def why_task(task: Task, snapshot: SchedulerSnapshot) -> TaskDiagnosis:
    """Returns a diagnosis of why a task has not started: for example which services it waits for, that it lacks
    network addresses, or why nodes were ruled out and what would help.
    """
    if task.waiting_for:
        return _diagnosis(task, task.waiting_for)
    if task.status.state is TaskState.NEW or not is_waiting(task) or TaskCause.HELD in task.status.causes:
        return _diagnosis(task, task.status.err or "it has no addresses on its networks yet")
    if task.spec.pyswarm.network_service:
        return _diagnosis(task, task.status.err or _SOON)
    nodes = snapshot.nodes_for(task)
    if nodes is None and (group := snapshot.groups.group_of(task)) is not None:
        return _why_group(task, group, snapshot)
    loads: Iterable[NodeLoad] = snapshot.cluster.loads.values()
    if task.node_id:
        loads = [load for load in loads if load.node.id == task.node_id]
    elif (port_host := snapshot.groups.port_host(task)) is not None:
        loads = [load for load in loads if load.node.id == port_host.id]
    requirements = snapshot.requirements_of(task, nodes)
    found = _ruled_out(NodeFilters(requirements, snapshot.policy), loads)
    if found is None:
        return _diagnosis(task, _SOON)
    text = _summary(found, causes_of_tied_task(task, requirements, snapshot), requirements.data_nodes or ())
    advice = snapshot.volumes.advice(task, snapshot.cluster.find)
    rejections = []
    for condition, rejected in found.items():
        rejection = _rejection(condition, rejected, snapshot)
        if rejection.filter == VolumesFilter.name:
            rejection = replace(rejection, hint=rejection.hint + advice)
        rejections.append(rejection)
    return replace(_diagnosis(task, text), rejections=tuple(rejections))


def _summary(
    found: Mapping[Filter, Sequence[NodeLoad]], of_tied_task: Sequence[str], data_node_ids: Collection[str]
) -> str:
    """Returns in one line why no node takes a task. ``found`` has the nodes that each filter rules out.
    ``of_tied_task`` says what ties the task to a node and what rules that node out, if that is the cause. Only
    the platform of the nodes ``data_node_ids`` matters then.
    """
    if len(of_tied_task) == 1:
        return of_tied_task[0]
    text = no_suitable_node(of_tied_task or [condition.explain(len(loads)) for condition, loads in found.items()])
    lacking = [
        load for condition, loads in found.items() if isinstance(condition, PlatformFilter) for load in loads
    ]
    if of_tied_task:
        lacking = [load for load in lacking if load.node.id in data_node_ids]
    return f"{text}: the image lacks the platform {_platforms(lacking)}" if lacking else text


def _why_group(task: Task, group: Group, snapshot: SchedulerSnapshot) -> TaskDiagnosis:
    """Returns a diagnosis of why the task's group has no node, for a group whose volumes do not exist yet. If a
    node fits, the diagnosis says that the task is about to be placed.
    """
    if text := why_incomplete(group):
        return _diagnosis(task, text)
    filters = snapshot.filters_for(group)
    if (found := _ruled_out(filters, snapshot.cluster.loads.values())) is None:
        return _diagnosis(task, _SOON)
    text = why_no_node(task, group, filters, {condition: len(ruled_out) for condition, ruled_out in found.items()})
    rejections = []
    for condition, loads in found.items():
        rejection = _rejection(condition, loads, snapshot)
        if isinstance(condition, ResourceFilter):
            rejection = replace(rejection, hint=f"together they reserve {_reserved(condition)}; {rejection.hint}")
        elif (owner := filters.owner(condition)) is not None:
            rejection = replace(rejection, hint=f"for {name_for(task, owner)}: {rejection.hint}")
        rejections.append(rejection)
    return replace(_diagnosis(task, text), rejections=tuple(rejections))


def _reserved(condition: ResourceFilter) -> str:
    wanted = condition.requirements
    cpus = [f"{_cpus(wanted.nano_cpus)} CPUs"] if wanted.nano_cpus else []
    memory = [f"{_size(wanted.memory_bytes)} memory"] if wanted.memory_bytes else []
    return ", ".join([*cpus, *memory, *(f"{number} {kind}" for kind, number in wanted.generic)])


def _ruled_out(
    filters: NodeFilters | GroupFilters, loads: Iterable[NodeLoad]
) -> dict[Filter, list[NodeLoad]] | None:
    """Returns the nodes that each filter rules out, or None if any node passes. The filters that name an
    obstacle come before those that select nodes, and then the filter with the most nodes comes first.

    A node that the task is not meant for counts for the filter that says so, because mending anything else on that
    node would not help.
    """
    selecting = [condition for condition in filters.in_order if condition.selects_nodes]
    found: dict[Filter, list[NodeLoad]] = {condition: [] for condition in filters.in_order}
    for load in loads:
        if (failed := filters.failed(load)) is None:
            return None
        found[next((condition for condition in selecting if not condition.check(load)), failed)].append(load)
    rejecting = (entry for entry in found.items() if entry[1])
    return dict(sorted(rejecting, key=lambda entry: (entry[0].selects_nodes, -len(entry[1]))))


def _diagnosis(task: Task, text: str) -> TaskDiagnosis:
    return TaskDiagnosis(task_id=task.id, name=task.name, since=task.created_at, text=text)


def _rejection(condition: Filter, nodes: Sequence[NodeLoad], snapshot: SchedulerSnapshot) -> Rejection:
    """Returns the report on the nodes that one filter ruled out: their number, some names, and a hint what would
    help.
    """
    requirements = condition.requirements
    ordered = sorted(nodes, key=lambda load: (-_free_share(load, requirements), _name(load.node)))
    if not isinstance(condition, ResourceFilter):
        ordered.sort(key=lambda load: _name(load.node))
    return Rejection(
        filter=condition.name,
        nodes=len(nodes),
        names=tuple(_named(condition, load) for load in ordered[:MAX_NAMED]),
        text=condition.explain(len(nodes)),
        hint=_HINTS[type(condition)](condition, ordered, snapshot),
    )


def _named(condition: Filter, load: NodeLoad) -> str:
    if isinstance(condition, ReadyFilter):
        return f"{_name(load.node)} ({_state(load.node)})"
    if isinstance(condition, ResourceFilter):
        return f"{_name(load.node)} ({', '.join(_describe_shortages(load, condition.requirements))})"
    return _name(load.node)


def _name(node: Node) -> str:
    return node.description.hostname or node.spec.name or node.id


def _ref(node: Node, snapshot: SchedulerSnapshot) -> str:
    """Returns the name or ID by which a suggested command refers to the node."""
    return node_ref(node, (load.node for load in snapshot.cluster.loads.values()))


def _state(node: Node) -> str:
    if node.status.state is not NodeState.READY:
        return node.status.state.value
    return {NodeAvailability.DRAIN: "drained", NodeAvailability.PAUSE: "paused"}.get(
        node.spec.availability, "ready"
    )


def _ready_hint(condition: Filter, nodes: Sequence[NodeLoad], snapshot: SchedulerSnapshot) -> str:
    # Activating a node that is not ready would have no effect.
    held = [load.node for load in nodes if load.node.status.state is NodeState.READY]
    if held:
        activate = quoted_command("pyswarm node update --availability active", _ref(held[0], snapshot))
        return f"run {activate}"
    if engineless := [load for load in nodes if load.node.status.engineless]:
        return _reported_error_hint(condition, engineless, snapshot)
    is_active = all(load.node.spec.availability is NodeAvailability.ACTIVE for load in nodes)
    return f"bring back {'' if is_active else 'and activate '}{_list([_name(load.node) for load in nodes])}"


def _reported_error_hint(_: Filter, nodes: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    return f"{_name(nodes[0].node)}: {nodes[0].node.description.engine_error}"


def _free_share(load: NodeLoad, requirements: TaskRequirements) -> float:
    """Returns the share of the task's reservation that is free on the node, for the scarcest resource; at most
    1.
    """
    free = load.free
    shares = [1.0]
    if requirements.nano_cpus:
        shares.append(free.nano_cpus / requirements.nano_cpus)
    if requirements.memory_bytes:
        shares.append(free.memory_bytes / requirements.memory_bytes)
    shares += (load.free_generic(kind) / number for kind, number in requirements.generic)
    return min(shares)


def _describe_shortages(load: NodeLoad, requirements: TaskRequirements) -> list[str]:
    """Returns a text such as ``1 of 4 CPUs free`` for each resource of which the node has too little."""
    free, total = load.free, load.node.description.resources
    found: list[str] = []
    if requirements.nano_cpus > free.nano_cpus:
        found.append(f"{_cpus(free.nano_cpus)} of {_cpus(total.nano_cpus)} CPUs free")
    if requirements.memory_bytes > free.memory_bytes:
        found.append(f"{_size(free.memory_bytes)} of {_size(total.memory_bytes)} memory free")
    for kind, number in requirements.generic:
        if (left := load.free_generic(kind)) < number:
            found.append(f"{left} {kind} free")
    return found


def _resource_hint(condition: Filter, nodes: Sequence[NodeLoad], _: SchedulerSnapshot) -> str:
    best, requirements = nodes[0], condition.requirements
    free, total, name = best.free, best.node.description.resources, _name(best.node)
    steps: list[str] = []
    for flag, wanted, left, in_all, show, unit in (
        ("--reserve-memory", requirements.memory_bytes, free.memory_bytes, total.memory_bytes, _size, ""),
        ("--reserve-cpu", requirements.nano_cpus, free.nano_cpus, total.nano_cpus, _cpus, " CPUs"),
    ):
        if wanted > in_all:
            steps.append(f"lower {flag}: {name} has {show(in_all)}{unit} in all")
        elif wanted > left:
            lower = f"lower {flag} to {show(left)}, or " if left > 0 else ""
            steps.append(f"{lower}free {show(wanted - max(left, 0))}{unit} on {name}")
    for kind, number in requirements.generic:
        left, in_all = best.free_generic(kind), GenericStock().free(kind, total.generic_resources)
        if left < number:
            steps.append(
                f"free {number - left} {kind} on {name}"
                if number <= in_all
                else f"{name} has {in_all} {kind} in all"
            )
    return "; ".join(steps)


def _size(size_bytes: int) -> str:
    size_bytes = max(size_bytes, 0)
    unit, name = (_GIB, "GiB") if size_bytes >= _GIB else (_MIB, "MiB")
    return f"{int(size_bytes * 10 / unit) / 10:g}{name}"


def _cpus(nano_cpus: int) -> str:
    return f"{max(nano_cpus, 0) / _CPU:g}"


def _plugin_hint(condition: Filter, _: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    requirements = condition.requirements
    needed = [f"volume driver {name}" for name in requirements.volume_drivers]
    if requirements.log_driver:
        needed.append(f"log driver {requirements.log_driver}")
    return f"install what they lack of {', '.join(needed)}"


def _constraint_hint(condition: Filter, nodes: Sequence[NodeLoad], snapshot: SchedulerSnapshot) -> str:
    assert isinstance(condition, ConstraintFilter)  # noqa: S101 - its own hint
    if condition.constraints is None:
        return "this release cannot read the constraints"
    failing = {c: sum(1 for load in nodes if not c.matches(load.node)) for c in condition.constraints}
    worst = max(failing, key=lambda constraint: failing[constraint])
    values = {worst.read(load.node) for load in snapshot.cluster.loads.values()}
    known = _list(sorted(value for value in values if value)) or "none"
    return f"'{worst.text}' keeps out {count(failing[worst])}; existing values of {worst.key}: {known}"


def _platform_hint(condition: Filter, nodes: Sequence[NodeLoad], _: SchedulerSnapshot) -> str:
    platforms = condition.requirements.platform.platforms
    of_image = _list(sorted({"/".join(filter(None, (p.os, p.architecture))) for p in platforms}))
    other_node = f"a node for {of_image}" if of_image else "a node of its platform"
    return f"use an image for {_platforms(nodes)}, or {other_node}"


def _platforms(nodes: Iterable[NodeLoad]) -> str:
    platforms = (load.node.description.platform for load in nodes)
    return _list(sorted({f"{p.os}/{p.architecture}" if p.architecture else "unknown" for p in platforms}))


def _host_port_hint(condition: Filter, nodes: Sequence[NodeLoad], snapshot: SchedulerSnapshot) -> str:
    requirements = condition.requirements
    own: list[Task] = []
    others: list[str] = []
    for load in nodes:
        holder = _holder(load, requirements, snapshot)
        if holder is not None and holder.service_id == requirements.service_id:
            own.append(holder)
        else:
            others.append(_held_by(load, holder, requirements, snapshot))
    if not own:
        return _list(others)
    itself = (
        f"{own[0].service_name} has it itself on {count(len(own))}, where a port of mode host is there once: "
        "scale it down, add nodes, or publish the port in mode ingress"
    )
    return f"{itself}; {_list(others)}" if others else itself


def _holder(load: NodeLoad, requirements: TaskRequirements, snapshot: SchedulerSnapshot) -> Task | None:
    """Returns a task on the node that has not ended and publishes one of the required host ports, or None if there
    is none.
    """
    tasks = (task for task in snapshot.cluster.tasks_on(load.node.id) if not task.status.state.ended)
    return next((task for task in tasks if in_the_way(host_ports(task), requirements.host_ports)), None)


def _held_by(
    load: NodeLoad, task: Task | None, requirements: TaskRequirements, snapshot: SchedulerSnapshot
) -> str:
    """Returns a text that says who uses a required host port on the node: ``task``, or the host itself if that is
    None.
    """
    if task is not None:
        port = in_the_way(host_ports(task), requirements.host_ports)[0]
        name = task.name if snapshot.visible is None or task.id in snapshot.visible else "another stack"
        return f"{name} has {port} on {_name(load.node)}"
    busy = listeners_in_the_way(load.node.description, requirements.host_ports)
    if busy and all(port.addr in RESOLVED_ADDRS for port in busy):
        return (
            f"systemd-resolved has {busy[0]} on {_name(load.node)} (publish the port on one address or in mode "
            "ingress, or set DNSStubListener=no in /etc/systemd/resolved.conf)"
        )
    names = dict.fromkeys(map(str, busy or requirements.host_ports))
    return f"{_name(load.node)} itself listens on {_list(list(names))}"


def _agent_hint(_: Filter, nodes: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    return f"upgrade pyswarm on {_list([_name(load.node) for load in nodes])}"


def _options_hint(condition: Filter, nodes: Sequence[NodeLoad], _: SchedulerSnapshot) -> str:
    reasons: dict[str, list[str]] = {}
    for load in nodes:
        reason = refusal(condition.requirements.engine, load.node.description)
        reasons.setdefault(reason, []).append(_name(load.node))
    return "; ".join(f"{_list(names)}: {reason}" for reason, names in list(reasons.items())[:MAX_NAMED])


def _isolation_hint(_: Filter, nodes: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    return f"{_name(nodes[0].node)}: {why_no_isolation(nodes[0].node.description)}"


def _encryption_hint(_: Filter, nodes: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    return f"{_name(nodes[0].node)}: {why_no_wireguard(nodes[0].node)}"


def _route_hint(condition: Filter, nodes: Sequence[NodeLoad], _: SchedulerSnapshot) -> str:
    assert isinstance(condition, RouteFilter)  # noqa: S101 - its own hint
    return f"{condition.conflict(nodes[0])}: remove that route, or create the network again with another subnet"


def _max_hint(condition: Filter, _: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    return f"raise --replicas-max-per-node above {condition.requirements.max_replicas}, or add nodes"


def _volumes_hint(condition: Filter, _: Sequence[NodeLoad], snapshot: SchedulerSnapshot) -> str:
    loads = snapshot.cluster.loads
    held = [loads[node_id].node for node_id in sorted(condition.requirements.data_nodes or ()) if node_id in loads]
    if not held and condition.requirements.data_nodes:
        return "the data is on a node that was removed"
    if not held:
        return "no node has the data of all its volumes"
    return f"the data is on {_list([f'{_name(node)} ({_state(node)})' for node in held])}"


def _file_system_hint(condition: Filter, nodes: Sequence[NodeLoad], _: SchedulerSnapshot) -> str:
    assert isinstance(condition, FileSystemFilter)  # noqa: S101 - its own hint
    return f"install the package {condition.packages} on {_list([_name(load.node) for load in nodes])}"


def _outdated_hint(_: Filter, nodes: Sequence[NodeLoad], snapshot: SchedulerSnapshot) -> str:
    adopt = quoted_command("pyswarm volume adopt", on_host(_ref(nodes[0].node, snapshot), "/PATH"))
    return f"use what a node has there with {adopt}"


def _share_hint(condition: Filter, nodes: Sequence[NodeLoad], _: SchedulerSnapshot) -> str:
    shares = _list([f"{share} at {path}" for path, share in condition.requirements.shares])
    return f"mount {shares} on {_list([_name(load.node) for load in nodes])}"


def _drbd_hint(_: Filter, nodes: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    return f"{_name(nodes[0].node)}: {why_no_synchronous_volumes(nodes[0].node)}"


def _volume_space_hint(condition: Filter, nodes: Sequence[NodeLoad], _: SchedulerSnapshot) -> str:
    needed = sum(volume.size_bytes for volume in condition.requirements.new_volumes)
    free, name = max((max(load.free_for_volumes() or 0, 0), _name(load.node)) for load in nodes)
    return (
        f"its volumes need {human_bytes(needed)}, and the most free is {human_bytes(free)} on {name}: "
        "choose a smaller size, or free some space"
    )


def _policy_hint(condition: Filter, _: Sequence[NodeLoad], __: SchedulerSnapshot) -> str:
    assert isinstance(condition, PolicyFilter)  # noqa: S101 - its own hint
    if condition.forbidden:
        return f"{quoted_command('pyswarm swarm update', option('--allow', condition.forbidden[0]))} allows it"
    return f"{_list(condition.requirements.permissions)}: the policy allows it on other nodes only"


def _list(texts: Sequence[str]) -> str:
    more = len(texts) - MAX_NAMED
    return ", ".join(texts[:MAX_NAMED]) + (f" and {more} more" if more > 0 else "")


_HINTS: dict[type[Filter], Callable[[Filter, Sequence[NodeLoad], SchedulerSnapshot], str]] = {
    ReadyFilter: _ready_hint,
    DiskFilter: _reported_error_hint,
    EngineFilter: _reported_error_hint,
    ResourceFilter: _resource_hint,
    PluginFilter: _plugin_hint,
    AgentFilter: _agent_hint,
    OptionsFilter: _options_hint,
    EncryptionFilter: _encryption_hint,
    IsolationFilter: _isolation_hint,
    ConstraintFilter: _constraint_hint,
    PlatformFilter: _platform_hint,
    HostPortFilter: _host_port_hint,
    MaxReplicasFilter: _max_hint,
    VolumesFilter: _volumes_hint,
    PolicyFilter: _policy_hint,
    FileSystemFilter: _file_system_hint,
    DrbdFilter: _drbd_hint,
    RouteFilter: _route_hint,
    ShareFilter: _share_hint,
    OutdatedFilter: _outdated_hint,
    VolumeSpaceFilter: _volume_space_hint,
}

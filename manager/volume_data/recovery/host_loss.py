"""Plans the loss of a host: what continues by itself, what continues from a backup or a standby (a volume's
replica on another node), and what cannot. Pure.

The rules:

- Each host is planned by itself, as if no other host were lost after it.
- The plan follows the order of a real loss. The scheduler first places the tasks without data. The groups of
  volumes that must be on one node then get the room that is left (``group_plans.py``), beginning with groups that
  have a standby. Services that stay on the host only for their ports come last.
- A service whose volumes have to move with it continues by itself only if they all fail over automatically, to
  synchronous standbys that have every write. Otherwise it needs ``node failover``.
- A known database whose data may be on a file server needs ``node failover`` too, as it must not run twice.
- A service cannot continue if a volume that is not a cache has no usable copy, or, for example, if no other host
  has room and the image, paths and devices that the service needs. But a service without such volumes that also
  runs on other hosts goes on with fewer tasks.
- Global services, and services with ``--volume-placement free``, do not take their data along.
- If the loss costs the managers' quorum, nothing moves. Only the tasks on other hosts go on.
- The plan also says what a mere drain would do. A drained host keeps its vote and passes its images on, but no
  volume fails over.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from ipaddress import ip_address
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.causes import DecisionCause
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.docker.labels import HOST_LABEL, STACK_LABEL
from pyswarm.common.nodes.engine_support import needs_of, refusal
from pyswarm.common.services.sidecars import owner_name
from pyswarm.common.text import abridged
from pyswarm.common.types import Node, Service, Task, TaskState
from pyswarm.common.types.host_loss import (
    DrainEffect,
    GroupPlan,
    HostLossPlan,
    LossObstacle,
    LossOutcome,
    ServicePlan,
)
from pyswarm.common.types.hosts import PathInfo
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import Dataset, is_gone
from pyswarm.manager.resources.volume_records.former_writers import FormerWriters, needs_node_failover
from pyswarm.manager.resources.volume_records.groups import Group, Slot, left_behind, next_task
from pyswarm.manager.resources.volume_records.mounts import named_volumes, unrecorded_binds
from pyswarm.manager.resources.volume_records.paths import inclusion
from pyswarm.manager.resources.volume_records.states import set_aside_of
from pyswarm.manager.resources.volume_records.stranded import down_since
from pyswarm.manager.tasks.images.holders import holders, is_local
from pyswarm.manager.tasks.orchestrator.fitness import Fitness, named_constraints
from pyswarm.manager.tasks.scheduler.plan import TaskPlacement
from pyswarm.manager.volume_data.backupstores.choice import stores_of
from pyswarm.manager.volume_data.operations.matching import constraint_remedy
from pyswarm.manager.volume_data.operations.port_moves import (
    is_held_on,
    labelled_groups,
    new_port_host,
    services_by_port_host,
)
from pyswarm.manager.volume_data.recovery.group_plans import GroupPlanner


class HostLossFacts(NamedTuple):
    """The inputs of a plan for the loss of a host that are not in the swarm's stored state, gathered from the
    nodes and DNS.

    Most things that are not mentioned are taken to be in order. But a host path without a report in ``path_infos``
    cannot be restored on that node, and the plan for a host that is up counts on a store only for the images in
    ``stored_images``.
    """

    #: By a node's id, the sources of bind mounts and the devices that it lacks.
    missing_paths: Mapping[str, frozenset[str]] = {}
    #: By a domain that resolves to one host only, the id of that node.
    domain_hosts: Mapping[str, str] = {}
    #: The managers that the leader does not reach.
    unreachable: frozenset[str] = frozenset()
    #: The keys of the images that an S3 store was seen to have.
    stored_images: frozenset[str] = frozenset()
    #: The ids of the volumes that nodes have, but not for the swarm.
    stray_ids: frozenset[str] = frozenset()
    #: What nodes have at the paths that are recorded anywhere, by the id that a record would have there. A node
    #: that is not mentioned here has not answered, and takes no path.
    path_infos: Mapping[str, PathInfo] = {}


def bind_sources(service: Service) -> list[str]:
    """Returns the sources of the service's bind mounts that must already exist on a host. Paths that the swarm
    moves as volumes, or that the engine creates, are left out.
    """
    return [
        mount.source
        for mount in unrecorded_binds(service)
        if not (mount.bind_options and mount.bind_options.create_mountpoint)
    ]


def devices(service: Service) -> list[str]:
    """Returns the paths of the devices that a host must have to start the service's tasks."""
    options = service.spec.task_template.pyswarm
    rates = (
        *options.device_read_bps,
        *options.device_write_bps,
        *options.device_read_iops,
        *options.device_write_iops,
    )
    # A privileged container has all devices, and the engine skips those that keep their path.
    mapped = (
        device
        for device in options.devices
        if not options.privileged or device.path_in_container != device.path_on_host
    )
    return [*(device.path_on_host for device in mapped), *(rate.path for rate in rates)]


class LossPlanner:
    """Makes the plans for the loss of any number of hosts, one host at a time. The ``view`` of the swarm must not
    change while the planner is in use.
    """

    def __init__(
        self,
        view: View,
        now: datetime,
        facts: HostLossFacts = HostLossFacts(),  # noqa: B008 - immutable
        *,
        is_consistent: bool = False,
    ) -> None:
        self._view = view
        self._now = now
        self._facts = facts
        self._nodes = {node.id: node for node in view.nodes.values()}
        self._planner = GroupPlanner(
            view,
            list(self._nodes.values()),
            facts.stray_ids,
            self._why_unfit_for_group,
            is_consistent=is_consistent,
            path_infos=facts.path_infos,
        )
        self._lost_id = ""
        #: The replicas that start only once the user has confirmed that a database on the lost host has ended.
        self._awaiting_writer: set[Slot] = set()
        self._holders = holders(self._nodes.values())
        self._by_port_host = services_by_port_host(view)
        self._has_store = bool(stores_of(view).stores)
        #: The names of the services that depend on a service, by its stack and name. Only dependents in the same
        #: stack count, as users who are limited to a stack must not learn of other stacks.
        self._dependents: dict[tuple[str, str], list[str]] = {}
        for service in view.services.values():
            if service.stopped is not None:
                continue
            for dependency in service.spec.pyswarm.depends_on:
                if dependency.condition != "completed":
                    key = (service.spec.labels.get(STACK_LABEL, ""), dependency.service)
                    self._dependents.setdefault(key, []).append(service.spec.name)

    def plan(self, node_id: str) -> HostLossPlan:
        """Returns the plan for the loss of a node: what becomes of the quorum, and of the node's services, volumes
        and domains. The node may also have been removed while it had volumes.
        """
        self._lost_id, node = node_id, self._nodes.get(node_id)
        quorum = self._quorum_obstacle()
        self._awaiting_writer = self._slots_awaiting_writer()
        with self._planner.without(node_id):
            groups = list(filter(self._must_move, self._planner.groups_on(node_id)))
            labelled = labelled_groups(self._view, self._planner.groups, self._by_port_host.get(node_id, ()))
            held = [group for group in labelled if is_held_on(self._view, group, node_id)]
            stateless = self._stateless_plans({slot for group in (*groups, *held) for slot in group.slots})
            # A group with a standby has one node to go to, so others must not take its room.
            groups.sort(key=lambda group: not any(volume.replication.any_standby_id for volume in group.volumes))
            planned = [self._planner.plan(group, self._written_until(node, group)) for group in groups]
            for group in held:
                planned.append(self._plan_port_host(group, groups, planned))
                groups.append(group)
        services = {
            service.service_id: service for service in (*stateless, *self._stateful_plans(groups, planned))
        }
        if quorum is not None:
            services = {key: self._without_quorum(service, quorum) for key, service in services.items()}
        outcomes = {service.name: service.outcome for service in services.values()}
        noted = (replace(service, notes=tuple(self._notes(service, outcomes))) for service in services.values())
        removed = (
            Dataset(volume).removed_host
            for group in groups
            for volume in group.volumes
            if volume.node_id == node_id
        )
        return HostLossPlan(
            node_id=node_id,
            hostname=next(
                (removed_node.hostname for removed_node in removed if removed_node),
                self._view.nodes.display_name(node_id),
            ),
            is_down=is_gone(self._view, node_id),
            quorum=quorum,
            services=tuple(sorted(noted, key=lambda service: service.name)),
            groups=tuple(planned),
            domains=tuple(sorted(name for name, host in self._facts.domain_hosts.items() if host == node_id)),
        )

    def _slots_awaiting_writer(self) -> set[Slot]:
        """Returns the replicas that wait, or would wait, for a database on the lost host whose data other hosts
        may reach.
        """
        view = self._view
        tasks = [task for task in view.tasks.by_node(self._lost_id) if task.slot and task.is_wanted]
        tasks = [task for task in tasks if needs_node_failover(view, task)]
        tasks += [waiting for waiting, _ in FormerWriters(view).waiting_for_node(self._lost_id)]
        return {Slot(task.service_id, task.slot) for task in tasks if task.service_id in view.services}

    def _awaits_writer(self, service_id: str) -> bool:
        return any(slot.service_id == service_id for slot in self._awaiting_writer)

    def _plan_port_host(self, group: Group, others: Sequence[Group], plans: Sequence[GroupPlan]) -> GroupPlan:
        """Returns the plan for a group of service replicas that has no volumes, and that stays on the lost host
        only because clients expect its ports there: its new node, or the obstacle. ``plans`` are the plans that
        were already made for the ``others``.
        """
        placed = [(other, plan.node_id) for other, plan in zip(others, plans, strict=True)]
        capacity, service_ids = self._planner.capacity, tuple(group.services)
        target = new_port_host(self._view, group, self._lost_id, capacity, placed, self._why_unfit_for_group)
        if isinstance(target, LossObstacle):
            return GroupPlan(service_ids=service_ids, problem=target)
        capacity.take(group, target.id)
        return GroupPlan(service_ids=service_ids, node_id=target.id, hostname=target.description.hostname)

    def _must_move(self, group: Group) -> bool:
        """Returns whether a failover has to move a group of volumes off the lost host.

        Global services and services with ``--volume-placement free`` do not take their data along, and no service
        needs a copy that is set aside.
        """
        if all(set_aside_of(volume) for volume in group.volumes):
            return False
        return bool(group.slots) or not any(list(left_behind(self._view, volume)) for volume in group.volumes)

    def _written_until(self, node: Node | None, group: Group) -> datetime:
        """Returns until when the lost node may have written to a group's volumes.

        That is now, because a host that is only cut off writes on. It is earlier only for named volumes on a node
        that is down, and that has reported the end of all its tasks of the group's services.
        """
        if node is None or not node.status.is_away or any(is_path(volume.spec.name) for volume in group.volumes):
            return self._now
        ends = []
        for task in self._view.tasks.by_node(node.id):
            if task.service_id in group.services:
                if not task.status.state.ended or task.status.state is TaskState.ORPHANED:
                    return self._now
                ends.append(task.status.ended_at or task.updated_at)
        return max(down_since(self._view, node), *ends) if ends else self._now

    def _quorum_obstacle(self) -> LossObstacle | None:
        """Returns the obstacle if the loss of the node would cost the managers' quorum, and None otherwise."""
        managers = {node.id: node for node in self._view.nodes.managers()}
        away = {
            node_id for node_id in managers if node_id in self._facts.unreachable or is_gone(self._view, node_id)
        }
        left = len(managers.keys() - away - {self._lost_id})
        if self._lost_id not in managers.keys() - away or left > len(managers) // 2:
            return None
        cause = (
            "this host is the only manager"
            if len(managers) == 1
            else f"the remaining {left} of {len(managers)} managers would not be a majority"
        )
        if away:
            return LossObstacle(
                cause=cause,
                remedy=f"bring back {abridged(sorted(map(self._view.nodes.display_name, away)))}",
            )
        needed = 3 - len(managers)
        workers = sorted(
            self._view.nodes.ref_of(node.id)
            for node in self._nodes.values()
            if node.id not in managers and not node.status.is_away
        )
        if len(workers) < needed:
            return LossObstacle(
                cause=cause,
                remedy="add hosts with 'pyswarm node add', as it takes three managers to survive the loss of one",
            )
        return LossObstacle(cause=cause, remedy=f"run {quoted_command('pyswarm node promote', *workers[:needed])}")

    def _without_quorum(self, plan: ServicePlan, quorum: LossObstacle) -> ServicePlan:
        """Returns a service's plan changed for a loss of the quorum. Without a quorum no task is replaced, so the
        service is blocked unless it has no volumes on the lost host and runs on other hosts too.
        """
        if plan.outcome is LossOutcome.BLOCKED:
            return plan
        goes_on = (
            plan.outcome is LossOutcome.CONTINUES
            and not plan.volumes
            and self._other_serving_nodes(plan.service_id)
        )
        problem = LossObstacle(cause="the swarm would have no quorum", remedy=quorum.remedy)
        return replace(
            plan, outcome=plan.outcome if goes_on else LossOutcome.BLOCKED, hostnames=(), problem=problem
        )

    def _other_serving_nodes(self, service_id: str) -> list[str]:
        """Returns the node ID of each task of the service that may get traffic (it is running and healthy), and is
        on a node that is up and is not the lost one.
        """
        tasks = (task for task in self._view.tasks.by_service(service_id) if task.is_serving)
        return [task.node_id for task in tasks if self._remains(task.node_id)]

    def _remains(self, node_id: str) -> bool:
        return node_id != self._lost_id and not is_gone(self._view, node_id)

    def _stateless_plans(self, with_data: set[tuple[str, int]]) -> list[ServicePlan]:
        """Returns the plans for the services whose tasks would leave the lost host without taking data along. The
        replicas in ``with_data``, given as (service ID, slot number), are left out.
        """
        slots = {
            (task.service_id, task.slot)
            for task in self._view.tasks.by_node(self._lost_id)
            if task.service_id in self._view.services
            and (not task.status.state.ended or task.status.state is TaskState.ORPHANED)
        }
        placements: dict[str, list[TaskPlacement]] = {}
        waiting: list[Task] = []
        for service_id, slot in sorted((slots | self._awaiting_writer) - with_data):
            service = self._view.services.find(service_id)
            wanted = self._wanted_tasks(service_id, slot)
            if service.spec.mode.is_global:
                if service.stopped is None and not service.spec.mode.is_job:
                    placements[service_id] = []
            elif moved := next((task for task in wanted if task.node_id and self._remains(task.node_id)), None):
                if not moved.is_serving:
                    placements.setdefault(service_id, []).append(TaskPlacement(moved, moved.node_id))
            elif wanted and not self._planner.lost_of(self._planner.groups.of_slot(Slot(service_id, slot))):
                waiting.append(next_task(service, slot))
        for placement in self._planner.capacity.schedule(waiting, self._planner.groups, self._now.timestamp()):
            placements.setdefault(placement.task.service_id, []).append(placement)
        return [
            self._rescheduled_plan(self._view.services.find(key), placed) for key, placed in placements.items()
        ]

    def _wanted_tasks(self, service_id: str, slot: int) -> list[Task]:
        """Returns the tasks of the service's replica number ``slot`` that should run and have not completed. Only
        such a task is replaced when its host is lost, and that happens whatever the restart policy says.
        """
        tasks = self._view.tasks.by_slot(service_id, slot)
        return [task for task in tasks if task.is_wanted and task.status.state is not TaskState.COMPLETE]

    def _rescheduled_plan(self, service: Service, placements: Sequence[TaskPlacement]) -> ServicePlan:
        """Returns the plan for a service without data to move, from the scheduler's placements of its lost
        tasks.
        """
        targets = [self._target(service, placement) for placement in placements]
        node_ids = [target for target in targets if isinstance(target, str)]
        problem = next((target for target in targets if isinstance(target, LossObstacle)), None)
        hosts = node_ids or (
            self._other_accepting_nodes(service)
            if service.spec.mode.is_global
            else self._other_serving_nodes(service.id)
        )
        if not hosts and problem is None:
            problem = self._no_other_task_obstacle(service)
        needs_failover = self._awaits_writer(service.id) and (bool(node_ids) or service.spec.mode.is_global)
        outcome = LossOutcome.FAILOVER if needs_failover else LossOutcome.CONTINUES
        lacks_only_image = self._loses_image(service) and all(placement.node_id for placement in placements)
        moves_if_drained = not service.spec.mode.is_global and (problem is None or lacks_only_image)
        if_stuck = DrainEffect.FEWER_TASKS if hosts else DrainEffect.DOWN
        return ServicePlan(
            service_id=service.id,
            name=service.spec.name,
            if_drained=DrainEffect.NONE if moves_if_drained else if_stuck,
            outcome=outcome if hosts else LossOutcome.BLOCKED,
            hostnames=tuple(sorted({self._view.nodes.display_name(node_id) for node_id in hosts})),
            problem=problem,
        )

    def _other_accepting_nodes(self, service: Service) -> list[str]:
        """Returns the IDs of the remaining nodes that have accepted a task of the service. The task need not run,
        as it may fail there for as long as its database is down, or wait for a database on the lost host.
        """
        tasks = (task for task in self._view.tasks.by_service(service.id) if task.is_wanted)
        is_waiting = self._awaits_writer(service.id)
        return [
            task.node_id
            for task in tasks
            if self._remains(task.node_id) and (task.is_placed or not task.status.err or is_waiting)
        ]

    def _no_other_task_obstacle(self, service: Service) -> LossObstacle:
        tasks = (task for task in self._view.tasks.by_service(service.id) if self._remains(task.node_id))
        if any(task.stop_cause is DecisionCause.NOT_RESTARTED for task in tasks):
            restart = quoted_command("pyswarm service update --force", service.spec.name)
            return LossObstacle(cause="its tasks on other hosts have ended", remedy=f"start them with {restart}")
        return self._no_host_obstacle(service, "it runs on no other host")

    def _target(self, service: Service, placement: TaskPlacement) -> str | LossObstacle:
        """Returns the ID of the node on which a lost task would end up running, or the obstacle if it would run
        nowhere.
        """
        if not placement.node_id:
            return self._no_host_obstacle(service, placement.err)
        if (problem := self._why_unfit(service, placement.node_id)) is None:
            return placement.node_id
        # A task that keeps failing on a node is tried on the others, if it is restarted at all.
        others = self._nodes if service.spec.task_template.restart_policy.condition != "none" else ()
        able = (node_id for node_id in others if self._why_unfit(service, node_id) is None)
        return next((node_id for node_id in able if self._planner.capacity.fits(placement.task, node_id)), problem)

    def _no_host_obstacle(self, service: Service, cause: str) -> LossObstacle:
        """Returns the obstacle for a service that no other host would run, with the most specific cause and remedy
        that can be found.
        """
        others = [node for node in self._nodes.values() if self._remains(node.id)]
        if not others:
            return LossObstacle(cause="there is no other host", remedy="add one with 'pyswarm node add'")
        fitness = Fitness(service, self._nodes)
        if fitting := list(filter(fitness.matches, others)):
            needs = needs_of(service.spec.task_template)
            if all(reasons := [refusal(needs, node.description) for node in fitting]):
                return LossObstacle(cause=cause, remedy=f"on {fitting[0].description.hostname}: {reasons[0]}")
            return LossObstacle(
                cause=cause, remedy="make room on another host, or add one with 'pyswarm node add'"
            )
        if any(map(fitness.meets_constraints, others)):
            remedy = "add a host of the same CPU architecture with 'pyswarm node add'"
            return LossObstacle(cause="no other host has the platform of its image", remedy=remedy)
        if HOST_LABEL in service.spec.labels:
            paths = abridged([mount.source for mount in unrecorded_binds(service)] or ["a path or tmpfs"])
            cause = f"'pyswarm compose up' keeps it on this host, as it mounts {paths}"
            return LossObstacle(cause=cause, remedy=inclusion(service) or "use a named volume instead")
        unmet = fitness.unmet_constraints(others)
        return LossObstacle(
            cause=f"no other host meets {named_constraints(unmet)}", remedy=constraint_remedy(unmet)
        )

    def _why_unfit(self, service: Service, node_id: str) -> LossObstacle | None:
        """Returns why the service's task would fail on a node that the scheduler accepts: its image is lost, or
        the node lacks a path or device. Returns None if neither is known to be so.
        """
        if self._loses_image(service) and not self._is_image_stored(service):
            image = service.spec.image
            remedy = f"run {quoted_command('pyswarm image push', image)}"
            if is_gone(self._view, self._lost_id):
                remedy = "build it again, as 'pyswarm compose up' does"
            return LossObstacle(cause=f"no registry and no other host has its image {image}", remedy=remedy)
        missing = self._facts.missing_paths.get(node_id, ())
        path = next((source for source in bind_sources(service) if source in missing), None)
        if path is not None:
            cause = f"{self._view.nodes.display_name(node_id)} lacks {path}"
            return LossObstacle(
                cause=cause, remedy=f"create it there, or {inclusion(service, path) or 'use a named volume'}"
            )
        path = next((device for device in devices(service) if device in missing), None)
        if path is not None:
            cause = f"{self._view.nodes.display_name(node_id)} lacks the device {path}"
            return LossObstacle(cause=cause, remedy="attach it there, or remove it from the service")
        return None

    def _is_image_stored(self, service: Service) -> bool:
        """Returns whether the plan for a host's loss may count on an S3 backup store for the service's image.

        While the host is up, the image must have been seen in a store. After the host is lost, any store counts,
        because a new leader may not have seen the image yet.
        """
        is_seen = service.spec.pyswarm.image_key in self._facts.stored_images
        return self._has_store and (is_seen or is_gone(self._view, self._lost_id))

    def _loses_image(self, service: Service) -> bool:
        """Returns whether the service's image is from no registry, and none of the nodes that have it would
        remain.

        One remaining node is enough, as it passes the image on. An image that no node has reported yet does not
        count as lost.
        """
        found = self._holders.get(service.spec.pyswarm.image_key) if is_local(service.spec) else None
        return found is not None and not any(map(self._remains, found))

    def _why_unfit_for_group(self, group: Group, node: Node) -> LossObstacle | None:
        services = (service for service in group.services.values() if not self._is_idle(group, service))
        return next(filter(None, (self._why_unfit(service, node.id) for service in services)), None)

    def _is_idle(self, group: Group, service: Service) -> bool:
        return not any(self._wanted_tasks(*slot) for slot in group.slots if slot.service_id == service.id)

    def _stateful_plans(self, groups: Sequence[Group], planned: Sequence[GroupPlan]) -> Iterator[ServicePlan]:
        """Yields a plan for each service of the ``groups``, derived from the groups' plans in ``planned``. A
        service with a volume for each replica is in several groups.
        """
        parts: dict[str, list[tuple[Group, GroupPlan]]] = {}
        for group, plan in zip(groups, planned, strict=True):
            claimed = {claim.service_id for volume in group.volumes for claim in volume.claims}
            for service_id, service in group.services.items():
                # A sidecar is in the group of each of its owner's slots, also if it has fewer replicas.
                if service_id in claimed or not (owner_name(service.spec) and self._is_idle(group, service)):
                    parts.setdefault(service_id, []).append((group, plan))
        for service_id, own in parts.items():
            service = self._view.services.find(service_id)
            problem = next((plan.problem for _, plan in own if plan.problem is not None), None)
            is_automatic = all(plan.is_automatic for _, plan in own) and not self._awaits_writer(service_id)
            outcome = LossOutcome.CONTINUES if is_automatic else LossOutcome.FAILOVER
            is_idle = all(self._is_idle(group, service) for group, _ in own)
            if_drained = DrainEffect.FEWER_TASKS if self._other_serving_nodes(service_id) else DrainEffect.DOWN
            yield ServicePlan(
                service_id=service_id,
                name=service.spec.name,
                outcome=outcome if problem is None else LossOutcome.BLOCKED,
                hostnames=tuple(sorted({plan.hostname for _, plan in own} - {""})),
                volumes=tuple(volume.name for _, plan in own for volume in plan.volumes),
                is_idle=is_idle,
                if_drained=DrainEffect.NONE if is_idle else if_drained,
                problem=problem,
            )

    def _notes(self, plan: ServicePlan, outcomes: Mapping[str, LossOutcome]) -> Iterator[str]:
        """Yields the remarks for a service in the plan for a host's loss, such as data that stays behind, ports
        that move, or, if it cannot continue, the services that depend on it.
        """
        service = self._view.services.find(plan.service_id)
        template = service.spec.task_template
        if plan.outcome is LossOutcome.BLOCKED:
            if dependents := self._dependents.get((service.spec.labels.get(STACK_LABEL, ""), plan.name)):
                yield f"it is needed by {abridged(sorted(dependents))}"
            return
        if self._loses_image(service) and not service.spec.mode.is_global:
            yield "its image has to come from a backup store"
        awaits_writer = plan.outcome is LossOutcome.FAILOVER and self._awaits_writer(service.id)
        if awaits_writer:
            yield "its database may be on a file server, and must not get a second writer"
        is_rescheduled = plan.outcome is LossOutcome.CONTINUES or awaits_writer
        if is_rescheduled and not service.spec.mode.is_global and not plan.volumes:
            if names := [volume.name for volume in named_volumes(next_task(service, 1))]:
                yield f"the data of {', '.join(names)} stays behind"
            if service.spec.mode.is_job:
                yield "its unfinished tasks start again"
            awaited = [
                dependency.service
                for dependency in service.spec.pyswarm.depends_on
                if outcomes.get(dependency.service) is LossOutcome.FAILOVER
            ]
            if awaited and (template.restart_policy.condition == "none" or template.restart_policy.max_attempts):
                yield f"it starts before {abridged(awaited)} is back, and its restart policy may give up meanwhile"
        if not service.spec.mode.is_global:
            writable = (mount.source for mount in unrecorded_binds(service) if not mount.read_only)
            if written := list(filter(may_hold_data, writable)):
                unless = ", unless they are on a file server" if awaits_writer else ""
                yield f"the files in {', '.join(written)} stay behind{unless}"
            yield from _port_notes(service, self._view.nodes.display_name(self._lost_id))


def _port_notes(service: Service, hostname: str) -> Iterator[str]:
    """Yields remarks on the ports that answer only on the host of the service's task, and so change their address
    when the task moves.
    """
    on_loopback, others = [], []
    for port in service.endpoint.ports:
        if port.publish_mode != "host" or not port.published_port:
            continue
        if port.host_ip and ip_address(port.host_ip).is_loopback:
            address = f"[{port.host_ip}]" if ":" in port.host_ip else port.host_ip
            on_loopback.append(f"{address}:{port.published_port}")
        else:
            others.append(str(port.published_port))
    if on_loopback:
        yield f"port {abridged(on_loopback)} then answers only on the new host, and not for programs on {hostname}"
    if others:
        yield f"port {abridged(others)} is then on another host's address"
    if any(network.target == "host" for network in service.spec.task_template.networks):
        yield "it uses the host's network, so its ports are then on another host's address"

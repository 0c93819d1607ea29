"""Puts the plan for the loss of a host into words, so that all commands give the same advice. Pure."""

import math
from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import command_line, in_quotes
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.services.project_texts import names_or_projects
from pyswarm.common.text import abridged, capitalized
from pyswarm.common.types.host_loss import (
    GroupPlan,
    HostLossPlan,
    LossObstacle,
    LossOutcome,
    ServicePlan,
    VolumePlan,
)
from pyswarm.common.values.sizes import human_size
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.mismatches import restore_warnings
from pyswarm.manager.resources.volume_records.stranded import is_missing_since_restore
from pyswarm.manager.volume_data.changed_secrets import secret_warnings
from pyswarm.manager.volume_data.recovery.node_failover import token_of

_MAX_NAMED = 5
#: Each unit of time with its seconds, and the number of units from which the next larger unit is used.
_TIME_UNITS = (("second", 1, 120), ("minute", 60, 120), ("hour", 3600, 48), ("day", 86400, math.inf))
_OTHER_STACK = LossObstacle(cause="it shares a volume with another stack", remedy="ask an admin")


class Advice(NamedTuple):
    """The advice for a host that is down and gone for good: a text, and the commands that it refers to.

    The text continues a sentence, may add further sentences, and has no final full stop. ``commands`` is empty if
    the text only names problems that no command solves, such as services that cannot continue.
    """

    text: str
    commands: tuple[str, ...]

    @property
    def sentence(self) -> str:
        """The whole advice with its commands, without a final full stop."""
        if not self.commands:
            return f"Without it, {self.text}"
        return f"Only if the host is gone for good, run {', '.join(map(in_quotes, self.commands))} to {self.text}"


def visible_part(plan: HostLossPlan, view: View) -> HostLossPlan:
    """Returns the plan for a host's loss without the services, volumes and domains that ``view`` does not have,
    for a user who is limited to some stacks.
    """
    groups, shared = [], set[str]()
    for group in plan.groups:
        own = tuple(service_id for service_id in group.service_ids if service_id in view.services)
        volumes = tuple(volume for volume in group.volumes if volume.volume_id in view.volumes)
        if group.problem is not None and (own, volumes) != (group.service_ids, group.volumes):
            group = replace(group, problem=_OTHER_STACK)
            shared.update(own)
        if own or volumes:
            groups.append(replace(group, service_ids=own, volumes=volumes))
    names = {volume.name for group in groups for volume in group.volumes}
    services = []
    for service in plan.services:
        if service.service_id not in view.services:
            continue
        # Copies are slow in a large swarm, and only volumes and shared groups can reveal another stack.
        if service.volumes or service.service_id in shared:
            volume_names = tuple(name for name in service.volumes if name in names)
            problem = _OTHER_STACK if service.service_id in shared else service.problem
            services.append(replace(service, volumes=volume_names, problem=problem))
        else:
            services.append(service)
    return replace(plan, services=tuple(services), groups=tuple(groups), domains=_visible_domains(plan, view))


def _visible_domains(plan: HostLossPlan, view: View) -> tuple[str, ...]:
    if not plan.domains:
        return ()
    served = {domain.name for service in view.services.values() for domain in service.endpoint.domains}
    return tuple(name for name in plan.domains if name in served)


def with_texts(view: View, plan: HostLossPlan) -> HostLossPlan:
    """Returns the plan for a host's loss with four things filled in: its ``summary`` for the user, its ``token``
    (a hash by which the user confirms exactly this plan), the ``text`` that tells each service's fate, and its
    ``mismatches``.
    """
    services = tuple(
        replace(service, text=_service_text(view, plan, service), project=_project_of(view, service))
        for service in plan.services
    )
    mismatches = restore_warnings(view, {volume.uid for volume in view.volumes.by_node(plan.node_id)})
    planned = (volume for group in plan.groups for volume in group.volumes if volume.volume_id in view.volumes)
    copies = ((view.volumes.find(v.volume_id), v.copied_at) for v in planned if v.copied_at is not None)
    mismatches += secret_warnings(view, copies)
    return replace(
        plan, services=services, summary=_host_summary(view, plan), token=token_of(plan), mismatches=mismatches
    )


def _project_of(view: View, planned: ServicePlan) -> str:
    service = view.services.get(planned.service_id)
    return service.spec.labels.get(STACK_LABEL, "") if service is not None else ""


def _service_names(view: View, services: Iterable[ServicePlan]) -> str:
    return names_or_projects(((_project_of(view, service), service.name) for service in services), "services of ")


def _largest_first(volumes: Iterable[VolumePlan]) -> list[VolumePlan]:
    return sorted(volumes, key=lambda volume: -volume.size_bytes)


def _volume_names(volumes: Iterable[VolumePlan]) -> str:
    return ", ".join(dict.fromkeys(volume.display_name for volume in _largest_first(volumes)))


def _service_text(view: View, plan: HostLossPlan, service: ServicePlan) -> str:
    """Returns the text that follows a service's name in the plan for a host's loss: where the service continues
    and what it loses, or why it cannot continue.
    """
    problem, hosts = service.problem, abridged(service.hostnames, _MAX_NAMED)
    groups = [group for group in plan.groups if service.service_id in group.service_ids]
    if service.outcome is LossOutcome.FAILOVER and not service.volumes:
        text = f"{'is stopped, and next starts' if service.is_idle else 'continues'} on {hosts} after a failover"
        if problem is not None:
            text += f", with fewer tasks: {_explained(problem)}"
    elif service.outcome is LossOutcome.FAILOVER:
        text = f"{'is stopped; its data moves to' if service.is_idle else 'continues on'} {hosts}"
        volumes = [volume for group in groups for volume in group.volumes]
        text += _data_phrase(volumes)
        if restore := _large_restore_phrase(_used_by(view, service, volumes)):
            text += f"; {restore}"
    elif problem is None and service.volumes:
        what = "is stopped; its data moves to" if service.is_idle else "continues on"
        text = f"{what} {hosts} by itself, and loses no flushed writes"
    elif problem is None:
        text = f"continues on {hosts} by itself"
    else:
        what = "cannot continue" if service.outcome is LossOutcome.BLOCKED else "continues with fewer tasks"
        text = f"{what}: {_explained(problem)}"
        # A failover restores the groups that have a node, also if another group of the same service has none.
        moved = [group for group in groups if group.problem is None and not group.is_automatic]
        if volumes := [volume for group in moved for volume in group.volumes]:
            targets = abridged(sorted({group.hostname for group in moved}), _MAX_NAMED)
            text += f"; a part of it still moves to {targets}{_data_phrase(volumes)}"
    return "; ".join((text, *_mixed_copy_phrases(groups), *_newer_copy_phrases(groups), *service.notes))


def _data_phrase(volumes: Sequence[VolumePlan]) -> str:
    """Returns the end of the sentence that tells what a failover does to a service with these volumes: whether
    they continue from backups or standbys, which writes are lost, and which cache volumes start empty.
    """
    text = ""
    if copied := [volume for volume in volumes if not volume.is_cache]:
        sources = " and ".join(f"a {source}" for source in sorted({volume.source for volume in copied}))
        by_loss: dict[tuple[str, bool], list[VolumePlan]] = {}
        for volume in _largest_first(_losing(copied)):
            by_loss.setdefault((_rounded_up(volume.loss_s), volume.is_in_doubt), []).append(volume)
        losses = ", ".join(_lost_writes(alike, _volume_names(alike)) for alike in by_loss.values())
        text += f" from {sources}, and loses {f'up to {losses}' if losses else 'no writes'}"
    if caches := _cache_names(volumes):
        text += f"{';' if copied else ', and'} starts with an empty {caches}"
    return text


def _used_by(view: View, service: ServicePlan, volumes: Iterable[VolumePlan]) -> Iterator[VolumePlan]:
    """Yields those of a group's volumes in which the service itself keeps data."""
    for planned in volumes:
        volume = view.volumes.get(planned.volume_id)
        if volume is not None and any(claim.service_name == service.name for claim in volume.claims):
            yield planned


def _large_restore_phrase(volumes: Iterable[VolumePlan]) -> str:
    """Returns a phrase that says how long the restore of these volumes' large data takes, or an empty string if
    they have none. The times add up, as the restores share the disks and the network.
    """
    large = [volume for volume in volumes if volume.large_bytes]
    if not large:
        return ""
    names = _volume_names(large)
    text = f"the restore of {names} ({human_size(sum(volume.large_bytes for volume in large))})"
    times_s = [volume.restore_s for volume in large if volume.restore_s is not None]
    if len(times_s) < len(large):
        return f"{text} takes long, and no rate has been measured yet"
    return f"{text} takes about {_rounded_up(sum(times_s))}"


def _large_restore_sentence(groups: Iterable[GroupPlan]) -> str:
    """Returns ``_large_restore_phrase`` as a further sentence: after a full stop, and without its own."""
    text = _large_restore_phrase(_continuing_volumes(groups))
    return f". {capitalized(text)}" if text else ""


def _rounded_up(seconds: int) -> str:
    """Returns a span of time in words, such as ``3 minutes``."""
    unit, unit_s = next((unit, unit_s) for unit, unit_s, limit in _TIME_UNITS if seconds < limit * unit_s)
    number = max(math.ceil(seconds / unit_s), 1)
    return f"{number} {unit}{'s' if number > 1 else ''}"


def _continuing_volumes(groups: Iterable[GroupPlan]) -> list[VolumePlan]:
    """Returns the plans of the volumes that can continue on another host, from the plans for groups of volumes
    that move together.
    """
    return [volume for group in groups if group.problem is None for volume in group.volumes]


def _cache_names(volumes: Iterable[VolumePlan]) -> str:
    return _volume_names(volume for volume in volumes if volume.is_cache)


def _mixed_copy_phrases(groups: Iterable[GroupPlan]) -> list[str]:
    """Returns phrases that name the volumes that one task writes but that would continue from backups or standbys
    of different moments, and say what the failover's option ``--consistent`` would lose instead. Returns an empty
    list if all copies fit together.
    """
    volumes = _continuing_volumes(groups)
    if not (mixed := _volume_names(volume for volume in volumes if volume.is_mixed)):
        return []
    text = f"the copies of {mixed} are from different moments, so a database may fail to start from them"
    others = [
        replace(volume, loss_s=volume.consistent_loss_s, is_in_doubt=False, is_current=False)
        for volume in volumes
        if volume.consistent_loss_s is not None
    ]
    if not (losing := _losing(others)):
        return [text]
    return [
        text,
        f"with --consistent a failover uses copies of one moment, and loses up to {_lost_writes(losing)}",
    ]


def _mixed_copy_sentence(plans: Sequence[HostLossPlan]) -> str:
    """Returns a sentence, with a leading space, that warns of volumes which would continue from backups or
    standbys of different moments in these plans for the loss of hosts. Returns an empty string if there are none.
    """
    text = "; ".join(_mixed_copy_phrases(group for plan in plans for group in plan.groups))
    return f" {capitalized(text)}." if text else ""


def _newer_copy_phrases(groups: Iterable[GroupPlan]) -> list[str]:
    """Returns a phrase for each host that is down and has newer backups or standbys than the planned ones. Waiting
    for that host would lose fewer writes.
    """
    by_host: dict[str, list[VolumePlan]] = {}
    for volume in _continuing_volumes(groups):
        if volume.newer_hostname:
            by_host.setdefault(volume.newer_hostname, []).append(volume)
    return [f"{host} has a newer copy of {_volume_names(newer)}, but is down" for host, newer in by_host.items()]


def _explained(problem: LossObstacle) -> str:
    return "; ".join(filter(None, (problem.cause, problem.remedy)))


def _losing(volumes: Iterable[VolumePlan]) -> list[VolumePlan]:
    """Returns those of the volumes that lose writes in a failover, the one with the longest span of writes first.
    Caches and volumes whose standby has every write are left out.
    """
    older = (volume for volume in volumes if not (volume.is_current or volume.is_cache))
    return sorted(older, key=lambda volume: -volume.loss_s)


def _lost_writes(losing: Sequence[VolumePlan], names: str = "") -> str:
    """Returns a phrase for the writes that a failover loses. It gives the longest span of time, rounded up,
    because that is promised as an upper bound. Without ``names``, it names the volumes or their projects.
    """
    names = names or names_or_projects((volume.project, volume.display_name) for volume in _largest_first(losing))
    doubt = ""
    if any(volume.is_in_doubt for volume in losing):
        doubt = f" (more if {'its' if len(losing) == 1 else 'a'} standby's disk had failed)"
    return f"{_rounded_up(max(volume.loss_s for volume in losing))} of writes to {names}{doubt}"


def _if_cut_off(volume: VolumePlan) -> str:
    """Returns a sentence that warns of the further writes that are lost if the host is only cut off and still
    running. The advice may be read long after the plan was made, as in a notification.

    Returns an empty string for a volume whose copy has no time.
    """
    if volume.copied_at is None:
        return ""
    counted_until = volume.copied_at + timedelta(seconds=volume.loss_s)
    return (
        ". If the host is only cut off and still running, "
        f"everything written there since {counted_until:%Y-%m-%d %H:%M} UTC is lost too"
    )


def oldest_copy(groups: Iterable[GroupPlan]) -> VolumePlan | None:
    """Returns the plan of the volume that would lose the longest span of writes in a failover, among the groups of
    volumes that can continue. Returns None if all these volumes have standbys with every write, or are caches.
    """
    return next(iter(_losing(_continuing_volumes(groups))), None)


def _lost_writes_phrase(plans: Sequence[HostLossPlan]) -> str:
    losing = _losing(_continuing_volumes(group for plan in plans for group in plan.groups))
    return f", and with it up to {_lost_writes(losing)}" if losing else ""


def _at_stake(view: View, plans: Sequence[HostLossPlan]) -> str:
    """Returns clauses that say what would not survive in these plans for the loss of hosts: the managers'
    quorum, services, and domains whose DNS points only to the host.
    """
    clauses = ["the managers would lose their quorum"] if any(plan.quorum for plan in plans) else []
    blocked = sorted((service for plan in plans for service in plan.blocked), key=lambda service: service.name)
    names = [_service_names(view, blocked)] if blocked else []
    domains = sorted(name for plan in plans for name in plan.domains)
    if names or domains:
        clauses.append(f"{', '.join([*names, *domains])} would not continue")
    return ", and ".join(clauses)


def _shortfall(plan: HostLossPlan) -> str:
    """Returns a phrase for what would still be lacking after a host's loss although every service continues:
    services with fewer tasks, and volumes that stay behind. Returns an empty string if nothing would.
    """
    fewer = [service.name for service in plan.services if service.problem is not None]
    unused = [volume for group in plan.groups if group.problem is not None for volume in group.volumes]
    parts = []
    if fewer:
        parts.append(f"{abridged(fewer, _MAX_NAMED)} would have fewer tasks")
    if unused:
        parts.append(f"volume {_volume_names(unused)} would stay behind")
    return f", but {' and '.join(parts)}" if parts else ""


def _host_summary(view: View, plan: HostLossPlan) -> str:
    if plan.is_down:
        advice = advice_for(view, plan)
        rest = advice.sentence if advice is not None else "No service waits for it"
        if advice is not None and _dry_run_command(view, plan) in advice.commands:
            # This summary is the last line of that command's output.
            rest = f"The copies of its volumes cannot be used{_note_of_caveats(plan)}"
        return f"{plan.hostname} {'is down' if plan.node_id in view.nodes else 'was removed'}. {rest}."
    if plan.is_survivable:
        cost = _lost_writes_phrase([plan]) + _shortfall(plan) + _large_restore_sentence(plan.groups)
        return f"Can lose {plan.hostname}{cost}.{_mixed_copy_sentence([plan])}"
    return _cannot_lose(view, [plan])


def _cannot_lose(view: View, plans: Sequence[HostLossPlan]) -> str:
    """Returns the sentence that names the hosts of these plans, and what would not survive their loss."""
    hosts = abridged([plan.hostname for plan in plans], _MAX_NAMED)
    return f"Cannot lose {'any of ' if len(plans) > 1 else ''}{hosts}: {_at_stake(view, plans)}."


def _waiting_services_sentence(view: View, plans: Sequence[HostLossPlan]) -> str:
    """Returns a sentence that names the services that wait for data on hosts that are down, or an empty string if
    no service does.

    It replaces the promise that the swarm can lose another host, as the next host to fail may have the last copy
    of that data.
    """
    services = []
    for plan in plans:
        if not plan.is_down:
            continue
        for service in plan.services:
            if service.volumes and not service.is_idle and service.outcome is not LossOutcome.CONTINUES:
                services.append(service)
    if not services:
        return ""
    waiting = _service_names(view, sorted(services, key=lambda service: service.name))
    return f"Data of {waiting} is on a host that is down: recover that data first."


def swarm_summary(view: View, plans: Sequence[HostLossPlan]) -> str:
    """Returns one line that says whether the swarm could lose any one of the hosts that are up, and at what cost.
    If the swarm could, but services wait for data on a host that is down, the line names these services instead.
    Returns an empty string if there are no plans.
    """
    up = [plan for plan in plans if not plan.is_down]
    fatal = sorted((plan for plan in up if not plan.is_survivable), key=lambda plan: plan.hostname)
    if not fatal:
        host = "host" if len(up) == len(plans) else "more host"
        return _waiting_services_sentence(view, plans) or (
            f"Can lose any one {host}{_lost_writes_phrase(up)}.{_mixed_copy_sentence(up)}" if up else ""
        )
    # The hosts that the quorum needs get a sentence of their own, which would be untrue of the other hosts.
    kinds = ([plan for plan in fatal if plan.quorum], [plan for plan in fatal if not plan.quorum])
    sentences = " ".join(_cannot_lose(view, alike) for alike in kinds if alike)
    return f"{sentences} See {in_quotes(_dry_run_command(view, fatal[0]))}.{_mixed_copy_sentence(up)}"


def _dry_run_command(view: View, plan: HostLossPlan) -> str:
    return command_line("pyswarm node failover --dry-run", view.nodes.ref_of(plan.node_id))


def advice_for(view: View, plan: HostLossPlan) -> Advice | None:
    """Returns the advice for a host that is down, in case it is gone for good: what a failover would continue and
    lose, and the commands. Returns None if there is neither a command to suggest nor a problem to name.
    """
    ref = view.nodes.ref_of(plan.node_id)
    aside = _note_of_caveats(plan)
    movable = [group for group in plan.groups if group.problem is None and not group.is_automatic]
    sources = {volume.source for group in plan.groups for volume in group.volumes}
    if is_missing_since_restore(view.nodes.get(plan.node_id)) and "backup" in sources and "standby" not in sources:
        text = (
            "restore its volumes from their backups, which loses the later writes and removes the node. "
            "First join the new hosts, and give them the labels that placement constraints need"
        )
        return Advice(text, (command_line("pyswarm backup recover", ref),))
    if movable or any(service.outcome is LossOutcome.FAILOVER for service in plan.services):
        commands = (command_line("pyswarm node failover", ref),)
        return Advice(_failover_phrase(view, plan, movable) + aside, commands)
    if any(volume.source for group in plan.groups if not group.is_automatic for volume in group.volumes):
        return Advice(f"see why the copies of its volumes cannot be used{aside}", (_dry_run_command(view, plan),))
    return Advice("; ".join(caveats), ()) if (caveats := _caveats(plan)) else None


def _note_of_caveats(plan: HostLossPlan) -> str:
    """Returns the plan's caveats as a sentence that is appended to another, or an empty string if it has none."""
    return f". Note that {'; '.join(caveats)}" if (caveats := _caveats(plan)) else ""


def _caveats(plan: HostLossPlan) -> list[str]:
    """Returns phrases for what a failover does not solve or makes worse: services and volumes that cannot
    continue, domains that point only to the host, backups or standbys from different moments, and newer ones that
    are out of reach.
    """
    caveats = []
    if plan.blocked:
        caveats.append(f"{', '.join(service.name for service in plan.blocked)} cannot continue")
    unused = [group for group in plan.groups if group.problem is not None and not group.service_ids]
    if names := _volume_names(volume for group in unused for volume in group.volumes):
        caveats.append(f"volume {names} stays behind")
    if plan.domains:
        caveats.append(f"the DNS record of {', '.join(plan.domains)} must point to another host")
    return caveats + _mixed_copy_phrases(plan.groups) + _newer_copy_phrases(plan.groups)


def _failover_phrase(view: View, plan: HostLossPlan, movable: Sequence[GroupPlan]) -> str:
    """Returns the part of an advice that says what a failover would do with the ``movable`` groups of volumes and
    which writes it loses, such as "continue db elsewhere from backups. That loses up to ...".
    """
    names = _service_names(view, (service for service in plan.services if service.outcome is LossOutcome.FAILOVER))
    volumes = [volume for group in movable for volume in group.volumes]
    text = f"continue {names or 'its volumes'} elsewhere"
    if caches := _cache_names(volumes):
        text += f" with an empty {caches}"
    kinds = sorted({volume.source for volume in volumes if not volume.is_cache})
    if sources := " and ".join(f"{kind}s" for kind in kinds):
        losing = _losing(volumes)
        lost = f"up to {_lost_writes(losing)}{_if_cut_off(losing[0])}" if losing else "no writes"
        text += f"{', and with the other data' if caches else ''} from {sources}. That loses {lost}"
    return text + _large_restore_sentence(movable)


def service_advice(view: View, plan: HostLossPlan, service_id: str) -> str:
    """Returns the advice for a service that waits for a host that is down, or an empty string if the service does
    not wait for that host.
    """
    own = next((service for service in plan.services if service.service_id == service_id), None)
    if not plan.is_down or own is None or own.outcome is LossOutcome.CONTINUES:
        return ""
    start = f"{plan.hostname} is down: bring it back."
    if own.outcome is LossOutcome.BLOCKED and own.problem is not None:
        return f"{start} Without it, the service cannot continue: {_explained(own.problem)}"
    advice = advice_for(view, plan)
    return f"{start} {advice.sentence}" if advice is not None else ""

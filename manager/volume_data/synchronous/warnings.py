"""Warns users if a change keeps a volume from failing over to its synchronous standby (its DRBD replica), or is
not applied to that standby. Pure.
"""

from collections.abc import Iterable, Iterator

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.services.colocation import follows
from pyswarm.common.types import Service, Volume, VolumeSpec
from pyswarm.common.volumes.settings import is_sync
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.copies import volume_ref
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import group_of, next_task
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.resources.volume_records.mounts import named_volumes
from pyswarm.manager.tasks.orchestrator.fitness import Fitness


def warnings_for(view: View, volume: Volume) -> Iterator[str]:
    """Yields the warnings for a user who gives the volume a synchronous standby."""
    name, group = volume.spec.name, group_of(view, volume)
    yield from _too_few_managers(view, name)
    # ``compose up`` has just been warned about the service, and may be about to update the other volumes.
    mounts = (spec for service in group.services.values() for spec, _ in _mounted(view, service))
    if not any(spec.name == name and is_sync(spec.options.get("standby", "")) for spec in mounts):
        yield from _used_with(name, (v.spec.name for v in group.volumes[1:] if not v.settings.is_synchronous))
    if volume.replication.standby_node_id:
        yield f"the asynchronous standby of volume {name} is deleted, and all data is sent again"


def service_warnings(view: View, service: Service, former: Service | None) -> Iterator[str]:
    """Yields the warnings about the synchronous standbys of a service that was just created, or updated from
    ``former``: some reasons why its volumes cannot fail over, such as its constraints, and which mounts are not
    applied.
    """
    if not service.spec.task_template.container_spec.mounts or (former and _layout(former) == _layout(service)):
        return
    yield from kept_standbys(view, service)
    synchronous, others = list[str](), list[str]()
    for spec, volume in _mounted(view, service):
        is_asked = is_sync(spec.options.get("standby", ""))
        has_one = volume is not None and volume.settings.is_synchronous
        if has_one or is_asked:
            synchronous.append(spec.name)
        else:
            others.append(spec.name)
        if volume is None and is_asked:
            yield from _too_few_managers(view, spec.name)
    if synchronous:
        name = synchronous[0]
        yield from _used_with(name, others)
        if not follows(service.spec.pyswarm):
            yield f"volume {name} cannot fail over while {service.spec.name} has --volume-placement free"
        elif sum(map(Fitness(service, {}).meets_constraints, view.nodes.values())) < 2:
            yield f"volume {name} cannot fail over, as no second node meets the constraints of {service.spec.name}"
        elif sum(map(Fitness(service, {}).matches, view.nodes.values())) < 2:
            yield f"volume {name} cannot fail over, as no second node can run the image of {service.spec.name}"


def kept_standbys(view: View, service: Service) -> Iterator[str]:
    """Yields a warning for each of the service's mounts whose option ``standby`` asks for an asynchronous standby
    or for none, although its volume keeps its synchronous (DRBD) standby.
    """
    for spec, volume in _mounted(view, service):
        standby = spec.options.get("standby")
        if volume is not None and volume.settings.is_synchronous and standby and not is_sync(standby):
            update = quoted_command(
                "pyswarm volume update", option("--standby", standby.strip()), volume_ref(view, volume)
            )
            yield f"volume {spec.name} keeps its synchronous standby despite its mount: to end it, run {update}"


def _layout(service: Service) -> tuple[object, ...]:
    """Returns the parts of a service's spec that decide whether it can fail over, so that a change of them can be
    detected.
    """
    template = service.spec.task_template
    constraints = template.placement.constraints if template.placement is not None else ()
    return template.container_spec.mounts, constraints, follows(service.spec.pyswarm)


def _mounted(view: View, service: Service) -> Iterator[tuple[VolumeSpec, Volume | None]]:
    """Yields the named volumes that the service's first replica mounts, each with the stored ``Volume`` of that
    name, preferably one that this service uses. That is None if no volume of that name has data and is assigned to
    a service's replica.
    """
    for spec in named_volumes(with_image_volumes(view.volumes.values(), next_task(service, 1))):
        claimed = [
            volume for volume in volumes_named(view, spec.name) if Dataset(volume).was_made and volume.claims
        ]
        own = [volume for volume in claimed if any(c.service_name == service.spec.name for c in volume.claims)]
        yield spec, next(iter(own or claimed), None)


def _too_few_managers(view: View, name: str) -> Iterator[str]:
    if (managers := len(view.nodes.managers())) < 3:
        yield (
            f"the swarm has {managers} of the 3 managers that volume {name} needs: without a manager's host it "
            "cannot fail over, and its writes wait if that host has the standby; run 'pyswarm node promote NODE'"
        )


def _used_with(name: str, others: Iterable[str]) -> Iterator[str]:
    for other in others:
        yield (
            f"volume {name} fails over by itself only once volume {other}, which is used together with it, has a "
            "synchronous standby too"
        )

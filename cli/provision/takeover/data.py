"""Says which mounts of a service have data that stays on a host. Pure."""

from collections.abc import Iterable

from pyswarm.cli.provision.takeover.record import MovedService, Replica
from pyswarm.cli.provision.takeover.rules import parsed
from pyswarm.common.docker.host_paths import may_hold_data, why_left_out
from pyswarm.common.docker.name_templates import expand_names
from pyswarm.common.docker.recorded_paths import is_within, source_of
from pyswarm.common.docker.templates import TemplateValues
from pyswarm.common.docker.volume_drivers import is_off_host_disk


def named_volumes(service: MovedService, slot: int) -> list[str]:
    """Returns the names of the volumes in which a replica keeps data on its host."""
    spec, sources = parsed(service), []
    for mount in spec.task_template.container_spec.mounts:
        driver = mount.volume_options.driver_config if mount.volume_options is not None else None
        if mount.type == "volume" and mount.source and not is_off_host_disk(driver) and not source_of(mount):
            sources.append(mount.source)
    values = TemplateValues(
        service_id=service.id, service_name=spec.name, service_labels=spec.labels, task_slot=str(slot)
    )
    names = filter(None, expand_names(tuple(sources), values))
    # A name that depends on the node or on the task ties no replica to a host.
    return [name.text for name in names if all(f == ".Task.Slot" or f.startswith(".Service.") for f in name.read)]


def written_paths(service: MovedService) -> list[str]:
    """Returns the paths of its hosts to which the service may write data."""
    mounts = parsed(service).task_template.container_spec.mounts
    paths = (source_of(mount) for mount in mounts if not mount.read_only)
    return sorted({path for path in paths if path and may_hold_data(path)})


def keepable_paths(service: MovedService) -> list[str]:
    """Returns the paths of a replicated service that a swarm can keep like volumes."""
    return [path for path in written_paths(service) if not why_left_out(path)] if service.count is not None else []


def kept_paths(service: MovedService, services: Iterable[MovedService]) -> list[str]:
    """Returns the paths that the new swarm is to keep like volumes for a service. A path that lies in a path of
    another replicated service shares that one's record.
    """
    if not (own := keepable_paths(service)):
        return []
    everywhere = {path for other in services for path in keepable_paths(other)}
    return sorted({min((outer for outer in everywhere if is_within(path, outer)), key=len) for path in own})


def data_of(service: MovedService, replica: Replica) -> list[str]:
    """Returns what a text calls the volumes and paths in which a replica keeps data."""
    anonymous = (f"an anonymous volume at {target}" for target in sorted(replica.anonymous))
    return [*named_volumes(service, replica.slot), *written_paths(service), *anonymous]


def renumbered_slots(service: MovedService) -> list[int]:
    """Returns the slots of a service whose data depends on them, if they have a gap. Docker Swarm would close that
    gap when it starts the service again.
    """
    slots = [replica.slot for replica in service.replicas]
    has_gap = service.count is not None and slots != list(range(1, len(slots) + 1))
    return slots if has_gap and ".Task.Slot" in service.spec_json and has_data(service) else []


def has_data(service: MovedService) -> bool:
    """Returns whether a replica of the service keeps data on its host, or would do so."""
    return bool(named_volumes(service, 1) or written_paths(service)) or any(r.anonymous for r in service.replicas)

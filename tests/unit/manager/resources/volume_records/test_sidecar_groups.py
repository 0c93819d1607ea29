"""Which replicas of an owner have to be on the node with the volume of its sidecar."""

from msgspec.structs import replace
from support.loss_world import service, volume

from pyswarm.common.types import Service, TaskState, VolumeClaim
from pyswarm.common.types.service import ReplicatedMode, ServiceMode
from pyswarm.manager.resources.volume_records.groups import Groups, Slot, next_task


def with_replicas(of: Service, replicas: int) -> Service:
    return replace(of, spec=replace(of.spec, mode=ServiceMode(replicated=ReplicatedMode(replicas=replicas))))


def sidecar_of(owner: Service, replicas: int) -> Service:
    """Returns a sidecar that mounts the volume ``logs``."""
    found = service("shipper", "logs")
    template = found.spec.task_template
    template = replace(template, pyswarm=replace(template.pyswarm, network_service=owner.spec.name))
    return with_replicas(replace(found, spec=replace(found.spec, task_template=template)), replicas)


WEB = with_replicas(service("web"), 3)


def test_a_replica_without_a_sidecar_is_not_tied_to_the_volume_of_the_sidecar() -> None:
    shipper = sidecar_of(WEB, 1)
    logs = volume("logs", shipper)
    groups = Groups([WEB, shipper], [logs])
    assert groups.of_slot(Slot(WEB.id, 2)).volumes == ()
    assert groups.of_slot(Slot(WEB.id, 1)).slots == groups.of_volume(logs).slots


def test_each_replica_with_a_sidecar_is_tied_to_the_volume_of_the_sidecar() -> None:
    shipper = sidecar_of(WEB, 3)
    logs = volume("logs", shipper)
    assert Groups([WEB, shipper], [logs]).of_slot(Slot(WEB.id, 3)).volumes == (logs,)


def test_a_replica_stays_with_the_volume_that_its_former_sidecar_has_used() -> None:
    shipper = sidecar_of(WEB, 1)
    claim = VolumeClaim(service_id=shipper.id, service_name="shipper", slot=2)
    logs = replace(volume("logs", shipper), claims=(claim,))
    assert Groups([WEB, shipper], [logs]).of_slot(Slot(WEB.id, 2)).volumes == (logs,)


def test_a_replica_is_tied_to_the_volume_of_a_sidecar_whose_slots_have_a_gap() -> None:
    shipper = sidecar_of(WEB, 2)
    logs = volume("logs", shipper)
    tasks = {
        (shipper.id, 3): [replace(next_task(shipper, 3), desired_state=TaskState.READY)],
        (shipper.id, 4): [replace(next_task(shipper, 4), desired_state=TaskState.REMOVE)],
    }
    groups = Groups([WEB, shipper], [logs], lambda *slot: tasks.get(slot, ()))
    assert groups.of_slot(Slot(WEB.id, 3)).volumes == (logs,)
    assert groups.of_slot(Slot(WEB.id, 4)).volumes == ()

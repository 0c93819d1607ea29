"""Carries out ``volume adopt``, which makes the swarm use a volume that a node has, where the user names no
replica of an existing service. That covers data that the swarm has lost track of, a Docker engine's anonymous
volume, and a service that was renamed.
"""

import re
from collections.abc import Mapping

from msgspec.structs import replace

from pyswarm.common.command_lines import in_quotes, quoted_command
from pyswarm.common.docker.escaped_braces import escaped
from pyswarm.common.docker.image_volumes import clean_path, named_mount
from pyswarm.common.docker.labels import IMAGE_VOLUME_LABEL, STACK_LABEL
from pyswarm.common.docker.object_names import MAX_COMPOSE_SERVICE_NAME_CHARS
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, VolumeInUse
from pyswarm.common.ids import new_id
from pyswarm.common.text import excerpt
from pyswarm.common.types import Volume, VolumeClaim, VolumeSpec
from pyswarm.common.types.volume import ImageMount
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.copies import removal_command
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.relocation import move_claims, with_other_data
from pyswarm.manager.resources.volume_records.stopped import tasks_using
from pyswarm.manager.volume_data.operations.steps import require_idle

_SERVICE_KEY = rf"[\w.-]{{1,{MAX_COMPOSE_SERVICE_NAME_CHARS}}}"


def adopt_found(tx: Transaction, node_id: str, name: str, labels: Mapping[str, str]) -> None:
    """Makes the swarm use the volume ``name`` that a node has, when the user has not said for which service.
    ``labels`` are the volume's labels on its Docker engine.

    The volume usually takes the place of a missing volume of its name. If the swarm has no record of that name,
    the volume gets a record, so that services later prefer this volume to others of the name. Raises
    InvalidArgument if the user has to name a service.
    """
    require_idle(tx.view, volume_id(node_id, name))
    here = tx.view.volumes.get(volume_id(node_id, name))
    missing = [volume for volume in volumes_named(tx.view, name) if Dataset(volume).is_missing_on_host]
    if here is not None and Dataset(here).is_missing_on_host:
        tx.update(replace(with_other_data(tx, here), is_missing=False, found_on=()))
    elif here is not None and here.is_shadowed:
        tx.update(replace(here, is_shadowed=False))
    elif len(missing) == 1:
        if here is not None and here.claims:
            raise FailedPrecondition(f"that volume {name} has the data of {here.claims[0].service_name}")
        require_idle(tx.view, missing[0].id)
        move_claims(tx, missing[0], node_id, is_same_data=False)
    elif not missing and (mount := named_mount(name, labels)) is not None:
        own = {key: labels[key] for key in (STACK_LABEL, IMAGE_VOLUME_LABEL)}
        new = Volume(id=volume_id(node_id, name), node_id=node_id, spec=VolumeSpec(name=name, labels=own))
        _give_to_slot(tx, here or new, mount)
    elif not volumes_named(tx.view, name):
        spec = VolumeSpec(name=name, labels=dict(labels))
        tx.create(Volume(id=volume_id(node_id, name), node_id=node_id, spec=spec, uid=new_id(), has_data=True))
    elif here is not None and not here.claims and len(volumes_named(tx.view, name)) == 1:
        pass  # It has been chosen already. The request is sent again if an election costs its answer.
    else:
        raise InvalidArgument(
            "name the service that is to use it, as in "
            f"{quoted_command('pyswarm volume adopt', on_host('NODE', name), 'db.1')}"
        )


def adopt_anonymous(tx: Transaction, node_id: str, name: str, place: str) -> None:
    """Gives an anonymous volume, which a Docker engine has made for an image's ``VOLUME``, to a replica of a
    service that a project is about to get. ``place`` is ``PROJECT/SERVICE.REPLICA:PATH``, like
    ``shop/shop_db.1:/var/lib/mysql``.
    """
    found = re.fullmatch(rf"([\w-]+)/(\1_{_SERVICE_KEY})\.([0-9]{{1,9}}):(/.+)", place, re.ASCII)
    if found is None or found[4] != clean_path(found[4]):
        raise InvalidArgument(f'"{excerpt(place)}" is not of the form PROJECT/SERVICE.SLOT:PATH')
    stack, service_name, slot, target = found.groups()
    mount = ImageMount(service_name=service_name, slot=int(slot), target=target)
    volume = tx.view.volumes.get(volume_id(node_id, name)) or Volume(id=volume_id(node_id, name), node_id=node_id)
    if volume.spec.image_mount == mount:
        return
    require_idle(tx.view, volume.id)
    if any(claim.service_id for claim in volume.claims):
        raise FailedPrecondition(f"volume {name} has the data of {volume.claims[0].service_name}")
    spec = VolumeSpec(name=name, labels={STACK_LABEL: stack, IMAGE_VOLUME_LABEL: escaped(target)})
    _give_to_slot(tx, replace(volume, spec=spec), mount)


def adopt_renamed(tx: Transaction, volume: Volume, mount: ImageMount, service_name: str) -> None:
    """Gives the volume that a removed service had for its image's ``VOLUME`` to the service ``service_name``,
    which is about to replace the removed service.
    """
    stack = volume.spec.labels.get(STACK_LABEL, "")
    if not re.fullmatch(rf"{re.escape(stack)}_{_SERVICE_KEY}", service_name, re.ASCII):
        raise InvalidArgument(f"volume {volume.spec.name} can go only to a service of the project {stack}")
    require_idle(tx.view, volume.id)
    if tx.view.services.named(mount.service_name):
        raise VolumeInUse(
            f"{mount.service_name} keeps data in it: remove that with "
            f"{quoted_command('pyswarm service rm', mount.service_name)}"
        )
    if tasks_using(tx.view, volume):
        raise VolumeInUse(f"a task of {mount.service_name} is still stopping: try again")
    _give_to_slot(tx, volume, replace(mount, service_name=service_name))


def _give_to_slot(tx: Transaction, volume: Volume, mount: ImageMount) -> None:
    """Records the volume as the one that a replica of a future service gets for a ``VOLUME`` of its image.
    ``mount`` names the service, the replica and the path.

    Does nothing if that is recorded already. Otherwise raises FailedPrecondition if that service exists, or has
    another volume there.
    """
    view, service_name = tx.view, mount.service_name
    if volume.spec.image_mount == mount:
        return
    for other in view.volumes.values():
        if other.spec.image_mount == mount and (mount.slot or other.node_id == volume.node_id):
            raise FailedPrecondition(
                f"{service_name} has another volume at {mount.target}: remove the service, and give that one up "
                f"with {in_quotes(removal_command(view, other))}"
            )
    if view.services.named(service_name):
        removal = quoted_command("pyswarm service rm", service_name)
        raise FailedPrecondition(f"{service_name} runs without it: remove it with {removal} first")
    adopted = replace(
        volume,
        spec=replace(volume.spec, image_mount=mount),
        claims=(VolumeClaim(service_name=service_name, slot=mount.slot),),
        uid=volume.uid or new_id(),
        has_data=True,
    )
    if volume.id in view.volumes:
        tx.update(adopted)
    else:
        tx.create(adopted)

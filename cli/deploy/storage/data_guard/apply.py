"""Carries out the renaming of services: removes the services with the old names, and gives their volumes to the
services with the new names.

Data that is only mounted at another path needs no request of its own. ``moved_volumes.with_moves`` writes that
into the services' specs.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.deploy.storage.data_guard.facts import ImageVolume
from pyswarm.cli.deploy.storage.data_guard.renames import Rename
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit
from pyswarm.cli.shared.pacing import rounds

if TYPE_CHECKING:
    from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot

_STOP_TIMEOUT_S = 300.0
_POLL_S = 1.0


def apply_renames(client: Client, renames: Sequence[Rename], before: ProjectSnapshot) -> None:
    """Removes the old service of each renamed service, gives its volumes to the service with the new name, and
    returns once that service can use them. Raises CliError.
    """
    deadline_s = time.monotonic() + _STOP_TIMEOUT_S
    deployed_renames = [rename for rename in renames if rename.old in before.services]
    for rename in deployed_renames:
        if rename.volumes:
            # This cannot succeed while the former service exists. But if the user lacks the permission or the host
            # lacks the volume, it fails before anything is removed.
            _try_to_adopt(client, rename.volumes[0], rename.new, deadline_s)
    for old_name in sorted({rename.old for rename in deployed_renames}):
        emit(f"Removing service {old_name}")
        client.delete(f"/services/{before.services[old_name]['ID']}")
    for rename in renames:
        for volume in rename.volumes:
            for _ in rounds(_POLL_S):
                if _try_to_adopt(client, volume, rename.new, deadline_s):
                    break
    for rename in deployed_renames:
        if rename.anonymous_move is not None:
            _wait_until_volumes_are_unused(client, rename.old, before, deadline_s)


def _try_to_adopt(client: Client, volume: ImageVolume, service_name: str, deadline_s: float) -> bool:
    """Gives a volume to a service, and returns whether that has succeeded.

    Returns False if the managers answer with a conflict, as they do while the volume is still in use. For a
    conflict after the deadline, and for any other error, raises DaemonError.
    """
    try:
        client.post(
            f"/pyswarm/volumes/{quote(volume.name, safe='')}/adopt", None, node=volume.node_id, slot=service_name
        )
    except DaemonError as exc:
        if exc.status != HTTPStatus.CONFLICT or time.monotonic() > deadline_s:
            raise
        return False
    return True


def _wait_until_volumes_are_unused(
    client: Client, old_name: str, before: ProjectSnapshot, deadline_s: float
) -> None:
    """Waits until no container of a removed service uses a volume. Raises CliError after the deadline."""
    tasks = before.tasks_of(before.services[old_name])
    container_ids = {task["Status"].get("ContainerStatus", {}).get("ContainerID") for task in tasks}
    if not container_ids:
        return
    for volumes in polls(
        lambda: client.get("/pyswarm/volumes")["Volumes"], _POLL_S, deadline_s - time.monotonic()
    ):
        used = [volume for volume in volumes if container_ids.intersection(volume["Pyswarm"]["UsedBy"] or ())]
        if not used:
            return
    raise CliError(f"{old_name} still uses volume {volume_ref(used[0])}: try again once it has stopped")

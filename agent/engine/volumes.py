"""Manages the volumes of an engine, and finds the containers that use them."""

import json
from collections.abc import Iterator, Mapping, Sequence
from itertools import filterfalse
from typing import Any
from urllib.parse import quote

from aiodocker.containers import DockerContainer
from aiodocker.volumes import DockerVolume

from pyswarm.agent.engine.api import MountUser
from pyswarm.agent.engine.client import EngineClient, EngineRefusal
from pyswarm.agent.engine.keeper import is_listed_keeper
from pyswarm.common.docker.container_states import RUNNING_STATES
from pyswarm.common.docker.foreign import container_name
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.ownership import is_of_drill, project_of_container, task_of_container
from pyswarm.common.docker.recorded_paths import bound_path, normalized
from pyswarm.common.errors import NotFound, VolumeInUse
from pyswarm.common.types import VolumeInfo

#: The timeout for asking the engine for sizes. That can take long, as the engine adds up all files in all volumes.
SIZES_TIMEOUT_S = 2.0


class EngineVolumes:
    """Lists, creates and removes volumes. The keeper (``keeper.py``) does not count as a user of a volume."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client

    async def all(self, name: str = "") -> Sequence[VolumeInfo]:
        """Returns all volumes, or only the volume called ``name`` if it exists, with the containers that use
        them. The volumes of a restore drill are left out.
        """
        used = await self._users(name)
        async with self._client.call("volume_list"):
            # The engine's filter also matches volumes whose name only contains ``name``.
            volumes: Any = self._client.docker.volumes
            answer = await volumes.list(filters={"name": [name]} if name else None)
        found = [_info(shown, used) for shown in answer.get("Volumes") or ()]
        found = [volume for volume in found if not is_of_drill(volume.name, volume.labels)]
        return [volume for volume in found if not name or volume.name == name]

    async def _users(self, name: str) -> dict[str, dict[str, bool]]:
        """Returns, for each volume's name, the IDs of the containers that mount the volume, and whether each
        container runs. With a ``name``, the result is complete only for that volume.
        """
        async with self._client.call("container_list"):
            wanted = {"filters": json.dumps({"volume": [name]})} if name else {}
            containers = await self._client.docker.containers.list(all=True, **wanted)
        used: dict[str, dict[str, bool]] = {}
        for container in filterfalse(is_listed_keeper, containers):
            for mount in container["Mounts"] or ():
                if mount.get("Type") == "volume":
                    runs = container["State"] in RUNNING_STATES
                    used.setdefault(str(mount.get("Name", "")), {})[container.id] = runs
        return used

    async def mount_users(self) -> Sequence[MountUser]:
        """Lists the volumes and paths that each container mounts, whether it runs or not."""
        async with self._client.call("volume_list"):
            volumes: Any = self._client.docker.volumes
            listed = (await volumes.list()).get("Volumes") or ()
        devices = {volume["Name"]: bound_path(volume.get("Options") or {}) for volume in listed}
        async with self._client.call("container_list"):
            containers = await self._client.docker.containers.list(all=True)
        users = filterfalse(is_listed_keeper, containers)
        return [user for container in users for user in _mount_users(container, devices)]

    async def create(self, name: str, options: Mapping[str, str], labels: Mapping[str, str]) -> VolumeInfo:
        """Creates a volume of the driver ``local``, unless a volume of that name exists, and returns the
        volume.
        """
        config = {"Name": name, "DriverOpts": dict(options), "Labels": dict(labels)}
        async with self._client.call("volume_create"):
            shown: Any = await self._client.docker._query_json("volumes/create", method="POST", data=config)
        return _info(shown, {})

    async def remove(self, name: str, *, force: bool) -> None:
        """Removes a volume with its data. Raises VolumeInUse if a container uses the volume, even with ``force``.
        Without ``force``, it raises NotFound if the volume does not exist. Both errors have the engine's message.
        """
        try:
            async with self._client.call("volume_remove"):
                volume: Any = DockerVolume(self._client.docker, quote(name, safe=""))  # type: ignore[no-untyped-call]
                await volume.delete(force=force)
        except EngineRefusal as exc:
            if exc.status == 404:
                raise NotFound(str(exc)) from exc
            if exc.status == 409:
                raise VolumeInUse(str(exc)) from exc
            raise

    async def sizes(self) -> Mapping[str, int]:
        """Returns the size in bytes of each volume, by name. Volumes that are empty or whose size the engine does
        not know are left out.
        """
        async with self._client.call("system_df", timeout_s=SIZES_TIMEOUT_S):
            answer: Any = await self._client.docker._query_json("system/df", method="GET")
        sizes = {}
        for shown in answer.get("Volumes") or ():
            size = (shown.get("UsageData") or {}).get("Size", -1)
            if size > 0:
                sizes[str(shown.get("Name", ""))] = int(size)
        return sizes


def _mount_users(container: DockerContainer, devices: Mapping[str, str]) -> Iterator[MountUser]:
    """Yields a MountUser for each volume and host path that one container mounts. ``devices`` has the host path of
    each volume with ``o: bind``.
    """
    name, labels = container_name(container["Names"]), container["Labels"] or {}
    is_task = bool(task_of_container(name, labels))
    for mount in container["Mounts"] or ():
        volume = mount.get("Name", "")
        path = mount.get("Source") if mount.get("Type") == "bind" else devices.get(volume)
        sources = [volume] if volume else []
        if path:
            sources.append(normalized(path))
        for source in sources:
            yield MountUser(
                container_id=container.id,
                container_name=name,
                source=source,
                is_writable=bool(mount.get("RW")),
                is_task=is_task,
                project=labels.get(STACK_LABEL, "") if is_task else project_of_container(labels),
                is_running=container["State"] in RUNNING_STATES,
                is_paused=container["State"] == "paused",
            )


def _info(shown: Mapping[str, Any], used: Mapping[str, Mapping[str, bool]]) -> VolumeInfo:
    name = str(shown.get("Name", ""))
    return VolumeInfo(
        name=name,
        driver=str(shown.get("Driver", "")),
        mountpoint=str(shown.get("Mountpoint", "")),
        scope=str(shown.get("Scope", "")),
        created_at=str(shown.get("CreatedAt", "")),
        labels=dict(shown.get("Labels") or {}),
        options=dict(shown.get("Options") or {}),
        used_by=tuple(used.get(name, ())),
        has_running_user=any(used.get(name, {}).values()),
    )

"""Runs the *keeper*, an idle container that mounts volumes so that no prune on the engine takes them.

``docker system prune`` first removes all stopped containers, so only a running container protects a volume. The
keeper runs the host's own ``sleep`` on an empty image, without a network and without any privilege.
"""

import asyncio
import hashlib
import json
import os
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

from aiodocker.containers import DockerContainer

from pyswarm.agent.engine.client import EngineClient, EngineRefusal
from pyswarm.agent.engine.idle import create_empty_image, idle_config
from pyswarm.common.docker.container_states import RUNNING_STATES
from pyswarm.common.docker.foreign import container_name
from pyswarm.common.docker.ownership import KEEPER_LABEL, KEEPER_PREFIX, is_keeper

_IMAGE = f"{KEEPER_PREFIX}empty:latest"
#: How often a keeper's start is tried before a volume's removal. A prune can take the new container or its image.
_START_ATTEMPTS = 3


def is_listed_keeper(container: DockerContainer) -> bool:
    """Returns whether an entry of the engine's list of containers is a keeper."""
    return is_keeper(container_name(container["Names"]), container["Labels"] or {})


def is_recreated(labels: Mapping[str, str], mountpoint: str) -> bool:
    """Returns whether a keeper's mount has created this volume, and the volume is still empty. That happens if a
    prune takes a volume just before a new keeper mounts it.
    """
    if set(labels) == {KEEPER_LABEL}:
        with suppress(OSError), os.scandir(mountpoint) as entries:
            return next(entries, None) is None
    return False


def _is_listed_recreated(volume: Mapping[str, Any]) -> bool:
    return is_recreated(volume.get("Labels") or {}, volume["Mountpoint"])


def _lacks_directory(volume: Mapping[str, Any]) -> bool:
    """Returns whether a listed volume's ``_data`` is gone, so that no container with the volume can start. Returns
    False if this process cannot see the engine's directory of volumes.
    """
    volumes_directory = os.path.dirname(os.path.dirname(volume["Mountpoint"]))
    return os.path.isdir(volumes_directory) and not os.path.isdir(volume["Mountpoint"])


class Keeper:
    """Starts, replaces and removes the keeper of one engine."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        # The engine would create a volume again that is removed just before a new keeper mounts it.
        self._lock = asyncio.Lock()

    async def keep(self, volume_names: Collection[str]) -> list[str]:
        """Makes sure that a keeper mounts exactly those of the volumes that exist and that a prune could take. If
        there are none, the keeper and its image are removed. A new keeper runs before the former one goes.

        Returns the names of the empty volumes that a keeper's mount has created. No keeper mounts those any more.
        """
        async with self._lock:
            await self._mount(volume_names)
            recreated = [volume["Name"] for volume in await self._plain_volumes() if _is_listed_recreated(volume)]
            if recreated:
                await self._mount(volume_names)  # The next keeper leaves these volumes out.
            return recreated

    async def _mount(self, volume_names: Collection[str]) -> None:
        """Starts the keeper for the prunable volumes among these, and removes all other keepers."""
        prunable = await self._prunable(volume_names)
        name = KEEPER_PREFIX + hashlib.sha256("/".join(prunable).encode()).hexdigest()[:12]
        keepers = {container_name(listed["Names"]): listed for listed in await self._list()}
        present = keepers.pop(name, None)
        for stopped in [listed for listed in keepers.values() if listed["State"] not in RUNNING_STATES]:
            await self._remove(stopped)  # Keepers that cannot start must not pile up.
        if prunable and (present is None or present["State"] not in RUNNING_STATES):
            container = present or await self._create(name, prunable)
            async with self._client.call("container_start"):
                await container.start()
        for former in keepers.values():
            await self._remove(former)
        if not prunable:
            with suppress(EngineRefusal):
                async with self._client.call("image_remove"):
                    await self._client.docker.images.delete(_IMAGE)

    @asynccontextmanager
    async def released(self, volume_name: str) -> AsyncIterator[None]:
        """Replaces a keeper that mounts the volume with a keeper of the other volumes, so that the block can
        remove the volume. The former keeper goes even if no new keeper starts, because the removal has to work on
        a full disk.
        """
        async with self._lock:
            mounted = {mount.get("Name") for keeper in await self._list() for mount in keeper["Mounts"] or ()}
            if volume_name in mounted:
                for _ in range(_START_ATTEMPTS):
                    with suppress(EngineRefusal):
                        await self._mount(mounted - {volume_name})
                        break
                for keeper in await self._list(volume=[volume_name]):
                    await self._remove(keeper)
            yield

    async def _prunable(self, names: Collection[str]) -> list[str]:
        """Returns the sorted names of those volumes that exist, are plain, and have not lost their data."""
        return sorted(
            volume["Name"]
            for volume in await self._plain_volumes()
            if volume["Name"] in names and not _is_listed_recreated(volume) and not _lacks_directory(volume)
        )

    async def _plain_volumes(self) -> list[dict[str, Any]]:
        """Returns the engine's entries for the volumes that have the driver ``local`` and no options."""
        async with self._client.call("volume_list"):
            answer: Any = await self._client.docker._query_json("volumes")
        volumes = answer.get("Volumes") or ()
        return [volume for volume in volumes if volume["Driver"] == "local" and not volume.get("Options")]

    async def _list(self, **filters: list[str]) -> list[DockerContainer]:
        query = json.dumps({"label": [KEEPER_LABEL], **filters})
        async with self._client.call("container_list"):
            return list(
                filter(is_listed_keeper, await self._client.docker.containers.list(all=True, filters=query))
            )

    async def _create(self, name: str, volume_names: Sequence[str]) -> DockerContainer:
        await create_empty_image(self._client, _IMAGE)
        async with self._client.call("container_create"):
            return await self._client.docker.containers.create(_config(volume_names), name=name)

    async def _remove(self, keeper: DockerContainer) -> None:
        try:
            async with self._client.call("container_remove"):
                await keeper.delete(force=True)
        except EngineRefusal as exc:
            if exc.status != 404:
                raise


def _config(volume_names: Sequence[str]) -> dict[str, Any]:
    """Returns the configuration of a keeper for these volumes."""
    # The engine gives the label only to a volume that it has to create.
    options = {"NoCopy": True, "Labels": {KEEPER_LABEL: ""}}
    idle, settings = idle_config(_IMAGE), {"Type": "volume", "ReadOnly": True, "VolumeOptions": options}
    mounts = [{**settings, "Source": name, "Target": f"/volumes/{name}"} for name in volume_names]
    return {
        **idle,
        "Labels": {KEEPER_LABEL: ""},
        "User": "65534:65534",
        "HostConfig": {
            "Mounts": [*idle["HostConfig"]["Mounts"], *mounts],
            "NetworkMode": "none",
            "CapDrop": ["ALL"],
            "SecurityOpt": ["no-new-privileges"],
            "LogConfig": {"Type": "none"},
            # The volumes are protected from the engine's start on, even if pyswarmd does not run.
            "RestartPolicy": {"Name": "always"},
        },
    }

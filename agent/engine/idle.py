"""Provides what a container needs that does nothing, and that must start without any registry."""

import os
from contextlib import suppress
from typing import Any

from pyswarm.agent.engine.api import FileMount
from pyswarm.agent.engine.client import EngineClient, EngineRefusal
from pyswarm.agent.engine.mounts import file_mount

_EMPTY_TAR = bytes(1024)
_PROGRAM_DIRS = ("/bin", "/lib", "/lib64", "/usr")
#: Process 1 ignores a signal for which it has no handler, so a bare ``sleep`` would delay the host's shutdown.
_COMMAND = ("/bin/sh", "-c", "trap 'exit 0' TERM; /bin/sleep 3650d & wait")


async def create_empty_image(client: EngineClient, name: str) -> None:
    """Creates an image without any file, unless an image of that name exists."""
    with suppress(EngineRefusal):
        async with client.call("image_inspect"):
            await client.docker.images.inspect(name)
        return
    params, headers = {"fromSrc": "-", "repo": name}, {"Content-Type": "application/x-tar"}
    request = client.docker._query("images/create", "POST", params=params, data=_EMPTY_TAR, headers=headers)
    async with client.call("image_import"), request as reply:
        await reply.read()


def idle_config(empty_image: str) -> dict[str, Any]:
    """Returns the configuration of a container that runs the host's own ``sleep``, and ends on SIGTERM."""
    mounts = [file_mount(FileMount(path, path)) for path in _PROGRAM_DIRS if os.path.isdir(path)]
    return {"Image": empty_image, "Cmd": list(_COMMAND), "HostConfig": {"Mounts": mounts}}

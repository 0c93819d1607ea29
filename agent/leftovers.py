"""Removes what an earlier membership in a swarm left on this host, as when the engine was down while the host left
the swarm.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Protocol

from pyswarm.agent.engine import ContainerInfo, DockerEngine, EngineUnavailable
from pyswarm.agent.secrets.files import remove_leftover_files
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.api import (
    remove_leftover_devices,
    remove_leftover_proxy,
    remove_leftover_relays,
    remove_leftover_tunnel,
)

log = get_logger("agent")

_GRACE_S = 10.0
#: The delays between attempts to remove a network, because the engine may still be cleaning up a container on it.
_RETRY_DELAYS_S = (0.2, 0.8, 2.0)


class LeftoverEngine(Protocol):
    """The operations of the Docker Engine that are needed to remove the containers and networks which a host still
    has from a swarm that it has left. ``DockerEngine`` implements them.
    """

    async def all_of_ours(self) -> Sequence[ContainerInfo]:
        """Returns all containers that pyswarm created for tasks."""
        ...

    async def stop(self, name: str, grace_s: float) -> None:
        """Asks a container to end, and kills it after ``grace_s`` seconds."""
        ...

    async def remove(self, name: str) -> None:
        """Removes a container."""
        ...

    async def network_ids(self) -> Sequence[str]:
        """Returns the IDs of the cluster networks that have a bridge network in this engine."""
        ...

    async def remove_network(self, network_id: str) -> None:
        """Removes the engine's bridge network that represents the overlay network ``network_id`` on this host."""
        ...

    async def remove_egress(self) -> None:
        """Removes the egress network if pyswarm created it and no standalone container uses it."""
        ...


async def remove_leftovers(engine: LeftoverEngine, run_dir: Path) -> None:
    """Removes the containers, networks, network devices, proxy and relay processes, and in-memory secrets that
    pyswarm left on a host that is in no swarm.

    Raises EngineUnavailable when the engine does not answer. A container or network that the engine refuses to
    remove is only logged, and does not keep the host from joining a swarm.
    """
    await _remove_data_plane(run_dir)
    containers = await engine.all_of_ours()
    if containers:
        log.info("removing containers of an earlier membership", containers=len(containers))
    await asyncio.gather(
        *(
            _remove_with_retries(partial(_stop_and_remove, engine, container), container.name, ())
            for container in containers
        )
    )
    if isinstance(engine, DockerEngine):
        await _remove_with_retries(engine.drills.remove_all, "a restore drill")
        await _remove_with_retries(partial(engine.keeper.keep, ()), "the keeper of volumes")
    await asyncio.to_thread(remove_leftover_files, run_dir)
    for network_id in await engine.network_ids():
        await _remove_with_retries(partial(engine.remove_network, network_id), network_id)
    await _remove_with_retries(engine.remove_egress, "the egress network")


async def stop_leftovers(engine: LeftoverEngine, run_dir: Path) -> None:
    """Removes this host's overlay network devices, WireGuard tunnel, HTTPS proxy and IPv6 relays, and stops the
    containers that pyswarm created for tasks. The containers and their data stay.
    """
    await _remove_data_plane(run_dir)
    await asyncio.gather(*(engine.stop(container.id, _GRACE_S) for container in await engine.all_of_ours()))


async def _remove_data_plane(run_dir: Path) -> None:
    """Removes the networking that this host still has from a swarm that it was in: the HTTPS proxy, the relay
    processes that serve published ports over IPv6, the overlay's network devices and the WireGuard tunnel.
    """
    await remove_leftover_proxy(run_dir)
    await remove_leftover_relays(run_dir)
    if devices := await remove_leftover_devices():
        log.info("removed network devices of an earlier membership", devices=devices)
    await remove_leftover_tunnel(run_dir)


async def _stop_and_remove(engine: LeftoverEngine, container: ContainerInfo) -> None:
    await engine.stop(container.id, _GRACE_S)
    await engine.remove(container.id)


async def _remove_with_retries(
    work: Callable[[], Awaitable[object]], what: str, pauses_s: Sequence[float] = _RETRY_DELAYS_S
) -> None:
    """Calls ``work``, and retries it after each of the delays in ``pauses_s`` while it fails. The last failure is
    only logged, but EngineUnavailable is raised at once.
    """
    for pause_s in (*pauses_s, None):
        try:
            await work()
            return
        except EngineUnavailable:
            raise
        except PyswarmError as exc:
            if pause_s is None:
                log.warning("cannot remove leftovers of an earlier membership", what=what, reason=str(exc))
            else:
                await asyncio.sleep(pause_s)

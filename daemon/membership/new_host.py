"""Prepares a host that is about to become a node, and restores its settings when it has left."""

import socket
from pathlib import Path

from pyswarm.agent.engine import DockerEngine, NativeSwarmActive
from pyswarm.agent.host.facts import HostFacts
from pyswarm.agent.leftovers import remove_leftovers
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import NodeDescription
from pyswarm.overlay.api import OverlayError, give_back_host, remove_leftover_proxy, remove_leftover_relays

log = get_logger("node")


async def clean_host(engine: DockerEngine, run: Path, *, is_takeover: bool = False) -> None:
    """Checks that the engine is usable, and removes the containers and networks that an earlier swarm membership
    left on this host. With ``is_takeover``, the engine may be in Docker Swarm.
    """
    try:
        await engine.check_usable()
    except NativeSwarmActive:
        if not is_takeover:
            raise
    await remove_leftovers(engine, run)


async def describe_host(clock: Clock, addr: str, mtu: int) -> NodeDescription:
    """Returns a node description with this host's name and facts that are read from the host itself, such as its
    listening ports, routes and MTU. The description serves until the node's agent describes the host.
    """
    facts = HostFacts(clock, addr, tuple, lambda: None, mtu)
    await facts.refresh()
    return facts.added_to(NodeDescription(hostname=socket.gethostname()))


async def restore_host_settings(run: Path) -> None:
    """Cleans up the network settings of a host that has left the swarm: ends leftover relay and proxy processes,
    removes pyswarm's firewall rules and bandwidth limits, and restores the kernel's settings for bridges. An
    OverlayError is only logged, as the node has left by then.
    """
    try:
        # These still run if the agent could not be started.
        await remove_leftover_relays(run)
        await remove_leftover_proxy(run)
        await give_back_host()
    except OverlayError as exc:
        log.warning("left the swarm, but could not restore this host's settings", reason=str(exc))

"""Prepares a host that is about to become a node."""

import socket
from pathlib import Path

from pyswarm.agent.engine import DockerEngine
from pyswarm.agent.hostfacts import HostFacts
from pyswarm.agent.leftovers import remove_leftovers
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import NodeDescription


async def clean_host(engine: DockerEngine, run: Path) -> None:
    """Removes what an earlier membership left, so that it is not in the way of a new one."""
    await engine.check_usable()
    await remove_leftovers(engine, run)


async def describe_host(clock: Clock, addr: str, mtu: int) -> NodeDescription:
    """Returns the host's name, and the facts about it that are known before its agent runs."""
    facts = HostFacts(clock, addr, tuple, lambda: None, mtu)
    await facts.refresh()
    return facts.added_to(NodeDescription(hostname=socket.gethostname()))

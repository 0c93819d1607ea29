"""Tunnels from this manager to the Docker API of other nodes, for commands such as exec, cp and stats."""

from pyswarm.manager.nodes.enginelinks.links import EngineLinks, EngineLinksServicer
from pyswarm.manager.nodes.enginelinks.sockets import EngineSockets

__all__ = ["EngineLinks", "EngineLinksServicer", "EngineSockets"]

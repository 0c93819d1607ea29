"""Creates and shuts down tasks so that each service matches its spec."""

from pyswarm.manager.orchestrator.follower import VersionFollower
from pyswarm.manager.orchestrator.loop import Orchestrator
from pyswarm.manager.orchestrator.reaper import TaskReaper

__all__ = ["Orchestrator", "TaskReaper", "VersionFollower"]

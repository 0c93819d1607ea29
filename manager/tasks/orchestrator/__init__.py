"""Creates and shuts down tasks so that each service matches its spec."""

from pyswarm.manager.tasks.orchestrator.canary_loop import CanaryLoop
from pyswarm.manager.tasks.orchestrator.follower import VersionFollower
from pyswarm.manager.tasks.orchestrator.loop import Orchestrator
from pyswarm.manager.tasks.orchestrator.reaper import TaskReaper

__all__ = ["CanaryLoop", "Orchestrator", "TaskReaper", "VersionFollower"]

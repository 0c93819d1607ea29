"""Keeps the end of a task's log on its host after the task's container is removed."""

from pyswarm.agent.logs.saved.saver import LogSaver
from pyswarm.agent.logs.saved.store import SavedLogs

__all__ = ["LogSaver", "SavedLogs"]

"""Makes the store of saved logs for a test's agent."""

from pathlib import Path

from pyswarm.agent.logs.saved import SavedLogs
from pyswarm.common.runtime.clock import Clock, SystemClock


def saved_logs(directory: Path = Path("/proc/no-saved-logs"), clock: Clock | None = None) -> SavedLogs:
    """Returns the saved logs in a directory whose disk has no floor. By default there are none."""
    return SavedLogs(directory, clock or SystemClock(), lambda _directory: 0)

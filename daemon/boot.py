"""Closes this host's isolated networks at boot, as the engine restarts standalone containers before the daemon
starts.
"""

import asyncio
import os
from contextlib import closing

from pyswarm.agent.agent import DATABASE
from pyswarm.agent.network.isolation import networks_to_close
from pyswarm.agent.tasks.db import TaskDB
from pyswarm.common.system import strict_path
from pyswarm.common.system.file_lock import take_lock
from pyswarm.daemon.state import Folders
from pyswarm.overlay.api import close_networks


async def close_isolated_networks(folders: Folders) -> None:
    """Cuts off the containers on the isolated networks that the agent has stored, until the daemon starts. Raises
    PyswarmError, also if the daemon runs.
    """
    if not strict_path.exists(path := folders.agent / DATABASE):
        return
    lock = await take_lock(folders.data / "lock", "pyswarmd")
    try:
        with closing(TaskDB(path)) as database:
            stored = database.open()
        tasks = [record.task for record in stored.records]
        await asyncio.to_thread(close_networks, networks_to_close(stored.networks, tasks))
    finally:
        os.close(lock)

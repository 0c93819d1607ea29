"""Sends signals to ``exec`` processes, for which engines have no call."""

import os

from pyswarm.agent.engine.api import Engine
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system import linux_calls
from pyswarm.common.system.cgroups import is_in_container


async def send_signal(engine: Engine, exec_id: str, number: int) -> None:
    """Sends a signal to the process of a ``docker exec`` instance; does nothing if the process has ended, or this
    host shows no process with its PID.

    Raises NotFound for an unknown ``exec_id``, Unavailable if the process has not started yet, and
    FailedPrecondition if the PID belongs to another process here, as when the engine is in another PID namespace.
    Errors of the engine are passed on.
    """
    process = await engine.exec_process(exec_id)
    if process is None:
        return
    try:
        descriptor = linux_calls.pidfd_open(process.pid)
    except ProcessLookupError:
        return
    try:
        # The PID may already have been reused when it was opened. If the engine still reports the same process, it
        # was not.
        if await engine.exec_process(exec_id) != process:
            return
        if not is_in_container(process.pid, process.container_id):
            raise FailedPrecondition("the engine does not run beside pyswarmd, which cannot send signals there")
        linux_calls.pidfd_send_signal(descriptor, number)
    except (ProcessLookupError, FileNotFoundError):
        pass
    finally:
        os.close(descriptor)

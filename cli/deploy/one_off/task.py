"""Connects ``compose run`` with the task of the temporary service that it has created, until the task ends."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from contextlib import closing
from typing import TYPE_CHECKING

from pyswarm.cli.api.causes import task_causes
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import write_bytes
from pyswarm.cli.tasks.container.terminal import raw_terminal, relay
from pyswarm.cli.tasks.log_stream import LogLines, received
from pyswarm.cli.tasks.states import has_ended, is_complete
from pyswarm.common.causes import TaskCause
from pyswarm.common.docker.log_frames import STDOUT
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Task

_POLL_S = 0.1
#: How long the managers get to learn of the end of a container whose output has ended.
_REPORT_TIMEOUT_S = 30.0


def attach_to(client: Client, name: str, *, with_input: bool, with_tty: bool) -> None:
    """Attaches to the container of the ``compose run`` job ``name``, which starts the container, and returns at
    the end of its output. Returns without attaching if the task ends before its container is ready.
    """
    task = _wait_for(client, name, lambda state: state == "ready")
    if task["Status"]["State"] != "ready":
        return
    container = f"/containers/{task['Status']['ContainerStatus']['ContainerID']}"
    with closing(Client(client.host)) as own, raw_terminal(with_tty and with_input):
        connection = own.hijack(f"{container}/attach?stream=1&stdout=1&stderr=1&stdin={int(with_input)}", None)
        relay(own, connection, f"{container}/resize", with_input=with_input, with_tty=with_tty)


def follow_log(client: Client, name: str) -> None:
    """Prints the log of the task of the ``compose run`` job ``name`` until the task ends. This serves users who
    may not attach to containers.
    """
    task = _wait_for(client, name, lambda state: state == "running")
    if task["Status"].get("ContainerStatus", {}).get("ContainerID"):
        lines, query = LogLines(None, timestamps=False), {"stdout": "1", "stderr": "1", "follow": "1"}
        with closing(Client(client.host)) as own:
            for data in received(own, own.stream(f"/tasks/{task['ID']}/logs", query)):
                for stream, text in lines.of(data):
                    write_bytes(sys.stdout if stream == STDOUT else sys.stderr, text)


def exit_code(client: Client, name: str) -> int:
    """Returns the exit code of the command that the ``compose run`` job ``name`` has run. Call it once the
    command's output has ended. Raises CliError if the task still runs after a short wait, or did not end with an
    exit of its command.
    """
    deadline_s = time.monotonic() + _REPORT_TIMEOUT_S
    task = _wait_for(client, name, lambda _: time.monotonic() > deadline_s)
    status = task["Status"]
    if not has_ended(task):
        raise CliError("the connection to the command broke: the end of its output is missing")
    container = status.get("ContainerStatus", {})
    if is_complete(task) or TaskCause.NON_ZERO_EXIT in task_causes(task):
        return int(container.get("ExitCode", 0))
    raise CliError(f"the command's task is {status['State']}: {status.get('Err') or status['Message']}")


def _wait_for(client: Client, name: str, is_reached: Callable[[str], bool]) -> Task:
    """Returns the first task of the ``compose run`` job ``name`` once the task has ended, or ``is_reached``
    accepts its state. Meanwhile it prints why the task is pending.
    """
    shown_error = ""
    for tasks in polls(lambda: client.listed("tasks", {"service": [name]}), _POLL_S):
        if tasks:
            task = min(tasks, key=lambda found: found["CreatedAt"])
            status = task["Status"]
            if has_ended(task) or is_reached(status["State"]):
                break
            if status.get("Err", shown_error) != shown_error:
                shown_error = status["Err"]
                _say(f"Waiting: {shown_error}")
        else:
            client.one("services", name)  # fails if somebody has removed the job
    return task


def _say(text: str) -> None:
    print(escaped(text), file=sys.stderr)

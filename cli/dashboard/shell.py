"""Runs an interactive shell in a task for the dashboard's page, as ``service exec -it`` does. The shell's output
is one long response, and the page posts the keystrokes.
"""

import json
import shlex
import threading
from contextlib import suppress
from http import HTTPStatus
from itertools import chain
from typing import Any
from urllib.parse import quote

from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.http import SocketLike
from pyswarm.cli.commands.service.exec import create_process
from pyswarm.cli.dashboard.request import PageRequest, PageRoute
from pyswarm.cli.shared.errors import CliError, DaemonError, UsageError
from pyswarm.cli.tasks.container.terminal import send_signal
from pyswarm.cli.tasks.log_stream import received
from pyswarm.cli.tasks.running import running_tasks

_TERMINAL = {
    **dict.fromkeys(("Tty", "AttachStdin", "AttachStdout", "AttachStderr"), True),
    "Env": ["TERM=xterm-256color"],
    # The default, Ctrl-P Ctrl-Q, would hold back each Ctrl-P until the next key.
    "DetachKeys": "ctrl-^,ctrl-_,ctrl-^",
}
_HANG_UP_TIMEOUT_S = 10.0
#: The connection of each open shell, by the id of its process.
_inputs: dict[str, SocketLike] = {}


def start(request: PageRequest) -> None:
    """Runs the body's ``Command`` with a terminal in the task or service ``Target``. Streams a line of JSON with
    the process's ``ID``, and then the process's output.
    """
    body = request.json()
    words = _words(body.get("Command"))
    with request.swarm.stream_client() as client:
        tasks = running_tasks(client, str(body.get("Target", "")))
        exec_id = create_process(client, tasks, {**_TERMINAL, "Cmd": words})
        reply, _inputs[exec_id] = client.hijack(f"/exec/{exec_id}/start", {"Detach": False, "Tty": True})
        try:
            head = json.dumps({"ID": exec_id}).encode() + b"\n"
            request.stream(chain([head], received(client, reply)), client.interrupt)
        finally:
            try:
                _hang_up(request, exec_id)
            finally:
                del _inputs[exec_id]  # only now, so that `hang_up_all` does not miss it


def _words(command: object) -> list[str]:
    try:
        words = shlex.split(command) if isinstance(command, str) else []
    except ValueError as exc:
        raise UsageError(f"the command cannot be read: {str(exc).lower()}") from None
    if not words:
        raise UsageError("name a command, such as sh")
    return words


def _hang_up(request: PageRequest, exec_id: str) -> None:
    """Sends SIGHUP to a shell's process, unless it has exited. The engine would otherwise keep the process of a
    closed page running for as long as its container runs.
    """
    with request.swarm.client() as client, suppress(CliError):
        if client.get(f"/exec/{exec_id}/json")["ExitCode"] is not None:
            return
    send_signal(request.swarm.host, exec_id, "SIGHUP")


def hang_up_all(host: DaemonHost) -> None:
    """Sends SIGHUP to all open shells when the dashboard stops, as the threads that serve them end without
    cleaning up. Raises CliError if the daemon does not answer in time.
    """

    def hang_up() -> None:
        for exec_id in list(_inputs):
            send_signal(host, exec_id, "SIGHUP")

    thread = threading.Thread(target=hang_up, daemon=True)
    thread.start()
    thread.join(_HANG_UP_TIMEOUT_S)
    if thread.is_alive():
        raise CliError(f"{host} does not answer, so open shells may run on until their tasks are replaced")


def send_input(request: PageRequest) -> None:
    """Writes the request's body to the shell's standard input. Raises DaemonError if the shell has ended."""
    if (connection := _inputs.get(request.params["id"])) is not None:
        with suppress(OSError):
            connection.sendall(request.body)
            return
    raise DaemonError(HTTPStatus.GONE, "this shell has ended")


def resize(request: PageRequest) -> None:
    """Resizes the shell's terminal to the query's ``h`` rows and ``w`` columns."""
    with request.swarm.client() as client:
        client.request("POST", f"/exec/{quote(request.params['id'], safe='')}/resize", request.pairs)


def result(request: PageRequest) -> Any:
    """Returns whether the shell's process still runs, and its exit code."""
    with request.swarm.client() as client:
        found = client.get(f"/exec/{quote(request.params['id'], safe='')}/json")
    return {"Running": found["Running"], "ExitCode": found["ExitCode"]}


ROUTES = (
    PageRoute("POST", "/shell", start),
    PageRoute("GET", "/shell/{id}", result),
    PageRoute("POST", "/shell/{id}/input", send_input),
    PageRoute("POST", "/shell/{id}/resize", resize),
)

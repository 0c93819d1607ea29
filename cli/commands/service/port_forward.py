"""The command ``pyswarm service port-forward``, which forwards local TCP ports to a task's container."""

import errno
import selectors
import socket
import struct
import sys
import threading
import time
from contextlib import ExitStack, closing, suppress
from typing import NamedTuple

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.http import HttpReply, SocketLike
from pyswarm.cli.parsing.base import ParsedType, command, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.garbage import resume_garbage_collection
from pyswarm.cli.shared.output import emit, note
from pyswarm.cli.shared.pacing import rounds
from pyswarm.cli.tasks.running import NotRunning, RunningTask, running_tasks
from pyswarm.common.text import is_number

#: How long a new connection waits for the replacement of a task that has ended.
REPLACEMENT_TIMEOUT_S = 30.0
_POLL_S = 0.5
_PIECE_BYTES = 1 << 16
#: The HTTP statuses which say that the container was removed, has ended, or is on a node that cannot be reached.
_GONE = (404, 409, 503)
#: With this ``SO_LINGER``, closing a socket resets its connection.
_RESET = struct.pack("ii", 1, 0)


class Ports(NamedTuple):
    """A local port, and the container's port to which it is forwarded. ``local`` is 0 for any free port."""

    local: int
    remote: int


def parse_ports(text: str) -> Ports:
    """Parses ``5432``, ``15432:5432`` or ``:5432`` into a local and a remote port. Raises ValueError."""
    local, has_local, remote = text.removesuffix("/tcp").rpartition(":")
    if not has_local:
        local = remote
    numbers = (local or "0", remote)
    if not all(is_number(number) and int(number) < 1 << 16 for number in numbers) or not int(remote):
        raise ValueError("write PORT or LOCAL_PORT:PORT, from 1 to 65535; only TCP on loopback is forwarded")
    return Ports(*map(int, numbers))


@command(
    "port-forward",
    "pyswarm service port-forward db 5432\n"
    "pyswarm service port-forward db.1 15432:5432\n"
    "pyswarm service port-forward queue :5672 :15672    # on free ports",
)
@click.argument("target", metavar="SERVICE|TASK")
@click.argument(
    "ports", metavar="[LOCAL_PORT:]PORT...", nargs=-1, required=True, type=ParsedType("port", parse_ports)
)
@pass_client
def port_forward(client: Client, target: str, ports: tuple[Ports, ...]) -> None:
    """Make TCP ports of a running task available on this machine's loopback, until Ctrl-C."""
    task = running_tasks(client, target)[0]
    # A request without a port is a trial: it fails for any cause that would fail every connection, such as missing
    # rights.
    client.post(_path(task))
    client.close()
    forwarder = Forwarder(client.host, target, task)
    with ExitStack() as stack, suppress(KeyboardInterrupt):
        selector = stack.enter_context(selectors.DefaultSelector())
        listeners: list[tuple[socket.socket, int]] = []
        for pair in ports:
            for sock in _listen(pair):
                listeners.append((stack.enter_context(sock), pair.remote))
        for listener, remote in listeners:
            selector.register(listener, selectors.EVENT_READ, (listener, remote))
            addr, port = listener.getsockname()[:2]
            emit(f"Forwarding from {f'[{addr}]' if ':' in addr else addr}:{port} to {task.name}:{remote}")
        sys.stdout.flush()
        resume_garbage_collection()
        while True:
            for key, _ in selector.select():
                forwarder.accept(*key.data)


def _path(task: RunningTask) -> str:
    return f"/pyswarm/containers/{task.container}/port-forward"


def _listen(ports: Ports) -> list[socket.socket]:
    """Returns sockets that listen on the local port, on 127.0.0.1 and, if this machine has it, on ::1. Raises
    CliError if the port is in use on either, because ``localhost`` would then lead some tools to another program.
    """
    found: list[socket.socket] = []
    try:
        found.append(socket.create_server(("127.0.0.1", ports.local)))
        found.append(socket.create_server(("::1", found[0].getsockname()[1]), family=socket.AF_INET6))
    except OSError as exc:
        if found and exc.errno != errno.EADDRINUSE:
            return found
        for sock in found:
            sock.close()
        why = "it is in use" if exc.errno == errno.EADDRINUSE else str(exc.strerror).partition(" (")[0].lower()
        raise CliError(
            f"cannot listen on port {ports.local}: {why}. Write LOCAL_PORT:{ports.remote} for another one, "
            f"or :{ports.remote} for any free one"
        ) from exc
    return found


class Forwarder:
    """Forwards local TCP connections to a task's container. All connections go to the same task while it runs, and
    then to another running task of ``target``.
    """

    def __init__(self, host: DaemonHost, target: str, task: RunningTask) -> None:
        self._host = host
        self._target = target
        self._task = task

    def accept(self, listener: socket.socket, port: int) -> None:
        """Accepts a waiting connection, and forwards it to the task's ``port`` in a new thread."""
        try:
            local, _ = listener.accept()
        except OSError as exc:
            note(f"cannot accept a connection: {exc.strerror}")
            time.sleep(_POLL_S)
            return
        threading.Thread(target=self._serve, args=(local, port), daemon=True).start()

    def _serve(self, local: socket.socket, port: int) -> None:
        with local, closing(Client(self._host)) as client:
            try:
                local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                _relay(client, local, *self._connect(client, port))
            except CliError as exc:
                note(f"connection to {self._task.name}:{port} failed: {exc}")
                # The connection is reset, so that the local program does not take the failure for the end of the
                # data.
                with suppress(OSError):
                    local.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET)
                    local.shutdown(socket.SHUT_RD)
            except OSError:
                pass  # the local program has closed its connection

    def _connect(self, client: Client, port: int) -> tuple[HttpReply, SocketLike]:
        """Opens a raw connection to the task's port. If the task is gone, waits up to ``REPLACEMENT_TIMEOUT_S``
        for another running task of the target, and connects to that task.
        """
        for _ in rounds(_POLL_S, REPLACEMENT_TIMEOUT_S):
            try:
                return client.hijack(f"{_path(self._task)}?port={port}", None)
            except DaemonError as exc:
                if exc.status not in _GONE:
                    raise
                failure = exc
            with suppress(NotRunning):
                self._follow(running_tasks(client, self._target))
        raise failure

    def _follow(self, tasks: list[RunningTask]) -> None:
        """Switches to the first of the running ``tasks``, unless the current task is among them."""
        if self._task not in tasks:
            self._task = tasks[0]
            note(f"the task has ended: forwarding to a new one, {self._task.name}")


def _relay(client: Client, local: socket.socket, reply: HttpReply, remote: SocketLike) -> None:
    """Copies data between a local connection and the container's, until both directions have ended."""

    def send() -> None:
        with suppress(OSError):
            while data := local.recv(_PIECE_BYTES):
                remote.sendall(data)
        with suppress(OSError):
            remote.shutdown(socket.SHUT_WR)

    sender = threading.Thread(target=send, daemon=True)
    sender.start()
    while data := client.received(reply.read_raw):
        local.sendall(data)
    local.shutdown(socket.SHUT_WR)
    sender.join()

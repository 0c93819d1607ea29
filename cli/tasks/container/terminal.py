"""Connects a terminal, or whatever standard input and output are, with a process in a container."""

import os
import signal
import socket
import sys
import termios
import threading
import tty
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.http import HttpReply, SocketLike
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import write_bytes
from pyswarm.cli.shared.pacing import rounds

_PIECE_BYTES = 1 << 16
#: The size of a frame's header, and the number of standard error. They repeat ``common.docker.log_frames``, which
#: takes as long to import as all other modules of this command.
_HEADER_BYTES, _STDERR = 8, 2
_PASSED_ON = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)
_INTERRUPTS = 3
_SIGNAL_PAUSE_S, _SIGNAL_TIMEOUT_S = 0.25, 15.0
_RESIZE_PAUSES_S = (0.01, 0.02, 0.05, 0.1, 0.2, 0.5)


class OutputSplitter:
    """Splits Docker's multiplexed output stream of a process without a terminal into standard output and standard
    error. The stream consists of frames, each with an 8-byte header.

    The beginning of a frame is passed on at once, as its rest may come much later.
    """

    def __init__(self) -> None:
        self._head = b""
        self._left = 0

    def feed(self, data: bytes) -> Iterator[tuple[int, memoryview]]:
        """Takes the next bytes of Docker's multiplexed output stream, and yields the stream number (1 for standard
        output, 2 for standard error) and the payload of each frame, or part of a frame, in them.
        """
        view, at = memoryview(data), 0
        while at < len(data):
            if not self._left:
                more = _HEADER_BYTES - len(self._head)
                self._head += data[at : at + more]
                at += more
                if len(self._head) < _HEADER_BYTES:
                    return
                self._left = int.from_bytes(self._head[4:], "big")
                if not self._left:
                    self._head = b""
                continue
            text = view[at : at + self._left]
            yield self._head[0], text
            at += len(text)
            self._left -= len(text)
            if not self._left:
                self._head = b""


def attach(client: Client, exec_id: str, *, with_input: bool, with_tty: bool) -> None:
    """Starts the exec process ``exec_id``, connects this command's input and output with it, and returns at the
    end of its output. Signals such as SIGINT and SIGTERM that this command receives are passed on to the process.
    """
    with raw_terminal(with_tty and with_input), _signals_passed_on(client.host, exec_id):
        connection = client.hijack(f"/exec/{exec_id}/start", {"Detach": False, "Tty": with_tty})
        relay(client, connection, f"/exec/{exec_id}/resize", with_input=with_input, with_tty=with_tty)


def relay(
    client: Client, connection: tuple[HttpReply, SocketLike], resize_path: str, *, with_input: bool, with_tty: bool
) -> None:
    """Copies the output of a process in a container to standard output and standard error until it ends, and with
    ``with_input`` copies standard input to the process.

    ``connection`` is the HTTP connection that Docker's API has turned into a raw stream. With ``with_tty``, the
    local terminal's size is sent to the API path ``resize_path`` whenever it changes.
    """
    reply, sock = connection
    if with_tty:
        _follow_size(client.host, resize_path)
    if with_input:
        # The thread may still wait for input when the command ends, and ends with it.
        threading.Thread(target=_send_input, args=(sock,), daemon=True).start()
    frames = OutputSplitter()
    while data := client.received(reply.read_some):
        if with_tty:
            write_bytes(sys.stdout, data)
            continue
        for stream, text in frames.feed(data):
            write_bytes(sys.stderr if stream == _STDERR else sys.stdout, text)


def _send_input(sock: SocketLike) -> None:
    """Copies standard input to the socket, and shuts down the socket's sending side at the end of the input."""
    with suppress(OSError):  # the process has ended, which the output shows as well
        while data := os.read(0, _PIECE_BYTES):
            sock.sendall(data)
        sock.shutdown(socket.SHUT_WR)


@contextmanager
def raw_terminal(wanted: bool) -> Iterator[None]:
    """Puts the local terminal into raw mode for the ``with`` block if ``wanted``, so that the container's terminal
    handles all keys, such as Ctrl-C.
    """
    if not wanted:
        yield
        return
    before = termios.tcgetattr(0)
    # TCSANOW applies the mode at once. The default would drop what the user has typed ahead.
    tty.setraw(0, termios.TCSANOW)
    try:
        yield
    finally:
        termios.tcsetattr(0, termios.TCSADRAIN, before)


@contextmanager
def _signals_passed_on(host: DaemonHost, exec_id: str) -> Iterator[None]:
    """Forwards SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 to the exec process during the ``with``
    block. The third SIGINT raises KeyboardInterrupt instead, so that the user can leave a process that does not
    end.
    """
    interrupts = 0

    def pass_on(number: int, _frame: Any) -> None:
        nonlocal interrupts
        if number == signal.SIGINT:
            interrupts += 1
        if interrupts == _INTERRUPTS:
            raise KeyboardInterrupt
        # A thread sends the signal, so that the output goes on meanwhile.
        name = signal.Signals(number).name
        threading.Thread(target=send_signal, args=(host, exec_id, name), daemon=True).start()

    before = {number: signal.signal(number, pass_on) for number in _PASSED_ON}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def send_signal(host: DaemonHost, exec_id: str, name: str) -> None:
    """Sends the signal ``name`` to an exec process, and prints a message if that fails, unless the process has
    ended.

    After a server error or a failed connection it retries for a while, as the process may not have started yet, or
    a manager may be unreachable. If an answer is lost, the process may get the signal twice.
    """
    for _ in rounds(_SIGNAL_PAUSE_S, _SIGNAL_TIMEOUT_S):
        try:
            with closing(Client(host)) as client:
                client.post(f"/pyswarm/exec/{exec_id}/kill", signal=name)
            return
        except CliError as exc:
            status = exc.status if isinstance(exc, DaemonError) else 503
            if status == 404:
                return  # the process has ended
            failure = exc
            if status < 500:
                break
    print(f"{name} did not reach the command: {failure}", file=sys.stderr)


def _follow_size(host: DaemonHost, resize_path: str) -> None:
    """Gives the container's terminal the size of the local terminal, now and whenever that size changes."""
    changed = threading.Event()
    changed.set()
    signal.signal(signal.SIGWINCH, lambda *_: changed.set())
    threading.Thread(target=_tell_sizes, args=(Client(host), resize_path, changed), daemon=True).start()


def _tell_sizes(client: Client, resize_path: str, changed: threading.Event) -> None:
    """Sends the local terminal's size to the engine whenever ``changed`` is set. A failed request is retried, as
    the process may not have started yet.
    """
    while changed.wait():
        for pause_s in _RESIZE_PAUSES_S:
            changed.clear()
            try:
                size = os.get_terminal_size(sys.stdout.fileno())
                if not size.lines:
                    return  # nobody has set a size
                client.post(resize_path, h=str(size.lines), w=str(size.columns))
                break
            except CliError:
                changed.wait(pause_s)
            except (OSError, ValueError, AttributeError):  # standard output is not a terminal
                return

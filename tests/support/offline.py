"""Keeps a test that runs arbitrary commands away from every network."""

import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import product
from typing import Any, NoReturn
from unittest import mock

import grpc.aio

_LOOKUPS = ("getaddrinfo", "getnameinfo", "gethostbyname", "gethostbyname_ex", "gethostbyaddr")
#: gRPC makes its sockets without Python's module.
_CHANNELS = ("secure_channel", "insecure_channel")


@contextmanager
def offline() -> Iterator[list[str]]:
    """Refuses all sockets but Unix sockets, all lookups of names, gRPC channels and child processes during the
    block. Yields a list of the refused attempts, because the code under test may catch the errors.
    """
    attempts: list[str] = []
    make_socket = socket.socket.__init__

    def refuse(what: str) -> NoReturn:
        attempts.append(what)
        raise PermissionError(f"this test is offline, and has refused {what}")

    def make_unix_socket(
        sock: socket.socket, family: int = -1, type: int = -1, proto: int = -1, fileno: int | None = None
    ) -> None:
        if family != socket.AF_UNIX and fileno is None:
            refuse("a network socket")
        make_socket(sock, family, type, proto, fileno)

    def look_up(name: Any, *_args: Any, **_kwargs: Any) -> NoReturn:
        refuse(f"the lookup of {name}")

    def open_channel(target: str, *_args: Any, **_kwargs: Any) -> NoReturn:
        refuse(f"the channel to {target}")

    def start_process(_process: Any, args: Any, *_args: Any, **_kwargs: Any) -> NoReturn:
        refuse(f"the process {args}")

    with ExitStack() as stack:
        stack.enter_context(mock.patch.object(socket.socket, "__init__", make_unix_socket))
        stack.enter_context(mock.patch.object(subprocess.Popen, "__init__", start_process))
        for lookup in _LOOKUPS:
            stack.enter_context(mock.patch.object(socket, lookup, look_up))
        for module, channel in product((grpc, grpc.aio), _CHANNELS):
            stack.enter_context(mock.patch.object(module, channel, open_channel))
        yield attempts

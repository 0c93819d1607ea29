"""Runs nftables commands through libnftables, which accepts the language of the ``nft`` command.

Starting ``nft`` takes 20 ms each time, the library 2 ms. But the library waits for its socket with select(), and
crashes the process if that has a descriptor above 1023. So a process with nearly that many open files starts
``nft``. JSON listings always come from ``nft`` too, because the library aborts the process if a listed name is not
UTF-8. Other programs, and containers with CAP_NET_ADMIN, can make such names.

A batch of commands is one transaction: the kernel applies all of it or nothing. A thread has to create and use an
`Nft` in the same network namespace, to which the commands then apply.
"""

import contextlib
import ctypes
import errno
import os
import socket
import stat
import threading
from types import TracebackType
from typing import Any, NamedTuple, Self

from pyswarm.common.system.descriptors import as_socket
from pyswarm.common.system.programs import run_blocking
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux import rtnetlink
from pyswarm.overlay.linux.nft_listing import json_objects, table_names

_LIBRARY = "libnftables.so.1"
_MAX_SHOWN = 400
#: The file descriptor from which on ``nft`` is run instead of the library. select() allows 1024, and the rest is
#: for what other threads open at the same moment.
_HIGHEST_DESCRIPTOR = 960
_PROGRAM_TIMEOUT_S = 60.0
#: The C library's words for ENOENT, which nft prints for an object that does not exist.
_MISSING = os.strerror(errno.ENOENT)
#: Held in every call that may use the library's list of devices. All contexts share that list, and the process
#: crashes if two threads free it at the same moment.
_LIBRARY_LOCK = threading.Lock()


class _Format(NamedTuple):
    """An output format of nftables, both as the flags of nftables/libnftables.h and as the options of the ``nft``
    command.
    """

    flags: int
    options: tuple[str, ...]


_NUMERIC = _Format(0xF << 7, ("--numeric",))
_HANDLES = _Format(1 << 3, ("--handle",))


class Nft:
    """Runs nftables commands through libnftables, or through the ``nft`` program if this process has too many open
    files for the library. It is for one thread. Raises OverlayError if the library is missing.
    """

    def __init__(self) -> None:
        try:
            library = ctypes.CDLL(_LIBRARY)
        except OSError as exc:
            raise OverlayError(f"{_LIBRARY} cannot be loaded; install nftables") from exc
        library.nft_ctx_new.restype = ctypes.c_void_p
        library.nft_ctx_new.argtypes = [ctypes.c_uint32]
        for name in ("buffer_output", "buffer_error", "free"):
            getattr(library, f"nft_ctx_{name}").argtypes = [ctypes.c_void_p]
        for name in ("get_output_buffer", "get_error_buffer"):
            function = getattr(library, f"nft_ctx_{name}")
            function.restype, function.argtypes = ctypes.c_char_p, [ctypes.c_void_p]
        library.nft_ctx_output_set_flags.argtypes = [ctypes.c_void_p, ctypes.c_uint]
        library.nft_run_cmd_from_buffer.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
        self._library = library
        self._context: int | None = None
        self._socket: socket.socket | None = None
        with _LIBRARY_LOCK:
            if (descriptor := _next_descriptor()) >= _HIGHEST_DESCRIPTOR:
                return
            self._context = library.nft_ctx_new(0)
            self._socket = _netfilter_socket(descriptor)
        if not self._context:
            raise OverlayError("libnftables gives no context")
        library.nft_ctx_buffer_output(self._context)
        library.nft_ctx_buffer_error(self._context)
        with contextlib.ExitStack() as undo:
            undo.callback(self.close)
            # Other threads may have opened many files meanwhile.
            if self._socket is not None or _next_descriptor() < _HIGHEST_DESCRIPTOR:
                undo.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Frees the context of libnftables, and closes its socket."""
        if self._context:
            with _LIBRARY_LOCK:
                self._library.nft_ctx_free(self._context)
            self._context = None
        if self._socket is not None:
            self._socket.close()

    def run(self, commands: str) -> str:
        """Runs a batch of nft commands as one transaction, and returns their output. Raises OverlayError on
        failure; if nftables refuses the batch, nothing was changed.
        """
        return _as_unicode(self._run(commands, _NUMERIC))

    def with_handles(self, command: str) -> str:
        """Returns what ``nft --handle`` prints for a ``list`` command. Bytes that are not UTF-8 are the same
        bytes again when the text is given to `run`. Raises OverlayError.
        """
        return self._run(command, _HANDLES)

    def listing(self, kind: str, family: str, table: str, *name: str) -> list[dict[str, Any]]:
        """Returns nftables' JSON objects for a table, or for the chain or map (``kind``) with this ``name`` in the
        table. The list is empty only if there is no such object. Raises OverlayError if that is not known.
        """
        if (family, table) not in self.tables():  # This saves the start of the program.
            return []
        failed, output, error = _in_program("--json", *_NUMERIC.options, "list", kind, family, table, *name)
        if failed and _MISSING not in error:
            raise _refusal(error)
        try:
            return [] if failed else json_objects(output)
        except OverlayError as exc:
            raise OverlayError(f"the table {family} {table} cannot be read: {exc}") from exc

    def tables(self) -> list[tuple[str, str]]:
        """Returns the family and name of each table that a command can name. Raises OverlayError."""
        return table_names(self.run("list tables"))

    def _run(self, commands: str, form: _Format) -> str:
        failed, output, error = (
            self._in_library(commands, form)
            if self._context
            else _in_program(*form.options, "--file", "-", batch=f"{commands}\n")
        )
        if failed:
            raise _refusal(error)
        return output

    def _in_library(self, commands: str, form: _Format) -> tuple[int, str, str]:
        """Runs commands through libnftables, and returns its status (0 for success), output and error output."""
        self._library.nft_ctx_output_set_flags(self._context, form.flags)
        batch = commands.encode(errors="surrogateescape")
        with _LIBRARY_LOCK:
            failed = self._library.nft_run_cmd_from_buffer(self._context, batch)
        error = self._library.nft_ctx_get_error_buffer(self._context) or b""
        output = self._library.nft_ctx_get_output_buffer(self._context) or b""
        return failed, output.decode(errors="surrogateescape"), error.decode(errors="replace")


def _refusal(error: str) -> OverlayError:
    """Returns the error to raise for nftables' error output."""
    reason = _as_unicode(error).strip() or "no reason was given"
    return OverlayError(f"nftables refused: {reason[:_MAX_SHOWN]}")


def _as_unicode(output: str) -> str:
    """Returns nftables' output with the bytes that are not UTF-8 replaced, so that a report can quote it."""
    return output.encode(errors="surrogateescape").decode(errors="replace")


def _in_program(*arguments: str, batch: str = "") -> tuple[int, str, str]:
    """Runs the ``nft`` program with ``batch`` as its input, and returns its exit code, output and error output."""
    try:
        done = run_blocking("nft", *arguments, timeout_s=_PROGRAM_TIMEOUT_S, stdin=batch, keeps_bytes=True)
    except OSError as exc:
        raise OverlayError(f"cannot run nft: {exc}") from exc
    return done.returncode, done.stdout, done.stderr


def _next_descriptor() -> int:
    """Returns the lowest free file descriptor, which the next opened file gets. Raises OverlayError if none is
    left.
    """
    try:
        probe = os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
    except OSError as exc:
        raise OverlayError(f"cannot use nftables: {exc.strerror}") from exc
    os.close(probe)
    return probe


def _netfilter_socket(descriptor: int) -> socket.socket | None:
    """Returns a duplicate of the netlink socket that libnftables has just opened at ``descriptor``. Returns None
    if another thread took that descriptor.

    Closing the last descriptor of the socket waits some 10 ms for the kernel. With a duplicate, that does not
    happen while the library's lock is held.
    """
    with contextlib.suppress(OSError):  # the descriptor was closed again
        if stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            found = as_socket(os.dup(descriptor))
            if (found.family, found.proto) == (socket.AF_NETLINK, rtnetlink.NETLINK_NETFILTER):
                return found
            found.close()
    return None

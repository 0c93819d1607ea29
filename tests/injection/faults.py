"""Makes calls of this process fail as they do on a host in trouble. Nothing that it changes can be undone.

Most faults are raised by an audit hook, which Python calls before the operation, however its function was
imported. The functions without a suitable audit event are wrapped. What gRPC and libuv do in C is not reached.
"""

import asyncio
import errno
import functools
import os
import random
import socket
import sqlite3
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any, NoReturn

import uvloop
from aiohttp.client_proto import ResponseHandler
from injection.protocol import FaultKind, FaultPlan

from pyswarm.common.system import linux_calls

HANG_S, SLOW_ENGINE_S = 25, 5
_PROGRAMS = ("iptables", "ip6tables", "nft", "ip", "tc", "restic")
_BROKEN_PROGRAMS = ("echo an injected failure >&2; exit 1", "kill -KILL $$", f'sleep {HANG_S}; exec "$@"')
_NOT_ON_A_DISK = ("/proc/", "/sys/", "/dev/")
_DISK_EVENTS = ("os.mkdir", "os.remove", "os.rename", "os.rmdir", "os.truncate", "os.link", "os.symlink")
_ENGINE_SOCKET = "/engine.sock"
_ENGINE_ERROR = b'HTTP/1.1 500 Internal Server Error\r\nConnection: close\r\n\r\n{"message": "an injected error"}'
_NETLINK_FLAGS = struct.Struct("=6xH")
_NLM_F_MULTI, _NLM_F_DUMP_INTR = 0x02, 0x10


class Dice:
    """Decides which calls of ``process`` fail under the present ``plan``, and passes each fault to ``record``.

    Each kind of fault has its own sequence of random numbers. The scheduling of threads still decides which call
    gets which number, so a seed repeats a run only roughly.
    """

    def __init__(self, process: str, record: Callable[[FaultKind, str], None]) -> None:
        self._process = process
        self._record = record
        self._rates: dict[FaultKind, float] = {}
        self._random: dict[FaultKind, random.Random] = {}
        self.clock_offset_s = 0.0
        #: The thread whose calls never fail, because it does the injector's own work.
        self.spared_thread: threading.Thread | None = None

    def follow(self, plan: FaultPlan) -> None:
        """Replaces the faults with those of ``plan``."""
        self._random = {kind: random.Random(f"{plan.seed} {self._process} {kind}") for kind in FaultKind}
        self._rates = plan.rates.get(self._process, {})
        self.clock_offset_s = plan.clock_offset_s

    def is_active(self, kind: FaultKind) -> bool:
        return kind in self._rates

    def strikes(self, kind: FaultKind, what: object) -> bool:
        """Returns whether a call fails. ``what`` describes the call for the log."""
        rate = self._rates.get(kind)
        if not rate or (self.spared_thread and self.spared_thread.ident == threading.get_ident()):
            return False
        if self._random[kind].random() >= rate:
            return False
        self._record(kind, str(what))
        return True

    def choose(self, kind: FaultKind, choices: Sequence[Any]) -> Any:
        return self._random[kind].choice(choices)

    def fail(self, kind: FaultKind, what: object, *codes: int) -> None:
        """Raises an OSError with one of the error codes if the call is to fail."""
        if self.strikes(kind, what):
            _raise(self.choose(kind, codes))


def _raise(code: int) -> NoReturn:
    raise OSError(code, os.strerror(code))


def wrap(owner: Any, name: str) -> Callable[[Callable[..., Any]], None]:
    """Returns a decorator that replaces a function of a module or class. The decorated function gets the original
    function as its first argument.
    """

    def replace(wrapper: Callable[..., Any]) -> None:
        original = getattr(owner, name)

        @functools.wraps(original)
        def replacement(*args: Any, **kwargs: Any) -> Any:
            return wrapper(original, *args, **kwargs)

        setattr(owner, name, replacement)

    return replace


def install(dice: Dice) -> None:
    """Lets ``dice`` decide about this process's calls from now on. Call it after pyswarm's imports."""
    installers = (_audited, _descriptors, _threads, _syncs, _programs, _nft, _netlink, _engine, _sqlite, _dns)
    for install_kind in (*installers, _clock):
        install_kind(dice)


def _fail_descriptor(dice: Dice, what: object) -> None:
    dice.fail(FaultKind.DESCRIPTORS, what, errno.EMFILE)


def _fail_disk(dice: Dice, what: object) -> None:
    dice.fail(FaultKind.DISK, what, errno.ENOSPC, errno.EIO, errno.EROFS)


def _fail_lookup(dice: Dice, host: object) -> None:
    if dice.strikes(FaultKind.DNS, host):
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")


def _audited(dice: Dice) -> None:
    def on_disk(path: object) -> None:
        if not str(path).startswith(_NOT_ON_A_DISK):
            _fail_disk(dice, path)

    def on_open(path: object, _mode: object, flags: int) -> None:
        if not isinstance(path, int):  # A file object for an open descriptor needs no further descriptor.
            _fail_descriptor(dice, path)
            if flags & os.O_CREAT:
                on_disk(path)

    handlers: dict[str, Callable[..., None]] = {
        "open": on_open,
        "socket.getaddrinfo": lambda host, *_args: _fail_lookup(dice, host),
        **dict.fromkeys(("os.listdir", "os.scandir"), lambda path: _fail_descriptor(dice, path)),
        **dict.fromkeys(_DISK_EVENTS, lambda path, *_args: on_disk(path)),
    }

    def hook(event: str, args: tuple[Any, ...]) -> None:
        if event in handlers:
            handlers[event](*args)

    sys.addaudithook(hook)


def _descriptors(dice: Dice) -> None:
    def opening(original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        _fail_descriptor(dice, original.__name__)
        return original(*args, **kwargs)

    for name in ("pipe", "pipe2", "dup", "eventfd"):
        wrap(os, name)(opening)
    for name in ("pidfd_open", "memfd_create"):
        wrap(linux_calls, name)(opening)

    @wrap(socket, "socketpair")
    def socket_pair(original: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        # gRPC makes a pair when a process first uses it, and dies of SIGSEGV if it cannot.
        if not sys._getframe(2).f_globals["__name__"].startswith("grpc."):
            _fail_descriptor(dice, "socketpair")
        return original(*args, **kwargs)

    @wrap(socket.socket, "__init__")
    def new_socket(original: Callable[..., None], *args: Any, **kwargs: Any) -> None:
        is_open_already = len(args) > 4 or "fileno" in kwargs
        if not is_open_already:
            _fail_descriptor(dice, "socket")
        original(*args, **kwargs)


def _threads(dice: Dice) -> None:
    @wrap(threading.Thread, "start")
    def start(original: Callable[..., None], thread: threading.Thread) -> None:
        # gRPC starts this thread once in a process, and dies of SIGSEGV if it cannot.
        if "_poll_wrapper" not in thread.name and dice.strikes(FaultKind.THREAD, thread.name):
            raise RuntimeError("can't start new thread")
        original(thread)


def _syncs(dice: Dice) -> None:
    def syncing(original: Callable[[int], None], fd: int) -> None:
        dice.fail(FaultKind.DISK, original.__name__, errno.ENOSPC, errno.EIO)
        original(fd)

    for name in ("fsync", "fdatasync"):
        wrap(os, name)(syncing)


def _programs(dice: Dice) -> None:
    def to_start(argv: Sequence[Any]) -> Sequence[Any]:
        dice.fail(FaultKind.FORK, argv[0], errno.EAGAIN, errno.ENOMEM)
        # The program may follow others that confine it, and may be a variant such as iptables-save.
        names = [os.path.basename(word) for word in argv if os.path.basename(word).partition("-")[0] in _PROGRAMS]
        if names and dice.strikes(FaultKind.PROGRAM, names[0]):
            return ["/bin/sh", "-c", dice.choose(FaultKind.PROGRAM, _BROKEN_PROGRAMS), "sh", *argv]
        return argv

    @wrap(subprocess.Popen, "__init__")
    def popen(original: Callable[..., None], process: object, argv: Sequence[Any], **kwargs: Any) -> None:
        original(process, to_start(argv), **kwargs)

    @wrap(asyncio, "create_subprocess_exec")
    async def create(original: Callable[..., Any], *argv: Any, **kwargs: Any) -> Any:
        return await original(*to_start(argv), **kwargs)


def _nft(dice: Dice) -> None:
    if (module := sys.modules.get("pyswarm.overlay.linux.nft")) is None:
        return

    @wrap(module.Nft, "_in_library")
    def run(original: Callable[..., Any], nft: object, commands: str, form: object) -> Any:
        if dice.strikes(FaultKind.NFT, commands[:40]):
            return -1, "", "netlink: Error: Could not process rule: No buffer space available"
        return original(nft, commands, form)


def _netlink(dice: Dice) -> None:
    def is_exposed(sock: socket.socket) -> bool:
        return dice.is_active(FaultKind.NETLINK) and sock.family == socket.AF_NETLINK

    def sending(original: Callable[..., int], sock: socket.socket, *args: Any) -> int:
        if is_exposed(sock):
            dice.fail(FaultKind.NETLINK, "request", errno.ENOBUFS, errno.EBUSY, errno.ENODEV)
        return original(sock, *args)

    for name in ("send", "sendto"):
        wrap(socket.socket, name)(sending)

    @wrap(socket.socket, "recv")
    def receiving(original: Callable[..., bytes], sock: socket.socket, *args: Any) -> bytes:
        data = original(sock, *args)
        if not is_exposed(sock) or len(data) < _NETLINK_FLAGS.size:
            return data
        (flags,), (_, groups) = _NETLINK_FLAGS.unpack_from(data), sock.getsockname()
        if flags & _NLM_F_MULTI and dice.strikes(FaultKind.NETLINK, "dump"):
            return data[:6] + struct.pack("=H", flags | _NLM_F_DUMP_INTR) + data[8:]
        if groups:
            dice.fail(FaultKind.NETLINK, "notification", errno.ENOBUFS)
        return data


def _engine(dice: Dice) -> None:
    """The engine has done the work when its answer is spoiled, which is the harder case for the caller."""

    @wrap(ResponseHandler, "data_received")
    def received(original: Callable[..., None], handler: Any, data: bytes) -> None:
        transport = handler.transport
        if not (
            dice.is_active(FaultKind.ENGINE)
            and transport is not None
            and str(transport.get_extra_info("peername")).endswith(_ENGINE_SOCKET)
            and data
            and dice.strikes(FaultKind.ENGINE, data[:40])
        ):
            return original(handler, data)

        def deliver_late() -> None:
            if not transport.is_closing():
                transport.resume_reading()
                original(handler, data)

        fault = dice.choose(FaultKind.ENGINE, ("error", "cut", "slow"))
        if fault == "slow":
            transport.pause_reading()
            asyncio.get_running_loop().call_later(SLOW_ENGINE_S, deliver_late)
            return None
        is_error = fault == "error" and data.startswith(b"HTTP/")
        original(handler, _ENGINE_ERROR if is_error else data[: len(data) // 2])
        return transport.close()


def _sqlite(dice: Dice) -> None:
    class SometimesLocked(sqlite3.Connection):
        def execute(self, statement: str, *parameters: Any) -> sqlite3.Cursor:
            # A rollback needs no lock.
            if statement != "ROLLBACK" and dice.strikes(FaultKind.SQLITE, statement):
                raise sqlite3.OperationalError("database is locked")
            return super().execute(statement, *parameters)

    sqlite3.connect = functools.partial(sqlite3.connect, factory=SometimesLocked)


def _dns(dice: Dice) -> None:
    @wrap(uvloop.Loop, "getaddrinfo")
    async def look_up(original: Callable[..., Any], loop: object, host: object, *args: Any, **kwargs: Any) -> Any:
        _fail_lookup(dice, host)
        return await original(loop, host, *args, **kwargs)


def _clock(dice: Dice) -> None:
    true_time = time.time
    # A function that is written in Python would become a method of a class that stores it.
    time.time = functools.partial(lambda: true_time() + dice.clock_offset_s)

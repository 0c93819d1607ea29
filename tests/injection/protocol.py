"""The files through which a test and the injected processes of a lab talk to each other.

The test writes a plan for each host. Each process follows its host's plan, and answers each new plan with a
report. The processes also append each fault that they inject, and each exit, to logs of their host.
"""

from enum import StrEnum
from pathlib import Path

import msgspec

PROCESSES = ("daemon", "manager", "gateway")


class FaultKind(StrEnum):
    """A way in which a host lets a process down."""

    #: Opening a file, a directory, a pipe or a socket fails with EMFILE.
    DESCRIPTORS = "descriptors"
    #: Starting a process fails with EAGAIN or ENOMEM.
    FORK = "fork"
    #: A thread cannot be started.
    THREAD = "thread"
    #: iptables, nft, ip, tc or restic fails, is killed, or hangs for 25 s.
    PROGRAM = "program"
    #: libnftables refuses a batch.
    NFT = "nft"
    #: A netlink request is refused, a dump is interrupted, or notifications are lost.
    NETLINK = "netlink"
    #: The engine's answer is status 500, is cut off, or takes 5 s.
    ENGINE = "engine"
    #: Creating, syncing, renaming or deleting a file fails with ENOSPC, EIO or EROFS.
    DISK = "disk"
    #: The task database is locked.
    SQLITE = "sqlite"
    #: A name lookup fails with EAI_AGAIN.
    DNS = "dns"


class InjectedBug(msgspec.Struct, frozen=True):
    """Makes ``function``, which is given as ``MODULE:NAME`` or ``MODULE:CLASS.NAME``, raise whenever ``trigger``
    is in the ``repr`` of an argument. It raises an OSError if ``errno`` is set, and otherwise a PlantedBug.
    """

    function: str
    trigger: str = ""
    errno: int = 0


class FaultPlan(msgspec.Struct, frozen=True):
    """What goes wrong on one host. ``rates`` has the share of calls that fail, by process and kind of fault.
    ``clock_offset_s`` is added to ``time.time`` in all processes. ``number`` grows with each plan.
    """

    seed: int = 0
    rates: dict[str, dict[FaultKind, float]] = {}
    clock_offset_s: float = 0.0
    bugs: tuple[InjectedBug, ...] = ()
    number: int = 0


class ProcessReport(msgspec.Struct, frozen=True):
    """The state of a process when it took up a plan. ``loops`` are the names of its kept loops that are alive,
    and ``errors_ago_s`` says how long ago each of its failing parts had its last error.
    """

    pid: int
    plan_number: int
    loops: frozenset[str]
    errors_ago_s: dict[str, float]


class ProcessExit(msgspec.Struct, frozen=True):
    """The end of a process by an exception. ``errors`` are the class names of the exception and of its causes."""

    process: str
    had_started: bool
    errors: tuple[str, ...]
    traceback: str


class HostFiles:
    """The paths of one host's files in the injector's directory."""

    def __init__(self, directory: Path, host: str) -> None:
        self.directory = directory / host
        self.plan = self.directory / "plan.json"
        #: Has a line for each fault: the time, the process, the kind, and what has failed.
        self.faults = self.directory / "faults.log"
        self.exits = self.directory / "exits.jsonl"

    def report(self, process: str) -> Path:
        return self.directory / f"{process}.json"


def replace_file(path: Path, content: msgspec.Struct) -> None:
    """Writes a file in one step, so that its reader never sees half of it."""
    temporary = path.with_suffix(".new")
    temporary.write_bytes(msgspec.json.encode(content))
    temporary.replace(path)

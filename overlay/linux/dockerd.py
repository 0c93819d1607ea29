"""Finds the engine's process on this host, and whether it may make iptables rules.

The engine's API does not tell that; its command line and its configuration file do.
"""

import json
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec

_PROC = Path("/proc")
_PROGRAM = b"dockerd"
_CONFIG = "/etc/docker/daemon.json"
_FALSE = frozenset({"0", "f", "F", "false", "FALSE", "False"})  # as Go parses it
#: The options read here whose value may be the next argument. A boolean option takes a value only after "=".
_TEXT_OPTIONS = ("--config-file", "--firewall-backend")
_STARTED_FIELD = 19  # of /proc/PID/stat, behind the program's name


class EngineProcess(msgspec.Struct, frozen=True):
    """The running dockerd process. ``started`` is its start time, which distinguishes it from a later process with
    the same ``pid``. ``iptables`` and ``ip6tables`` tell whether it may make rules with these programs.
    """

    pid: int
    started: str
    iptables: bool
    ip6tables: bool


def engine_process(known: EngineProcess | None = None) -> EngineProcess | None:
    """Returns the dockerd process that runs in the calling thread's network namespace, or None if there is none.
    If the ``known`` process still runs, it is returned without a search. Blocking.
    """
    if known is not None:
        with suppress(OSError):
            if _started(_PROC / str(known.pid)) == known.started:
                return known
    here = os.stat(_PROC / "thread-self/ns/net").st_ino
    for folder in _PROC.iterdir():
        try:
            # The kernel cuts names after 15 bytes, amid a character too.
            if not folder.name.isdigit() or (folder / "comm").read_bytes().strip() != _PROGRAM:
                continue
            if os.stat(folder / "ns/net").st_ino != here:
                continue
            started = _started(folder)
            arguments = os.fsdecode((folder / "cmdline").read_bytes()).split("\0")[1:]
            environment = (folder / "environ").read_bytes().split(b"\0")
            configuration = _configuration(folder, arguments)
            allowed = makes_rules(arguments, configuration)
            allowed &= b"DOCKER_FIREWALL_BACKEND=nftables" not in environment
            for_ipv6 = allowed and not _is_off("ip6tables", arguments, configuration)
            return EngineProcess(int(folder.name), started, allowed, for_ipv6)
        except OSError:
            continue  # the process has ended
    return None


def _started(folder: Path) -> str:
    """Returns the start time of the process with this ``/proc`` directory. Raises OSError."""
    return start_time_in((folder / "stat").read_bytes())


def start_time_in(stat: bytes) -> str:
    """Returns the start time in the content of ``/proc/PID/stat``. Raises ProcessLookupError for a process that
    has ended and is still listed, or whose start time is missing.
    """
    # The program's name stands in brackets, and may have spaces and brackets itself.
    fields = stat.rpartition(b")")[2].split()
    if len(fields) <= _STARTED_FIELD or fields[0] in (b"Z", b"X"):
        raise ProcessLookupError("the process has ended")
    return fields[_STARTED_FIELD].decode(errors="replace")


def makes_rules(arguments: Sequence[str], configuration: Mapping[str, Any]) -> bool:
    """Returns whether dockerd makes iptables rules, given its arguments and the content of its ``daemon.json``.
    Pure.
    """
    backend = _options(arguments).get("firewall-backend") or configuration.get("firewall-backend", "")
    return not _is_off("iptables", arguments, configuration) and backend != "nftables"


def _is_off(option: str, arguments: Sequence[str], configuration: Mapping[str, Any]) -> bool:
    return _options(arguments).get(option) in _FALSE or configuration.get(option) is False


def _options(arguments: Sequence[str]) -> dict[str, str]:
    """Returns the values of dockerd's long options by name. An option that is repeated has its last value."""
    options = {}
    for argument, following in pairwise([*arguments, ""]):
        if argument.startswith("--"):
            name, _, value = argument.removeprefix("--").partition("=")
            options[name] = following if argument in _TEXT_OPTIONS else value
    return options


def _configuration(folder: Path, arguments: Sequence[str]) -> Mapping[str, Any]:
    """Returns the content of the ``daemon.json`` that a dockerd process uses, read through that process's root
    directory. The result is empty if the file cannot be read.
    """
    path = _options(arguments).get("config-file") or _CONFIG
    try:
        found = json.loads((folder / "root" / path.lstrip("/")).read_bytes())
    except (OSError, ValueError):
        return {}
    return found if isinstance(found, dict) else {}

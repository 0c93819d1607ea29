"""Finds DRBD's kernel module and tools on this host, and loads the module."""

import os
import re
from contextlib import suppress
from pathlib import Path

from pyswarm.common.drbd.support import DrbdSupport
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.system.programs import ProgramFailed, ProgramMissing, find_program, run_program

#: Exists while the module is loaded.
_STATUS_FILE = Path("/proc/drbd")
_VERSION = re.compile(r"\d+\.\d+\.[\w.+-]+")


async def find_drbd() -> DrbdSupport:
    """Returns the version of this host's DRBD module, and whether DRBD's tools are installed. It does not load the
    module, which would reserve memory.
    """
    has_tools = all(find_program(program) for program in ("drbdadm", "drbdsetup", "drbdmeta"))
    return DrbdSupport(_version_in(_status()) or await module_version(os.uname().release), has_tools)


async def module_version(kernel_release: str) -> str:
    """Returns the version of DRBD's module that is installed for a kernel. The result is empty if there is none,
    or if ``modinfo`` is missing or fails.
    """
    try:
        return _version_in(await run_program("modinfo", "-k", kernel_release, "--field=version", "drbd"))
    except (ProgramFailed, ProgramMissing):
        return ""


async def load_drbd() -> None:
    """Loads DRBD's kernel module unless it is loaded. Raises FailedPrecondition if this host lacks a supported
    module or DRBD's tools, or if the module cannot be loaded.
    """
    if error := (await find_drbd()).error:
        raise FailedPrecondition(f"this host cannot use DRBD, as {error}")
    # The daemon's unit may not load modules. systemd has a unit for that purpose.
    for argv in (("modprobe", "drbd"), ("systemctl", "start", "modprobe@drbd.service")):
        if not _status():
            with suppress(ProgramFailed, ProgramMissing):
                await run_program(*argv)
    if not _status():
        raise FailedPrecondition("the module drbd cannot be loaded: run 'modprobe drbd' on this host to see why")


def _version_in(text: str) -> str:
    found = _VERSION.search(text)
    return found[0] if found else ""


def _status() -> str:
    """Returns the first line of ``/proc/drbd``, which has the module's version, or "" if the module is not
    loaded.
    """
    try:
        with _STATUS_FILE.open(errors="replace") as status:
            return status.readline()
    except FileNotFoundError:
        return ""

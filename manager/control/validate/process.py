"""Checks the stop signal, the capabilities and the working directory of a container's process. Engines find these
errors only when they make the container, once per task. Pure; error texts are the engine's where it has one."""

import posixpath
from typing import Final

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt, is_number
from pyswarm.common.types import ContainerSpec

_HIGHEST_SIGNAL: Final = 64
_REAL_TIME = {
    "RTMIN", "RTMAX", *(f"RTMIN+{n}" for n in range(1, 16)), *(f"RTMAX-{n}" for n in range(1, 15)),
}  # fmt: skip
_SIGNALS = frozenset(
    {
        "ABRT", "ALRM", "BUS", "CHLD", "CLD", "CONT", "FPE", "HUP", "ILL", "INT", "IO", "IOT", "KILL", "PIPE",
        "POLL", "PROF", "PWR", "QUIT", "SEGV", "STKFLT", "STOP", "SYS", "TERM", "TRAP", "TSTP", "TTIN", "TTOU",
        "URG", "USR1", "USR2", "VTALRM", "WINCH", "XCPU", "XFSZ",
    }
    | _REAL_TIME
)  # fmt: skip
ALL_CAPABILITIES: Final = "ALL"
#: Linux's capabilities, without ``CAP_``. The last three came with Linux 5.8 and 5.9.
_CAPABILITIES = frozenset(
    {
        "CHOWN", "DAC_OVERRIDE", "DAC_READ_SEARCH", "FOWNER", "FSETID", "KILL", "SETGID", "SETUID", "SETPCAP",
        "LINUX_IMMUTABLE", "NET_BIND_SERVICE", "NET_BROADCAST", "NET_ADMIN", "NET_RAW", "IPC_LOCK", "IPC_OWNER",
        "SYS_MODULE", "SYS_RAWIO", "SYS_CHROOT", "SYS_PTRACE", "SYS_PACCT", "SYS_ADMIN", "SYS_BOOT", "SYS_NICE",
        "SYS_RESOURCE", "SYS_TIME", "SYS_TTY_CONFIG", "MKNOD", "LEASE", "AUDIT_WRITE", "AUDIT_CONTROL", "SETFCAP",
        "MAC_OVERRIDE", "MAC_ADMIN", "SYSLOG", "WAKE_ALARM", "BLOCK_SUSPEND", "AUDIT_READ", "PERFMON", "BPF",
        "CHECKPOINT_RESTORE",
    }
)  # fmt: skip


def check_process(spec: ContainerSpec) -> None:
    """Raises InvalidArgument if a container's stop signal, working directory or capabilities are invalid."""
    if spec.stop_signal and not _is_signal(spec.stop_signal):
        raise InvalidArgument(f"Invalid signal: {excerpt(spec.stop_signal)}")
    if spec.dir and not posixpath.isabs(spec.dir):
        raise InvalidArgument(
            f"the working directory '{excerpt(spec.dir)}' is invalid, it needs to be an absolute path"
        )
    added = {_full_capability_name(name) for name in spec.capability_add}
    dropped = {_full_capability_name(name) for name in spec.capability_drop}
    if both := sorted(added & dropped - {ALL_CAPABILITIES}):
        raise InvalidArgument(f"capability {both[0]} cannot be added and dropped at once")


def _is_signal(text: str) -> bool:
    if is_number(text):
        # The length is checked first, as int() refuses very long texts.
        return len(text) <= len(str(_HIGHEST_SIGNAL)) and 1 <= int(text) <= _HIGHEST_SIGNAL
    return text.upper().removeprefix("SIG") in _SIGNALS


def _full_capability_name(capability: str) -> str:
    """Returns a capability's full name, such as ``CAP_NET_ADMIN``. Raises InvalidArgument for an unknown
    capability.
    """
    name = capability.upper()
    if name == ALL_CAPABILITIES:
        return name
    if name.removeprefix("CAP_") not in _CAPABILITIES:
        raise InvalidArgument(f'unknown capability: "{excerpt(capability)}"')
    return f"CAP_{name.removeprefix('CAP_')}"

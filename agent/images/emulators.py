"""Finds the CPU architectures whose programs this host's kernel gives to an emulator, such as qemu."""

import re
from pathlib import Path

HANDLERS = Path("/proc/sys/fs/binfmt_misc")
#: Matches an enabled handler of ELF programs, and captures the bytes 18 and 19, which name their processor.
_ELF_HANDLER = re.compile(r"enabled\n.*\nmagic 7f454c46[0-9a-f]{28}([0-9a-f]{4})", re.DOTALL)
_ARCHITECTURES = {"3e00": "amd64", "0300": "386", "b700": "arm64", "2800": "arm", "f300": "riscv64"}


def emulated_architectures() -> tuple[str, ...]:
    """Returns Docker's names of the emulated architectures, or none if the kernel's handlers cannot be read."""
    try:
        handlers = [path.read_text(errors="replace") for path in HANDLERS.iterdir() if path.name != "register"]
    except OSError:
        return ()
    processors = {found[1] for found in map(_ELF_HANDLER.match, handlers) if found}
    return tuple(name for processor, name in _ARCHITECTURES.items() if processor in processors)

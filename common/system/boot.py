"""Identifies the present boot of this host."""

from pathlib import Path

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def read_boot_id() -> str:
    """Returns the random text that the kernel has chosen for this boot. Raises OSError."""
    return _BOOT_ID.read_text()

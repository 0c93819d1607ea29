"""Finds out whether this host needs a reboot for its updates.

Some packages ask for one with a file. Debian's kernels do so only if ``unattended-upgrades`` is installed, so the
kernels in ``/boot`` are compared with the running one too.
"""

import os
import re
import time
from pathlib import Path

_REBOOT_REQUIRED_FILE = Path("/run/reboot-required")
_BOOT_DIRECTORY = Path("/boot")
_IMAGE_PREFIX = "vmlinuz-"
#: The flavour of a release such as ``6.12.43+deb13-cloud-amd64`` begins at the first dash before a letter.
_FLAVOUR_START = re.compile(r"-(?=[a-z])")


def needs_reboot() -> bool:
    """Returns whether a package has asked for a reboot, or a new kernel of the running flavour was installed in
    ``/boot`` since the boot.
    """
    booted_at_s = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    return _REBOOT_REQUIRED_FILE.exists() or has_new_kernel(_BOOT_DIRECTORY, os.uname().release, booted_at_s)


def has_new_kernel(boot_directory: Path, running_release: str, booted_at_s: float) -> bool:
    """Returns whether, since the boot, the running kernel's file was replaced or a later kernel of the same
    flavour was installed.

    A later kernel that was already there at the boot does not count, because the boot loader has not chosen it.
    The result is False if the running kernel is not in the directory, as in a container.
    """
    if not (boot_directory / f"{_IMAGE_PREFIX}{running_release}").exists():
        return False
    running_version, running_flavour = _parse_release(running_release)
    for image in boot_directory.glob(f"{_IMAGE_PREFIX}*"):
        version, flavour = _parse_release(image.name.removeprefix(_IMAGE_PREFIX))
        # The time of modification is that of the package's build. The inode's time is that of its installation.
        if flavour == running_flavour and version >= running_version and image.lstat().st_ctime > booted_at_s:
            return True
    return False


def _parse_release(release: str) -> tuple[list[int], list[str]]:
    """Splits a kernel release into the numbers of its version and the words of its flavour:
    ``6.1.0-18-cloud-amd64`` gives ``([6, 1, 0, 18], ["cloud", "amd64"])``.
    """
    version, *flavour = _FLAVOUR_START.split(release)
    return [int(number) for number in re.findall(r"\d+", version)], flavour

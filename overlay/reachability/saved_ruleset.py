"""Finds out whether the table of a routed network keeps the host's saved nftables ruleset from loading at boot.

The table's chains have to name devices, of which one does not exist at boot. An older kernel then refuses the
whole file, and the host starts without its firewall.
"""

import glob
import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from pyswarm.overlay.reachability.plan import FAMILY, TABLE_PREFIX

#: The files that nftables.service loads, on Debian and on Red Hat's systems.
SAVED_RULESETS: Final = ("/etc/nftables.conf", "/etc/sysconfig/nftables.conf")
#: From this release on, a chain may name a device that does not exist yet.
_KERNEL_WITH_LATE_DEVICES: Final = (6, 16)
_TABLE: Final = re.compile(rf"^[ \t]*table {FAMILY} {TABLE_PREFIX}".encode(), re.MULTILINE)
_INCLUDE: Final = re.compile(rb'^[ \t]*include[ \t]+"([^"\n\0]+)"', re.MULTILINE)
#: Where nft looks for an included file with a relative path.
_INCLUDE_DIRECTORY: Final = "/etc"


def unloadable_ruleset(kernel_release: str) -> str:
    """Returns the path of a file of the saved ruleset that this kernel will refuse at boot, or an empty string.
    Files that cannot be read are skipped. Blocking.
    """
    if tuple(int(number) for number in re.findall(r"\d+", kernel_release)[:2]) >= _KERNEL_WITH_LATE_DEVICES:
        return ""
    waiting, seen = list(SAVED_RULESETS), set()
    while waiting:
        path = os.path.realpath(waiting.pop())
        if path in seen or not os.path.isfile(path):
            continue
        seen.add(path)
        with suppress(OSError):
            text = Path(path).read_bytes()
            if _TABLE.search(text):
                return path
            for pattern in _INCLUDE.findall(text):
                waiting += glob.glob(os.path.join(_INCLUDE_DIRECTORY, os.fsdecode(pattern)))
    return ""

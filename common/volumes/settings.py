"""The settings of volumes as users write them. Pure.

Each has one name: as an option of a mount (``volume-opt=size=10G``), in a file's ``driver_opts`` and labels,
as a flag of ``volume update`` and in the API. All of these follow from its row in ``SETTINGS``.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from msgspec.structs import replace

from pyswarm.common.backups.retention import DEFAULT_KEEP, parse_keep
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.values.durations import in_go_units, parse_duration
from pyswarm.common.values.sizes import human_bytes, parse_size

MAX_PAUSE_S = 3600
MIB, GIB = 1024**2, 1024**3
BTRFS, XFS = "btrfs", "xfs"
SYNC = "sync"
#: The smallest volume of each file system that can be made and grown.
MIN_SIZE_BYTES = {BTRFS: 256 * MIB, XFS: 300 * MIB}
MAX_SIZE_BYTES = 1024 * 1024 * GIB
FILE_SYSTEM_PACKAGES = {BTRFS: "btrfs-progs", XFS: "xfsprogs"}
#: The names that pyswarm accepts for a volume; each is a safe name for a directory.
VOLUME_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}")
_DAY_S = 24 * 3600
MAX_TRASH_S = 365 * _DAY_S


class Setting(NamedTuple):
    """One row of the table of volume settings: the name that users write, and the field of ``VolumeSettings`` that
    it sets.
    """

    name: str
    field: str
    #: Converts a text to the field's value, or raises ValueError with what the text must be.
    parse: Callable[[str], Any]
    metavar: str
    help: str

    @property
    def label(self) -> str:
        """The label that gives this setting to a volume in a Compose or stack file, such as ``pyswarm.size``."""
        return f"pyswarm.{self.name}"


def _size(text: str) -> int:
    """Parses a volume's size, and returns it in bytes, rounded up to whole MiB."""
    try:
        size_bytes = parse_size(text)
    except ValueError:
        raise ValueError("a size, such as 500M or 10G") from None
    if not MIN_SIZE_BYTES[BTRFS] <= size_bytes <= MAX_SIZE_BYTES:
        raise ValueError(f"from {human_bytes(MIN_SIZE_BYTES[BTRFS])} to {human_bytes(MAX_SIZE_BYTES)}")
    return -(-size_bytes // MIB) * MIB


def _file_system(text: str) -> str:
    if text.lower() not in MIN_SIZE_BYTES:
        raise ValueError(" or ".join(MIN_SIZE_BYTES))
    return text.lower()


def _seconds(text: str) -> float:
    """Parses a duration as Docker writes it, or a number of days such as ``7d``, into seconds. Returns -1 for any
    other text.
    """
    # Services store these texts, and a leader of the previous release cannot parse ``1w`` or ``1d12h``.
    is_in_days = re.fullmatch(r"[0-9]{1,4}d", text)
    try:
        return parse_duration(in_go_units(text) if is_in_days else text) / 10**9
    except ValueError:
        return -1


def parse_interval(text: str) -> int:
    """Parses the interval between scheduled backups into seconds; 0 means no schedule. Raises ValueError with what
    the text must be.
    """
    if (interval_s := _seconds(text)) and not 60 <= interval_s <= 365 * _DAY_S:
        raise ValueError("a duration from 1m to 365d, such as 6h, or 0 for no schedule")
    return int(interval_s)


def parse_retention(text: str, meaning_of_zero: str) -> int:
    """Parses for how long hosts keep something, such as deleted volumes, into seconds. Raises ValueError with what
    the text must be.
    """
    if (duration_s := _seconds(text)) and not 60 <= duration_s <= MAX_TRASH_S:
        raise ValueError(f"a duration from 1m to 365d, such as 7d, or 0 for {meaning_of_zero}")
    return int(duration_s)


def parse_pause(text: str) -> float:
    """Parses for how long a backup may pause containers, into seconds. Raises ValueError with what the text must
    be.
    """
    if not 0 <= (pause_s := _seconds(text)) <= MAX_PAUSE_S:
        raise ValueError("a duration of at most 1h, such as 30s")
    return pause_s


def _keep(text: str) -> str:
    return ",".join(f"{count}{unit}" for unit, count in parse_keep(text).items()) if text else ""


def is_sync(standby: str) -> bool:
    """Returns whether this value of the volume setting ``standby`` is ``sync``, which asks for a copy on another
    node that gets every write through DRBD.
    """
    return standby.strip().lower() == SYNC


def _standby(text: str) -> int:
    if text.lower() not in ("0", "1", SYNC):
        raise ValueError(f"0, 1 or {SYNC}")
    return int(text != "0")


def _switch(text: str) -> bool:
    if text.lower() not in ("true", "false"):
        raise ValueError("true or false")
    return text.lower() == "true"


SETTINGS = (
    Setting("size", "size_bytes", _size, "BYTES", "Grow the volume, or give a plain volume a size"),
    Setting("fs", "file_system", _file_system, "NAME", 'File system for a plain volume ("btrfs", "xfs")'),
    Setting("backup-every", "backup_every_s", parse_interval, "DURATION", "Back up at this interval (0: never)"),
    Setting("backup-keep", "backup_keep", _keep, "COUNTS", f"Scheduled backups to keep [{DEFAULT_KEEP}]"),
    Setting("backup-to", "backup_to", str, "STORE", "Store for the volume's backups"),
    Setting(
        "backup-max-pause", "backup_max_pause_s", parse_pause, "DURATION", "Let scheduled backups pause containers"
    ),
    Setting("standby", "standby", _standby, "0|1|sync", "Keep a copy on another node (1: asynchronous)"),
    Setting("cache", "is_cache", _switch, "true|false", "Make no backups, and start empty in 'node failover'"),
)
_BY_NAME = {setting.name: setting for setting in SETTINGS}


def with_options(settings: VolumeSettings, options: Mapping[str, str]) -> VolumeSettings:
    """Returns ``settings`` with the changes that ``options`` name, such as ``size=10G``. Raises InvalidArgument
    for an unknown name or an invalid value.
    """
    values = {}
    for name, text in options.items():
        if (setting := _BY_NAME.get(name)) is None:
            raise InvalidArgument(f'a volume has no setting "{excerpt(name)}": it has {", ".join(_BY_NAME)}')
        try:
            values[setting.field] = setting.parse(text.strip())
        except ValueError as exc:
            raise InvalidArgument(f'invalid volume {name} "{excerpt(text)}": it must be {exc}') from exc
    if "standby" in options:
        values["is_synchronous"] = is_sync(options["standby"])
    return replace(settings, **values)


def own_options(options: Mapping[str, str]) -> dict[str, str]:
    """Returns those of a mount's volume options that are pyswarm's settings, such as ``size``."""
    return {name: text for name, text in options.items() if name in _BY_NAME}


def engine_options(options: Mapping[str, str]) -> dict[str, str]:
    """Returns those of a mount's volume options that are not pyswarm's settings, and so are for the engine."""
    return {name: text for name, text in options.items() if name not in _BY_NAME}


def has_snapshots(settings: VolumeSettings) -> bool:
    """Returns whether a volume is a btrfs file system of its own, so that a snapshot can copy it without pausing
    its containers.
    """
    return bool(settings.size_bytes) and settings.file_system == BTRFS


def check_size(size_bytes: int, file_system: str) -> None:
    """Raises InvalidArgument if the size is below the minimum for a volume with this file system."""
    if size_bytes < MIN_SIZE_BYTES[file_system]:
        raise InvalidArgument(
            f"a volume with {file_system} needs a size of at least {human_bytes(MIN_SIZE_BYTES[file_system])}"
        )

"""The section ``settings`` of a swarm file, whose keys are named like the options of ``swarm update``. Pure."""

from __future__ import annotations

from copy import deepcopy
from typing import TYPE_CHECKING, Any, NamedTuple

from pyswarm.cli.commands.swarmfile import values
from pyswarm.cli.commands.swarmfile.values import (
    DURATION,
    SIZE,
    SWITCH,
    TEXT,
    TEXT_MAP,
    TEXTS,
    WHOLE,
    Bytes,
    Entry,
    Nanoseconds,
    Seconds,
)
from pyswarm.cli.composefile.syntax.shapes import MappingOf, Shape
from pyswarm.cli.composefile.syntax.shared import or_nothing
from pyswarm.cli.shared.json_objects import object_at
from pyswarm.common.docker.labels import UNDO_UNTIL_LABEL
from pyswarm.common.types.cluster import ALLOWED_AT_INIT, Cluster
from pyswarm.common.types.large_data import LargeBackups
from pyswarm.common.values import new_swarm
from pyswarm.common.values.durations import in_go_units, parse_duration

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Swarm, SwarmSpec


class Setting(NamedTuple):
    """A setting, with its dotted ``path`` in the answer to ``GET /swarm`` and its ``default`` in a new swarm.
    ``absent`` is the value that the answer leaves out, if that is not the default.
    """

    path: str
    shape: Shape
    default: Any
    absent: Any = None


_INTERVAL = values.text_as(lambda text: Seconds(-(-parse_duration(in_go_units(text)) // 10**9)))
_NEW = Cluster(id="")
_SPEC, _EXTRAS, _RAFT = _NEW.spec, _NEW.spec.pyswarm, _NEW.spec.raft
SETTINGS = {
    "default_addr_pool": Setting("DefaultAddrPool", TEXTS, list(_NEW.default_addr_pool)),
    "default_addr_pool_mask_length": Setting("SubnetSize", WHOLE, _NEW.subnet_size),
    "data_path_port": Setting("DataPathPort", WHOLE, _NEW.data_path_port),
    "labels": Setting("Spec.Labels", TEXT_MAP, {}),
    "autolock": Setting("Spec.EncryptionConfig.AutoLockManagers", SWITCH, False),
    "encrypted": Setting("Spec.Pyswarm.Encrypted", SWITCH, False),
    "ipv6_ports": Setting("Spec.Pyswarm.IPv6Ports", SWITCH, True, absent=False),
    "allow": Setting("Spec.Pyswarm.Policy.Allowed", TEXTS, list(ALLOWED_AT_INIT)),
    "allow_on": Setting("Spec.Pyswarm.Policy.Nodes", or_nothing(MappingOf(TEXTS)), {}),
    "acme_email": Setting("Spec.Pyswarm.Https.AcmeEmail", TEXT, ""),
    "acme_directory": Setting("Spec.Pyswarm.Https.AcmeDirectory", TEXT, ""),
    "acme_ca": Setting("Spec.Pyswarm.Https.AcmeCA", TEXT, ""),
    "trusted_proxy": Setting("Spec.Pyswarm.Https.TrustedProxies", TEXTS, []),
    "access_log": Setting("Spec.Pyswarm.Https.AccessLog", SWITCH, False),
    "volume_backup_every": Setting(
        "Spec.Pyswarm.VolumeBackupEvery", _INTERVAL, Seconds(new_swarm.BACKUP_EVERY_S), absent=0
    ),
    "large_backups": Setting(
        "Spec.Pyswarm.LargeBackups", values.choice(*(mode.value for mode in LargeBackups)), "on", absent="off"
    ),
    "large_data_bytes": Setting("Spec.Pyswarm.LargeDataBytes", SIZE, Bytes(_EXTRAS.large_data_bytes)),
    "volume_trash": Setting("Spec.Pyswarm.VolumeTrash", _INTERVAL, Seconds(_EXTRAS.volume_trash_s)),
    "drill_every": Setting("Spec.Pyswarm.DrillEvery", _INTERVAL, Seconds(0)),
    "image_check_every": Setting(
        "Spec.Pyswarm.ImageCheckEvery", _INTERVAL, Seconds(new_swarm.IMAGE_CHECK_EVERY_S), absent=0
    ),
    "saved_logs": Setting("Spec.Pyswarm.SavedLogs", _INTERVAL, Seconds(_EXTRAS.saved_logs_s)),
    "log_driver": Setting("Spec.TaskDefaults.LogDriver.Name", TEXT, ""),
    "log_opt": Setting("Spec.TaskDefaults.LogDriver.Options", TEXT_MAP, {}),
    "task_history_limit": Setting("Spec.Orchestration.TaskHistoryRetentionLimit", WHOLE, _SPEC.task_history_limit),
    "cert_expiry": Setting("Spec.CAConfig.NodeCertExpiry", DURATION, Nanoseconds(_SPEC.node_cert_expiry_ns)),
    "dispatcher_heartbeat": Setting(
        "Spec.Dispatcher.HeartbeatPeriod", DURATION, Nanoseconds(_SPEC.heartbeat_period_ns)
    ),
    "snapshot_interval": Setting("Spec.Raft.SnapshotInterval", WHOLE, _RAFT.snapshot_interval),
    "log_entries_for_slow_followers": Setting(
        "Spec.Raft.LogEntriesForSlowFollowers", WHOLE, _RAFT.log_entries_for_slow_followers
    ),
}
#: The settings that only ``swarm init`` sets.
FIXED_SETTINGS = tuple(key for key, setting in SETTINGS.items() if not setting.path.startswith("Spec."))


def settings_of(swarm: Swarm) -> Entry:
    """Returns all settings of a swarm."""
    found: Entry = {}
    for key, setting in SETTINGS.items():
        value: Any = swarm
        for name in setting.path.split("."):
            value = (value or {}).get(name)
        if value is None:
            value = setting.default if setting.absent is None else setting.absent
        found[key] = type(setting.default)(value)
    found["labels"].pop(UNDO_UNTIL_LABEL, None)
    return found


def swarm_spec(swarm: Swarm, settings: Entry) -> SwarmSpec:
    """Returns a copy of the swarm's spec with these settings."""
    changed = deepcopy(swarm)
    for key, value in settings.items():
        *parents, name = SETTINGS[key].path.split(".")
        object_at(changed, parents)[name] = deepcopy(value)
    if last_day := swarm["Spec"]["Labels"].get(UNDO_UNTIL_LABEL):
        changed["Spec"]["Labels"][UNDO_UNTIL_LABEL] = last_day
    return changed["Spec"]

"""Every kind of stored object and every setting is either in a swarm file, or left out for a reason.

A new kind or field fails here until it has a row.
"""

import json
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from msgspec.structs import fields

from pyswarm.cli.commands.swarmfile.load import SECTIONS
from pyswarm.cli.commands.swarmfile.settings import SETTINGS, settings_of, swarm_spec
from pyswarm.cli.commands.swarmfile.state import DEFAULTS
from pyswarm.common.types import Cluster, ClusterSpec, ConfigSpec, NetworkSpec, NodeSpec, SecretSpec, User
from pyswarm.common.types.backup_store import BackupStore
from pyswarm.common.types.network import IPAMConfig
from pyswarm.common.types.registry import RegistryLogin
from pyswarm.common.types.zone import ZoneSpec
from pyswarm.gateway.docker_json import specs, views
from pyswarm.manager.consensus.state.entry import KINDS

EXPORTED_KINDS = {
    "cluster": ("settings", "users", "backup_stores", "notifications", "registries"),
    "node": ("nodes",),
    "network": ("networks",),
    "secret": ("secrets",),
    "config": ("configs",),
    "service": ("services",),
    "zone": ("zones",),
}
LEFT_OUT_KINDS = {
    "The swarm makes them from services": "task certificate tag-record",
    "They are data or work on data, which backups carry": "volume backup foreign-backup operation baseline",
    "They belong to a stack or project": (
        "deployment deployment-file project-lock project-drills rehearsal declared-names"
    ),
}
#: The setting in the file for each field of the swarm's record.
EXPORTED_SETTINGS = {
    "default_addr_pool": "default_addr_pool",
    "subnet_size": "default_addr_pool_mask_length",
    "data_path_port": "data_path_port",
    "spec.labels": "labels",
    "spec.task_history_limit": "task_history_limit",
    "spec.heartbeat_period_ns": "dispatcher_heartbeat",
    "spec.node_cert_expiry_ns": "cert_expiry",
    "spec.log_driver": "log_driver log_opt",
    "spec.auto_lock_managers": "autolock",
    "spec.encrypted": "encrypted",
    "spec.raft.snapshot_interval": "snapshot_interval",
    "spec.raft.log_entries_for_slow_followers": "log_entries_for_slow_followers",
    "spec.pyswarm.policy.allowed": "allow",
    "spec.pyswarm.policy.nodes": "allow_on",
    "spec.pyswarm.https.acme_email": "acme_email",
    "spec.pyswarm.https.acme_directory": "acme_directory",
    "spec.pyswarm.https.acme_ca": "acme_ca",
    "spec.pyswarm.https.trusted_proxies": "trusted_proxy",
    "spec.pyswarm.https.access_log": "access_log",
    "spec.pyswarm.volume_backup_every_s": "volume_backup_every",
    "spec.pyswarm.large_backups": "large_backups",
    "spec.pyswarm.large_data_bytes": "large_data_bytes",
    "spec.pyswarm.ipv6_ports": "ipv6_ports",
    "spec.pyswarm.volume_trash_s": "volume_trash",
    "spec.pyswarm.drill_every_s": "drill_every",
    "spec.pyswarm.image_check_every_s": "image_check_every",
    "spec.pyswarm.saved_logs_s": "saved_logs",
}
_RECORD = "id version.index created_at updated_at"
#: For each type: its exported fields, and the other fields by the reason why they are left out. A field stands
#: for all fields below it.
FIELDS: dict[type, tuple[str, dict[str, str]]] = {
    Cluster: (
        " ".join(EXPORTED_SETTINGS)
        + " access.users registries backup_stores.stores backup_stores.read_only notifications.targets",
        {
            "Each swarm has its own identity and keys": (
                f"{_RECORD} spec.name join_tokens root_ca_cert root_ca_key unlock_key access.ca_cert "
                "access.ca_key backup_stores.recovery_key https_keys"
            ),
            "They belong to the swarm's root certificate": "spec.ca.force_rotate spec.ca.external_cas",
            "They have no effect": "spec.raft.keep_old_snapshots spec.raft.election_tick spec.raft.heartbeat_tick",
            "Two swarms must not share an etcd": "etcd_endpoints",
            "The swarm keeps them by itself": (
                "removed_nodes longest_cert_expiry_ns etcd_plan encrypts_disks root_rotation successors "
                "manager_format removed_volumes removed_standbys restored_at closed_paths has_marked_copies "
                "reserved_nodes access.formerly_limited backup_stores.was_key_shown"
            ),
            "They are the state of notifications": (
                "notifications.alerts notifications.queue notifications.silent_until "
                "notifications.reboot_silences notifications.pending notifications.image_summary"
            ),
        },
    ),
    NodeSpec: ("labels", {"They change with a host's upkeep": "name role availability pyswarm.drain_order"}),
    NetworkSpec: (
        "name labels internal attachable ipam options",
        {"There is one driver, and each swarm makes its own ingress network": "driver ingress"},
    ),
    IPAMConfig: ("subnet ip_range gateway auxiliary_addresses", {}),
    SecretSpec: ("name labels data templating", {}),
    ConfigSpec: ("name labels data templating", {}),
    User: (
        "name role stacks allowed volume_allowance_bytes domains secrets configs",
        {"Each swarm issues its own certificates": "certificate created_at expires_at"},
    ),
    BackupStore: ("name url credentials recovery_key", {"It is no setting": "created_at"}),
    RegistryLogin: ("registry username auth", {"It is no setting": "updated_at"}),
    ZoneSpec: ("provider secret_id server", {}),
}


def unlisted(struct: Any, listed: set[str], prefix: str = "") -> Iterator[str]:
    """Yields the dotted fields of a type that are not ``listed``, and takes the others out of that set."""
    for field in fields(struct):
        path = prefix + field.name
        if path in listed:
            listed.remove(path)
        elif isinstance(field.default, msgspec.Struct):
            yield from unlisted(type(field.default), listed, f"{path}.")
        else:
            yield path


def test_every_kind_of_object_is_exported_or_left_out() -> None:
    assert sorted([*EXPORTED_KINDS, *" ".join(LEFT_OUT_KINDS.values()).split()]) == sorted(KINDS)
    assert sorted(section for sections in EXPORTED_KINDS.values() for section in sections) == sorted(SECTIONS)


@pytest.mark.parametrize("struct", FIELDS, ids=lambda struct: struct.__name__)
def test_every_field_is_exported_or_left_out(struct: type) -> None:
    exported, left_out = FIELDS[struct]
    listed = set(" ".join([exported, *left_out.values()]).split())
    assert list(unlisted(struct, listed)) == []
    assert listed == set()


def test_the_file_has_exactly_the_listed_settings() -> None:
    assert sorted(" ".join(EXPORTED_SETTINGS.values()).split()) == sorted(SETTINGS)


def shown(spec: ClusterSpec) -> Any:
    return json.loads(json.dumps(views.swarm(Cluster(id="c", spec=spec), {})))


def test_the_defaults_are_those_of_a_new_swarm() -> None:
    assert settings_of(shown(specs.first_cluster_spec({}))) == DEFAULTS["settings"]


def test_every_setting_reaches_the_store_and_comes_back() -> None:
    others = {bool: lambda flag: not flag, list: lambda _: ["x"], dict: lambda _: {"x": "y"}, str: lambda _: "s3"}
    wanted = {
        key: others.get(type(setting.default), lambda number: number + 60)(setting.default)
        for key, setting in SETTINGS.items()
        if setting.path.startswith("Spec.")
    } | {"allow_on": {"device": ["node.role==worker"]}}
    present = specs.first_cluster_spec({})
    stored = specs.cluster_spec(swarm_spec(shown(present), wanted), present)
    assert settings_of(shown(stored)) == DEFAULTS["settings"] | wanted

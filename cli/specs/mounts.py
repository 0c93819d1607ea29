"""Parses the values of ``--mount``, and applies ``--mount-add`` and ``--mount-rm``, as Docker does."""

import csv
import os
from collections.abc import Callable, Iterable
from typing import Any

from pyswarm.cli.parsing.base import ParsedType
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.units import parse_size

Mount = dict[str, Any]

#: Options that may have no value, which means true.
_SWITCHES = ("readonly", "ro", "volume-nocopy", "bind-nonrecursive", "bind-create-src")
_RECURSIONS = {
    "enabled": "", "disabled": "NonRecursive", "writable": "ReadOnlyNonRecursive",
    "readonly": "ReadOnlyForceRecursive",
}  # fmt: skip
#: Types of mounts, each with the field for its options.
_PARTS = (("bind", "BindOptions"), ("volume", "VolumeOptions"), ("tmpfs", "TmpfsOptions"))


def parse_mount(text: str) -> Mount:
    """Parses ``type=volume,source=data,target=/data,...`` into the API's mount. Raises ValueError, mostly with
    Docker's message.
    """
    text = text.strip()
    if not text:
        raise ValueError("value is empty")
    try:
        fields = next(csv.reader([text]), [])
    except csv.Error as exc:
        raise ValueError(str(exc)) from exc
    mount: Mount = {"Type": "volume"}
    for field in fields:
        _set(mount, field)
    _check(mount)
    return mount


MOUNT = ParsedType("mount", parse_mount)


def _set(mount: Mount, field: str) -> None:
    """Applies one ``KEY[=VALUE]`` field of ``--mount`` to the mount. Raises ValueError."""
    key, has_value, value = field.partition("=")
    if key != key.strip():
        raise ValueError(f"invalid option '{key.strip()}' in '{field}': option should not have whitespace")
    if has_value and not value.strip():
        raise ValueError(f"invalid value for '{key}': value is empty")
    if value != value.strip():
        raise ValueError(f"invalid value for '{key}' in '{field}': value should not have whitespace")
    key = key.lower()
    if not has_value and key not in _SWITCHES:
        raise ValueError(f"invalid field '{field}' must be a key=value pair")
    set_option = _OPTIONS.get(key)
    if set_option is None:
        raise ValueError(f"unknown option '{key}' in '{field}'")
    set_option(mount, key, value if has_value else "true")


def _part(mount: Mount, name: str) -> dict[str, Any]:
    found: dict[str, Any] = mount.setdefault(name, {})
    return found


def _source(mount: Mount, _key: str, value: str) -> None:
    mount["Source"] = os.path.abspath(value) if value.startswith(".") else value


def _is_true(key: str, value: str) -> bool:
    if value not in ("true", "1", "false", "0"):
        raise ValueError(
            f"invalid value for '{key}': invalid boolean value (\"{value}\"): must be one of "
            '"true", "1", "false", or "0" (default "true")'
        )
    return value in ("true", "1")


def _recursive(mount: Mount, key: str, value: str) -> None:
    if value not in _RECURSIONS:
        raise ValueError(
            f'invalid value for {key}: {value} (must be "enabled", "disabled", "writable", or "readonly")'
        )
    if _RECURSIONS[value]:
        _part(mount, "BindOptions")[_RECURSIONS[value]] = True


def _deprecated(_mount: Mount, _key: str, _value: str) -> None:
    raise ValueError("bind-nonrecursive is deprecated, use bind-recursive=disabled instead")


def _pair(options: dict[str, str], text: str) -> None:
    key, _, value = text.partition("=")
    if key:
        options[key] = value


def _volume_label(mount: Mount, _key: str, value: str) -> None:
    _pair(_part(mount, "VolumeOptions").setdefault("Labels", {}), value)


def _volume_driver(mount: Mount, _key: str, value: str) -> None:
    _part(mount, "VolumeOptions").setdefault("DriverConfig", {})["Name"] = value


def _volume_option(mount: Mount, _key: str, value: str) -> None:
    driver = _part(mount, "VolumeOptions").setdefault("DriverConfig", {})
    _pair(driver.setdefault("Options", {}), value)


def _tmpfs_size(mount: Mount, key: str, value: str) -> None:
    try:
        _part(mount, "TmpfsOptions")["SizeBytes"] = parse_size(value)
    except ValueError:
        raise ValueError(f"invalid value for {key}: {value}") from None


def _tmpfs_mode(mount: Mount, key: str, value: str) -> None:
    if not 1 <= len(value) <= 11 or not set(value) <= set("01234567"):
        raise ValueError(f"invalid value for {key}: {value}")
    _part(mount, "TmpfsOptions")["Mode"] = int(value, 8)


def _field(name: str, convert: Callable[[str, str], Any], part: str = "") -> Callable[[Mount, str, str], None]:
    """Returns a function ``(mount, key, value)`` that converts the value of a ``--mount`` option with ``convert``,
    and stores it as the field ``name`` of the mount, or of its nested dict ``part``, such as ``BindOptions``.
    """

    def put(mount: Mount, key: str, value: str) -> None:
        (_part(mount, part) if part else mount)[name] = convert(key, value)

    return put


def _same(_key: str, value: str) -> str:
    return value


def _lower(_key: str, value: str) -> str:
    return value.lower()


_READ_ONLY = _field("ReadOnly", _is_true)
_TARGET = _field("Target", _same)
_OPTIONS: dict[str, Callable[[Mount, str, str], None]] = {
    "type": _field("Type", _lower),
    "source": _source,
    "src": _source,
    "target": _TARGET,
    "dst": _TARGET,
    "destination": _TARGET,
    "readonly": _READ_ONLY,
    "ro": _READ_ONLY,
    "consistency": _field("Consistency", _lower),
    "bind-propagation": _field("Propagation", _lower, "BindOptions"),
    "bind-recursive": _recursive,
    "bind-nonrecursive": _deprecated,
    "bind-create-src": _field("CreateMountpoint", _is_true, "BindOptions"),
    "volume-subpath": _field("Subpath", _same, "VolumeOptions"),
    "volume-nocopy": _field("NoCopy", _is_true, "VolumeOptions"),
    "volume-label": _volume_label,
    "volume-driver": _volume_driver,
    "volume-opt": _volume_option,
    "tmpfs-size": _tmpfs_size,
    "tmpfs-mode": _tmpfs_mode,
}


def _check(mount: Mount) -> None:
    """Raises ValueError for options that do not fit the mount's type or each other."""
    for kind, part in _PARTS:
        if mount["Type"] != kind and part in mount:
            raise ValueError(f"cannot mix '{kind}-*' options with mount type '{mount['Type']}'")
    bind = mount.get("BindOptions", {})
    needs = "to be specified in conjunction"
    for option, field in (("writable", "ReadOnlyNonRecursive"), ("readonly", "ReadOnlyForceRecursive")):
        if bind.get(field) and not mount.get("ReadOnly"):
            raise ValueError(f"option 'bind-recursive={option}' requires 'readonly' {needs}")
    if bind.get("ReadOnlyForceRecursive") and bind.get("Propagation") != "rprivate":
        raise ValueError(f"option 'bind-recursive=readonly' requires 'bind-propagation=rprivate' {needs}")


def changed_mounts(present: Iterable[Mount] | None, add: Iterable[Mount], remove: Iterable[str]) -> list[Mount]:
    """Returns a service's mounts after ``--mount-add`` and ``--mount-rm``. An added mount replaces the mount with
    the same target.

    The mounts are sorted as Docker sorts them, so that the same mounts give the same spec.
    """
    added: dict[str, Mount] = {}
    for mount in add:
        target = mount.get("Target", "")
        if target in added:
            raise CliError("duplicate mount target")
        added[target] = mount
    by_target = {mount.get("Target", ""): mount for mount in present or ()} | added
    gone = set(remove)
    kept = [mount for target, mount in by_target.items() if target not in gone]
    return sorted(kept, key=lambda mount: (mount.get("Source", ""), mount.get("Target", "")))

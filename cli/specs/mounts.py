"""Parses the values of ``--mount``, and applies ``--mount-add`` and ``--mount-rm``, as Docker does."""

from __future__ import annotations

import csv
import os
from collections.abc import Iterable
from typing import TYPE_CHECKING, Literal

from pyswarm.cli.parsing.base import ParsedType
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.units import parse_size

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import Driver, Mount


#: Options that may have no value, which means true.
_SWITCHES = ("readonly", "ro", "volume-nocopy", "bind-nonrecursive", "bind-create-src")
#: The field of ``BindOptions`` that each value of ``bind-recursive`` turns on. The value ``enabled`` has none.
RECURSION_FIELDS: dict[str, Literal["NonRecursive", "ReadOnlyNonRecursive", "ReadOnlyForceRecursive"]] = {
    "disabled": "NonRecursive",
    "writable": "ReadOnlyNonRecursive",
    "readonly": "ReadOnlyForceRecursive",
}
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
    if not _set_option(mount, key, value if has_value else "true"):
        raise ValueError(f"unknown option '{key}' in '{field}'")


def _set_option(mount: Mount, key: str, value: str) -> bool:
    """Puts the value of the option ``key`` into the mount, and returns whether there is such an option."""
    match key:
        case "type":
            mount["Type"] = value.lower()
        case "source" | "src":
            mount["Source"] = os.path.abspath(value) if value.startswith(".") else value
        case "target" | "dst" | "destination":
            mount["Target"] = value
        case "readonly" | "ro":
            mount["ReadOnly"] = _is_true(key, value)
        case "consistency":
            mount["Consistency"] = value.lower()
        case "bind-propagation":
            mount.setdefault("BindOptions", {})["Propagation"] = value.lower()
        case "bind-recursive":
            _set_recursion(mount, key, value)
        case "bind-nonrecursive":
            raise ValueError("bind-nonrecursive is deprecated, use bind-recursive=disabled instead")
        case "bind-create-src":
            mount.setdefault("BindOptions", {})["CreateMountpoint"] = _is_true(key, value)
        case "volume-subpath":
            mount.setdefault("VolumeOptions", {})["Subpath"] = value
        case "volume-nocopy":
            mount.setdefault("VolumeOptions", {})["NoCopy"] = _is_true(key, value)
        case "volume-label":
            _pair(mount.setdefault("VolumeOptions", {}).setdefault("Labels", {}), value)
        case "volume-driver":
            _driver(mount)["Name"] = value
        case "volume-opt":
            _pair(_driver(mount).setdefault("Options", {}), value)
        case "tmpfs-size":
            mount.setdefault("TmpfsOptions", {})["SizeBytes"] = _size_bytes(key, value)
        case "tmpfs-mode":
            mount.setdefault("TmpfsOptions", {})["Mode"] = _mode(key, value)
        case _:
            return False
    return True


def _set_recursion(mount: Mount, key: str, value: str) -> None:
    if value in RECURSION_FIELDS:
        mount.setdefault("BindOptions", {})[RECURSION_FIELDS[value]] = True
    elif value != "enabled":
        raise ValueError(
            f'invalid value for {key}: {value} (must be "enabled", "disabled", "writable", or "readonly")'
        )


def _driver(mount: Mount) -> Driver:
    """Returns the mount's volume driver, and adds an empty driver if the mount has none."""
    return mount.setdefault("VolumeOptions", {}).setdefault("DriverConfig", {})


def _size_bytes(key: str, value: str) -> int:
    try:
        return parse_size(value)
    except ValueError:
        raise ValueError(f"invalid value for {key}: {value}") from None


def _mode(key: str, value: str) -> int:
    if not 1 <= len(value) <= 11 or not set(value) <= set("01234567"):
        raise ValueError(f"invalid value for {key}: {value}")
    return int(value, 8)


def _is_true(key: str, value: str) -> bool:
    if value not in ("true", "1", "false", "0"):
        raise ValueError(
            f"invalid value for '{key}': invalid boolean value (\"{value}\"): must be one of "
            '"true", "1", "false", or "0" (default "true")'
        )
    return value in ("true", "1")


def _pair(options: dict[str, str], text: str) -> None:
    key, _, value = text.partition("=")
    if key:
        options[key] = value


def _check(mount: Mount) -> None:
    """Raises ValueError for options that do not fit the mount's type or each other."""
    for kind, part in _PARTS:
        if mount["Type"] != kind and part in mount:
            raise ValueError(f"cannot mix '{kind}-*' options with mount type '{mount['Type']}'")
    bind = mount.get("BindOptions", {})
    needs = "to be specified in conjunction"
    for option in ("writable", "readonly"):
        if bind.get(RECURSION_FIELDS[option]) and not mount.get("ReadOnly"):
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

"""Converts a service's ``volumes`` and ``tmpfs`` to the mounts of Docker's API, using the file's top-level
definitions of named volumes. Pure.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.convert.names import labelled, scoped
from pyswarm.cli.composefile.convert.optional import or_none
from pyswarm.cli.composefile.convert.volume_labels import check_cache_label, options_of
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.cli.shared.json_objects import without_keys
from pyswarm.cli.shared.units import parse_size
from pyswarm.cli.specs.mounts import RECURSION_FIELDS

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import BindOptions, Mount, TmpfsOptions, VolumeOptions


_PARTS = ("bind", "volume", "tmpfs")
_MODE = re.compile(r"[0-7]{1,4}")


def mounts(stack: str, key: str, service: Config, volumes: dict[str, Config]) -> list[Mount]:
    """Returns the API's mounts for the ``volumes`` and ``tmpfs`` of the service called ``key``. Raises
    InvalidValue.
    """
    check_cache_label(key, service)
    found = []
    for number, volume in enumerate(service.get("volumes", [])):
        try:
            found.append(_mount(stack, volume, volumes))
        except ValueError as exc:
            raise InvalidValue(str(exc), "services", key, "volumes", str(number)) from exc
    for text in service.get("tmpfs", []):
        try:
            found.append(_tmpfs(text))
        except ValueError as exc:
            raise InvalidValue(str(exc), "services", key, "tmpfs") from exc
    return found


def _mount(stack: str, volume: Config, volumes: dict[str, Config]) -> Mount:
    kind = volume.get("type", "") or "volume"
    if kind not in _PARTS:
        raise ValueError(f"volume type must be volume, bind or tmpfs, not {kind}")
    for part in _PARTS:
        if part != kind and part in volume:
            raise ValueError(f"{part} options are incompatible with type {kind}")
    source = volume.get("source", "")
    given = or_none(volume)
    mount: Mount = {
        "Type": kind,
        "Source": source,
        "Target": given["target"],
        "ReadOnly": given["read_only"],
        "Consistency": given["consistency"],
    }
    if kind == "bind":
        if not source:
            raise ValueError("invalid bind source, source cannot be empty")
        if "bind" in volume:
            mount["BindOptions"] = _bind_options(volume["bind"])
    elif kind == "tmpfs":
        if source:
            raise ValueError("invalid tmpfs source, source must be empty")
        if "tmpfs" in volume:
            mount["TmpfsOptions"] = _tmpfs_options(volume["tmpfs"])
    elif source:
        mount |= _named(stack, source, volume.get("volume", {}), volumes)
    return without_keys(mount, [name for name, value in mount.items() if value in (None, "")])


def _bind_options(given: Config) -> BindOptions:
    options: BindOptions = {"Propagation": given.get("propagation", "")}
    if given.get("create_host_path"):
        options["CreateMountpoint"] = True
    if field := RECURSION_FIELDS.get(given.get("recursive", "")):
        options[field] = True
    return options


def _tmpfs_options(given: Config) -> TmpfsOptions:
    options: TmpfsOptions = {"SizeBytes": int(given.get("size", 0))}
    if "mode" in given:
        options["Mode"] = given["mode"]
    if "options" in given:
        options["Options"] = given["options"]
    return options


def _named(stack: str, source: str, given: Config, volumes: dict[str, Config]) -> Mount:
    """Returns ``Source`` and ``VolumeOptions`` for the mount of a named volume: the volume's name in the swarm,
    the mount's own options, and, unless the volume is external, the labels and driver options with which a node
    creates it. Raises ValueError for an undefined volume.
    """
    if source not in volumes:
        raise ValueError(f'undefined volume "{source}"')
    volume = volumes[source]
    options: VolumeOptions = {}
    if "nocopy" in given:
        options["NoCopy"] = given["nocopy"]
    if "subpath" in given:
        options["Subpath"] = given["subpath"]
    if "external" in volume:
        return {"Source": volume["name"], "VolumeOptions": options}
    options["Labels"] = labelled(stack, volume.get("labels"))
    if (driver_options := options_of(source, volume)) or "driver" in volume or "driver_opts" in volume:
        options["DriverConfig"] = {"Name": volume.get("driver", ""), "Options": driver_options}
    return {"Source": scoped(stack, source, volume), "VolumeOptions": options}


def _tmpfs(text: str) -> Mount:
    """Parses ``PATH[:size=64m,mode=1770]`` into a tmpfs mount of the API. Raises ValueError."""
    target, _, given = text.partition(":")
    options: TmpfsOptions = {}
    for option in filter(None, given.split(",")):
        name, _, value = option.partition("=")
        if name == "size":
            options["SizeBytes"] = parse_size(value)
        elif name == "mode" and _MODE.fullmatch(value):
            options["Mode"] = int(value, 8)
        else:
            raise ValueError(f"invalid option {option} of {target}: there are size=SIZE and mode=OCTAL")
    mount: Mount = {"Type": "tmpfs", "Target": target}
    if options:
        mount["TmpfsOptions"] = options
    return mount

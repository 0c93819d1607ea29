"""Lists what each service mounts: its volumes, tmpfs and volumes_from, in one form. Pure."""

import posixpath
import re
from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.cli.shared.units import parse_size

#: The options that every tmpfs has anyway, and that are therefore accepted and dropped.
_TMPFS_DEFAULTS = ("", "defaults", "rw", "noexec", "nosuid", "nodev")
_TMPFS_OPTION = re.compile(r"exec|[ug]id=[0-9]{1,10}")
_MODE = re.compile(r"0?[0-7]{1,4}")


class Declared(NamedTuple):
    """A mount that a Compose file declares, in Compose's long syntax and with a normalized target.

    ``owner`` is the service that declares the mount, and ``keys`` is its position in the file, such as
    ``("services", "web", "volumes", "0")``.
    """

    mount: Config
    owner: str
    keys: tuple[str, ...]

    @property
    def target(self) -> str:
        """The path in the container."""
        return str(self.mount["target"])

    @property
    def is_writable(self) -> bool:
        """Whether the service may write to the mount."""
        return not self.mount.get("read_only")

    def error(self, message: str) -> InvalidValue:
        """Returns an error that points to where the mount is written in the file."""
        return InvalidValue(message, *self.keys)


def declared_mounts(name: str, services: Mapping[str, Config]) -> list[Declared]:
    """Returns all mounts of the service ``name``, including those that it gets through ``volumes_from``. Raises
    InvalidValue.
    """
    found: dict[str, Declared] = {}
    for declared in _own_mounts(name, services[name]):
        if found.setdefault(declared.target, declared) is not declared:
            raise declared.error(f"duplicate mount point: {declared.target}")
    # Of several services with a mount at one path, the last one counts.
    waiting = [(name, index, False) for index in range(len(services[name].get("volumes_from", ())))]
    seen = {name}
    while waiting:
        receiver, index, is_read_only = waiting.pop()
        other, _, mode = services[receiver]["volumes_from"][index].partition(":")
        if other not in services:
            text = "only the volumes of the project's services can be used: declare the volume as external"
            raise InvalidValue(text, "services", receiver, "volumes_from", str(index))
        if other in seen:
            continue
        seen.add(other)
        is_read_only = is_read_only or "ro" in mode.split(",")
        for declared in _own_mounts(other, services[other]):
            if declared.mount["type"] != "tmpfs":
                mount = {**declared.mount, "read_only": True} if is_read_only else declared.mount
                found.setdefault(declared.target, declared._replace(mount=mount))
        waiting += [(other, index, is_read_only) for index in range(len(services[other].get("volumes_from", ())))]
    return list(found.values())


def _own_mounts(name: str, service: Config) -> list[Declared]:
    """Returns the mounts that the service itself lists under ``volumes`` and ``tmpfs``. Raises InvalidValue."""
    found = []
    for key in ("volumes", "tmpfs"):
        for index, given in enumerate(service.get(key, ())):
            keys = ("services", name, key, str(index))
            try:
                found.append(Declared(_cleaned(given if key == "volumes" else _tmpfs(given)), name, keys))
            except ValueError as exc:
                raise InvalidValue(str(exc), *keys) from exc
    return found


def _cleaned(mount: Config) -> Config:
    """Returns the mount with a normalized target, and without the options of other mount types. Raises ValueError
    for an unsupported type or an invalid path.
    """
    kind, target = mount["type"], mount["target"]
    if kind not in ("bind", "volume", "tmpfs"):
        raise ValueError(f"the type {kind} is not supported in a swarm: there are bind, volume and tmpfs")
    if not target.startswith("/") or (target := posixpath.normpath("/" + target.lstrip("/"))) == "/":
        raise ValueError(f'invalid mount target "{mount["target"]}": it must be an absolute path other than /')
    if kind == "bind" and not mount.get("source", "").startswith("/"):
        raise ValueError(f'invalid bind source "{mount.get("source", "")}": it must be a path of Linux')
    # Compose leaves out the options of other types, such as z on a volume.
    return {key: mount[key] for key in ("type", "source", "read_only", kind) if key in mount} | {"target": target}


def _tmpfs(text: str) -> Config:
    """Parses ``PATH[:OPTION,...]``, with the options of mount(8), into a tmpfs mount in long form. Raises
    ValueError for an unsupported option.
    """
    target, _, given = text.partition(":")
    mount: Config = {"type": "tmpfs", "target": target, "tmpfs": {}}
    for option in given.split(","):
        name, _, value = option.partition("=")
        if name == "size" and not value.endswith("%"):
            mount["tmpfs"]["size"] = parse_size(value)
        elif name == "mode" and _MODE.fullmatch(value):
            mount["tmpfs"]["mode"] = int(value, 8)
        elif option == "ro":
            mount["read_only"] = True
        elif _TMPFS_OPTION.fullmatch(option):
            mount["tmpfs"].setdefault("options", []).append(option.split("="))
        elif option not in _TMPFS_DEFAULTS:
            raise ValueError(
                f"the option {option} of {target} is not supported in a swarm: "
                "there are size=BYTES, mode, uid, gid, ro and exec"
            )
    return mount

"""Checks a spec's mounts, as far as that is possible without looking at a host. Docker Swarm finds most of these
errors only on the node, once per task. Pure; error texts are Docker's where Docker has one."""

import posixpath
import re
from collections.abc import Callable
from typing import Final

from pyswarm.common.docker.secrets_configs import file_uses
from pyswarm.common.docker.templates import has_template
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import ContainerSpec, Mount, VolumeOptions
from pyswarm.manager.control.validate.labels import check_labels
from pyswarm.manager.control.validate.refusals import unsupported

#: A function that fills in the templates of a text. Its second argument says, for an error message, where the text
#: comes from.
Expand = Callable[[str, str], str]

MAX_MOUNTS: Final = 1_000
#: The names that the engine's driver ``local`` accepts. Their length is limited by that of a folder's name.
_NAME: Final = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]+")
_MAX_NAME: Final = 255
_PROPAGATIONS = ("", "private", "rprivate", "shared", "rshared", "slave", "rslave")
_OTHER_TYPES = ("image", "npipe", "cluster")


def check_mounts(spec: ContainerSpec, expand: Expand) -> None:
    """Raises InvalidArgument for too many mounts, or for the first mount that is invalid, is not supported, or has
    the same target as another mount, a secret or a config. ``expand`` fills in Go templates with the values of a
    made-up task.
    """
    if len(spec.mounts) > MAX_MOUNTS:
        raise InvalidArgument(
            f"ContainerSpec: {len(spec.mounts)} mounts are given, at most {MAX_MOUNTS} are allowed"
        )
    taken = {use.path: f"{use.kind} '{use.name}'" for use in file_uses(spec)}
    targets: set[str] = set()
    for mount in spec.mounts:
        target = _check_mount(mount, expand)
        if target in targets:
            raise InvalidArgument(f"ContainerSpec: duplicate mount point: {excerpt(mount.target)}")
        if target in taken:
            raise InvalidArgument(
                f"ContainerSpec: mount point {excerpt(mount.target)} is also the target of {taken[target]}"
            )
        targets.add(target)


def _check_mount(mount: Mount, expand: Expand) -> str:
    """Raises InvalidArgument for an invalid mount. Returns the normalized path at which the mount appears in the
    container.
    """
    if mount.type in _OTHER_TYPES:
        raise unsupported(f"the mount type {mount.type} is")
    if mount.type not in ("bind", "volume", "tmpfs"):
        raise InvalidArgument(f"invalid mount type: {excerpt(mount.type)}: it must be bind, volume or tmpfs")
    for name, options, kind in (
        ("BindOptions", mount.bind_options, "bind"),
        ("VolumeOptions", mount.volume_options, "volume"),
        ("TmpfsOptions", mount.tmpfs_options, "tmpfs"),
    ):
        if options is not None and mount.type != kind:
            raise InvalidArgument(f'invalid mount config for type "{mount.type}": it may not have {name}')
    target = _check_target(expand(mount.target, "a mount's target"))
    source = expand(mount.source, "a mount's source")
    if mount.type == "bind":
        _check_bind(mount, source)
    elif mount.type == "volume":
        _check_volume(mount.volume_options or VolumeOptions(), mount.source, source, expand)
    else:
        _check_tmpfs(mount, source)
    return target


def _check_target(target: str) -> str:
    if not target.startswith("/") or "\0" in target:
        raise InvalidArgument(f"invalid mount target, must be an absolute path: {excerpt(target)}")
    # normpath keeps two slashes at the beginning.
    path = "/" + posixpath.normpath(target).lstrip("/")
    if path == "/":
        raise InvalidArgument("invalid mount target: nothing can be mounted over the container's root")
    return path


def _check_bind(mount: Mount, source: str) -> None:
    if not source.startswith("/"):
        raise InvalidArgument(f"invalid bind mount source, must be an absolute path: {excerpt(source)}")
    options = mount.bind_options
    if options is None:
        return
    if options.propagation not in _PROPAGATIONS:
        raise InvalidArgument(f'invalid MountPropagation: "{excerpt(options.propagation)}"')
    read_only_ways = (options.read_only_non_recursive, options.read_only_force_recursive)
    if any(read_only_ways) and not mount.read_only:
        raise InvalidArgument("a bind mount's ReadOnlyNonRecursive and ReadOnlyForceRecursive need ReadOnly")
    if all(read_only_ways):
        raise InvalidArgument("a bind mount's ReadOnlyNonRecursive and ReadOnlyForceRecursive exclude each other")


def _check_volume(options: VolumeOptions, given: str, source: str, expand: Expand) -> None:
    if source.startswith("/"):
        raise InvalidArgument(f"invalid volume mount source, must not be an absolute path: {excerpt(source)}")
    driver = options.driver_config
    if source and (driver is None or driver.name in ("", "local")) and not has_template(given):
        _check_name(source)
    for key, value in options.labels.items():
        expand(value, f"volume label {excerpt(key)}")
    check_labels(options.labels, "a mount's volume")
    if options.subpath.startswith("/") or ".." in options.subpath.split("/"):
        raise InvalidArgument(f"invalid volume subpath {excerpt(options.subpath)}: it must lead into the volume")
    if driver is not None:
        for key, value in driver.options.items():
            expand(value, f"volume option {excerpt(key)}")


def _check_name(name: str) -> None:
    if len(name) > _MAX_NAME or not _NAME.fullmatch(name):
        raise InvalidArgument(
            f'invalid volume name "{excerpt(name)}": it must have 2 to {_MAX_NAME} of the characters '
            "a-z, A-Z, 0-9, _, . and -, the first a letter or a digit; "
            "the path of a host directory begins with /"
        )


def _check_tmpfs(mount: Mount, source: str) -> None:
    if source:
        raise InvalidArgument("invalid tmpfs source, source must be empty")
    options = mount.tmpfs_options
    if options is None:
        return
    if options.size_bytes < 0:
        raise InvalidArgument(f"invalid tmpfs size {options.size_bytes}: it must be 0 (no limit) or more")
    if not 0 <= options.mode <= 0o7777:
        raise InvalidArgument(f"invalid tmpfs mode {options.mode:o}: it must be from 0 to 7777")
    if any(not 1 <= len(option) <= 2 for option in options.options):
        raise InvalidArgument("invalid tmpfs option: it must be a name, or a name and a value")

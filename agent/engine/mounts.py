"""Translates mounts into the format of the engine's API. Pure."""

from typing import Any

from pyswarm.agent.engine.api import FileMount
from pyswarm.common.docker.labels import VOLUME_LABEL
from pyswarm.common.nodes.engine_support import PLAIN_TMPFS_OPTION
from pyswarm.common.types.container import BindOptions, Mount, TmpfsOptions, VolumeOptions


def file_mount(given: FileMount) -> dict[str, Any]:
    """Returns the entry of ``HostConfig.Mounts`` for a read-only bind mount. ``HostConfig.Binds`` is not used,
    because there the engine would create a missing source.
    """
    return {
        "Type": "bind",
        "Source": given.source,
        "Target": given.target,
        "ReadOnly": True,
        "BindOptions": {"Propagation": "rprivate"},
    }


def tmpfs_text(given: Mount) -> str:
    """Returns the options of a tmpfs mount as a value for ``HostConfig.Tmpfs``, or an empty string if the mount
    belongs in ``HostConfig.Mounts``.

    ``Tmpfs`` is needed for some options: an entry of ``Mounts`` accepts ``exec`` only from engine 27 on, and never
    an owner.
    """
    tmpfs = given.tmpfs_options or TmpfsOptions()
    options = ["=".join(option) for option in tmpfs.options]
    if not options or not all(map(PLAIN_TMPFS_OPTION.fullmatch, options)):
        return ""
    others = {
        "ro": given.read_only,
        f"size={tmpfs.size_bytes}": tmpfs.size_bytes,
        f"mode={tmpfs.mode:o}": tmpfs.mode,
    }
    return ",".join([*options, *(text for text, is_set in others.items() if is_set)])


def user_mount(given: Mount) -> dict[str, Any]:
    """Returns the entry of ``HostConfig.Mounts`` for a bind, volume or tmpfs mount that the service's spec asks
    for. The engine is never asked to create a bind mount's missing source, because the agent does that beforehand
    if the mount asks for it.
    """
    found: dict[str, Any] = {"Type": given.type, "Target": given.target, "ReadOnly": given.read_only}
    if given.source:
        found["Source"] = given.source
    if given.consistency:
        found["Consistency"] = given.consistency
    match given.type:
        case "bind":
            found["BindOptions"] = _bind(given.bind_options or BindOptions())
        case "volume":
            found["VolumeOptions"] = _volume(given.volume_options or VolumeOptions(), named=bool(given.source))
        case "tmpfs":
            found["TmpfsOptions"] = _tmpfs(given.tmpfs_options or TmpfsOptions())
    return found


def _bind(options: BindOptions) -> dict[str, Any]:
    # The engine's default is rslave for a source above or below its own directory, where it refuses rprivate.
    found: dict[str, Any] = {"Propagation": options.propagation} if options.propagation else {}
    for key, wanted in (
        ("NonRecursive", options.non_recursive),
        ("ReadOnlyNonRecursive", options.read_only_non_recursive),
        ("ReadOnlyForceRecursive", options.read_only_force_recursive),
    ):
        if wanted:
            found[key] = True
    return found


def _volume(options: VolumeOptions, *, named: bool) -> dict[str, Any]:
    found: dict[str, Any] = {"NoCopy": options.no_copy}
    labels = {**options.labels, VOLUME_LABEL: ""} if named else dict(options.labels)
    if labels:
        found["Labels"] = labels
    if options.subpath:
        found["Subpath"] = options.subpath
    if options.driver_config is not None:
        found["DriverConfig"] = {
            "Name": options.driver_config.name or "local",
            "Options": dict(options.driver_config.options),
        }
    return found


def _tmpfs(options: TmpfsOptions) -> dict[str, Any]:
    found: dict[str, Any] = {}
    if options.size_bytes:
        found["SizeBytes"] = options.size_bytes
    if options.mode:
        found["Mode"] = options.mode
    if options.options:
        found["Options"] = [list(option) for option in options.options]
    return found

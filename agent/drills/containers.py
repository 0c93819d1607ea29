"""Builds the engine's configuration of a drill's network and containers. Pure.

1. A copy gets only the fields of the spec that are listed here. A new field is left out until it is added.
2. A copy mounts only tmpfs, the drill's own volumes, and paths inside the drill's directory.
3. A copy has none of the spec's labels, and those of its image are empty, so that no other program acts on it.
4. A copy is on the sealed bridge only, has no name server but the engine's, and cannot forge packets. The
   copy of a sidecar is in the network namespace of another copy instead.
5. A copy has a memory limit, and is the first to be killed for lack of memory.
"""

import json
import posixpath
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeVar

import msgspec
from msgspec.structs import replace

from pyswarm.agent.engine import FileMount, LocalImage
from pyswarm.agent.engine.config import container_config
from pyswarm.agent.engine.mounts import user_mount
from pyswarm.agent.engine.versions import API
from pyswarm.common.docker.image_content import declared_volumes
from pyswarm.common.docker.image_volumes import added_volumes, clean_path, mounted_paths
from pyswarm.common.docker.ownership import DRILL_OBJECT_LABEL, DRILL_PREFIX
from pyswarm.common.docker.recorded_paths import is_below
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import Task, TaskSpec
from pyswarm.common.types.container import Mount, VolumeOptions
from pyswarm.common.types.drill_order import DrillService

S = TypeVar("S", bound=msgspec.Struct)

_TASK_FIELDS = ("id", "service_id", "service_name", "service_labels", "slot", "node_id")
_CONTAINER_FIELDS = (
    "image", "command", "args", "hostname", "env", "dir", "user", "groups", "tty", "open_stdin", "read_only",
    "init", "stop_signal", "secrets", "configs", "healthcheck", "capability_drop", "ulimits",
)  # fmt: skip
_HOST_FIELDS = ("shm_size_bytes", "secret_archives")
_TMPFS_FIELDS = ("type", "target", "read_only", "tmpfs_options")
#: Docker's default capabilities without NET_RAW. A service that drops all capabilities may add these again.
_CAPABILITIES = frozenset((
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE", "SETFCAP",
    "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
))  # fmt: skip
#: Traefik and Watchtower act on every container that does not opt out.
_LABELS = {
    DRILL_OBJECT_LABEL: "",
    "traefik.enable": "false",
    "com.centurylinklabs.watchtower.enable": "false",
}
#: A quarter of the weight that other containers have when they compete for the processors.
_CPU_SHARES = 256
_HIGHEST_OOM_SCORE = 1000


def engine_name(drill_id: str, part: str) -> str:
    """Returns the name in the engine of one of a drill's containers, volumes or networks."""
    return f"{DRILL_PREFIX}{drill_id}.{part}"


def network_config(name: str) -> dict[str, Any]:
    """Returns the body of the request that creates a sealed bridge. An internal bridge alone still reaches the
    host, which has an address on it.
    """
    return {
        "Name": name,
        "Driver": "bridge",
        "Internal": True,
        "EnableIPv6": False,
        "Options": {
            "com.docker.network.bridge.inhibit_ipv4": "true",
            "com.docker.network.bridge.enable_icc": "true",
        },
        "Labels": {DRILL_OBJECT_LABEL: ""},
    }


def allowed_part(task: Task) -> Task:
    """Returns the task with only the fields that a copy may have."""
    given = task.spec.container_spec
    container = replace(
        _only(given, _CONTAINER_FIELDS),
        mounts=tuple(_only(mount, _TMPFS_FIELDS) for mount in given.mounts if mount.type == "tmpfs"),
        capability_add=tuple(
            name for name in given.capability_add if name.upper().removeprefix("CAP_") in _CAPABILITIES
        ),
        privileges=_only(given.privileges, ("no_new_privileges",)),
    )
    spec = TaskSpec(
        container_spec=container,
        resources=_only(task.spec.resources, ("limits",)),
        pyswarm=_only(task.spec.pyswarm, _HOST_FIELDS),
    )
    return replace(_only(task, _TASK_FIELDS), spec=spec)


def _only(value: S, fields: Sequence[str]) -> S:
    return type(value)(**{name: getattr(value, name) for name in fields})


def new_volume(name: str, target: str, *, subpath: str = "", read_only: bool = False) -> Mount:
    """Returns the mount of a volume that the engine creates for the drill."""
    options = VolumeOptions(labels={DRILL_OBJECT_LABEL: ""}, subpath=subpath)
    return Mount(type="volume", source=name, target=target, read_only=read_only, volume_options=options)


def sealed(config: Mapping[str, Any], network: str, aliases: Sequence[str] = ()) -> dict[str, Any]:
    """Returns a container's configuration with the drill's labels, and with the settings that keep the container
    on the sealed bridge ``network``.
    """
    host = config["HostConfig"]
    return {
        **config,
        "Labels": {**config.get("Labels", {}), **_LABELS},
        "NetworkingConfig": {"EndpointsConfig": {network: {"Aliases": list(aliases)}}},
        "HostConfig": {
            **host,
            "NetworkMode": network,
            # The engine's resolver passes unknown names on to this address in the container, and not to the host.
            "Dns": ["127.0.0.1"],
            "DnsSearch": ["."],
            "CapDrop": [*host.get("CapDrop", ()), "NET_RAW"],
            # The engine's default driver may send logs to another host.
            "LogConfig": {"Type": "json-file", "Config": {"max-size": "1m", "max-file": "2"}},
            "OomScoreAdj": _HIGHEST_OOM_SCORE,
        },
    }


def joined(config: Mapping[str, Any], owner: str) -> dict[str, Any]:
    """Returns the result of ``sealed`` for a sidecar, which shares the network namespace of the drill's
    container ``owner``. The engine refuses such a container if it has network settings of its own.
    """
    host = {key: value for key, value in config["HostConfig"].items() if key not in ("Dns", "DnsSearch")}
    own = {key: value for key, value in config.items() if key not in ("NetworkingConfig", "Hostname")}
    return {**own, "HostConfig": {**host, "NetworkMode": f"container:{owner}"}}


def copy_config(
    task: Task,
    image: LocalImage,
    *,
    name: str,
    data: Sequence[Mount],
    files: Sequence[FileMount],
    directory: str,
    memory_bytes: int,
) -> dict[str, Any]:
    """Returns the configuration of the container ``name``, which is the copy of a task, for ``sealed``.

    ``data`` mounts the restored data and the caches, and ``files`` the secrets and configs. Raises
    FailedPrecondition if a mount's source is neither below the drill's ``directory`` nor a drill's volume.
    """
    config = container_config(allowed_part(task), (), API, files)
    host = config["HostConfig"]
    mounts = [*host.get("Mounts", ()), *map(user_mount, data)]
    taken = {clean_path(target) for target in (*(mount["Target"] for mount in mounts), *host.get("Tmpfs", ()))}
    # The engine would give these paths anonymous volumes, which nobody could tell from a user's.
    for number, path in enumerate(sorted(set(map(clean_path, declared_volumes(image.content))) - taken)):
        mounts.append(user_mount(new_volume(f"{name}.{number}", path)))
    for mount in mounts:
        if not _is_own(mount, directory):
            raise FailedPrecondition(f"the mount at {mount['Target']} is not the drill's own")
    _, _, image_config, _ = json.loads(image.content.text)
    return {
        **config,
        "Image": image.id,
        # A container cannot drop a label of its image.
        "Labels": dict.fromkeys(image_config.get("Labels") or (), ""),
        "HostConfig": {
            **host,
            "Mounts": mounts,
            "Memory": memory_bytes,
            "MemorySwap": memory_bytes,
            "CpuShares": _CPU_SHARES,
        },
    }


def require_same_volumes(service: DrillService, declared: Iterable[str]) -> None:
    """Raises FailedPrecondition if a newer image with the ``declared`` volumes would start without the service's
    data, as PostgreSQL 18 does after 17. Such a copy would be healthy, and its deployment would start empty.
    """
    paths, spec = set(map(clean_path, declared)), service.task.spec
    of_image = added_volumes(spec).keys()
    has_empty_volume = bool(paths - mounted_paths(spec.container_spec) - of_image)
    for path in service.volume_paths:
        if path not in paths and (path in of_image or has_empty_volume):
            raise FailedPrecondition(f"the newer image has no VOLUME at {path}, where the service has data")


def _is_own(mount: Mapping[str, Any], directory: str) -> bool:
    source = str(mount.get("Source", ""))
    if mount["Type"] == "bind":
        return is_below(posixpath.normpath(source), directory)
    if mount["Type"] == "volume":
        return source.startswith(DRILL_PREFIX) and "DriverConfig" not in mount["VolumeOptions"]
    return bool(mount["Type"] == "tmpfs")

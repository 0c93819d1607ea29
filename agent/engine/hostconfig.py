"""Builds the parts of a container's ``HostConfig`` for its resource limits, security options and devices. Pure."""

from collections.abc import Mapping, Sequence
from typing import Any

from pyswarm.common.types import ContainerSpec, ResourceRequirements, TaskSpec
from pyswarm.common.types.container import DeviceRate, HostOptions, Privileges, SELinuxContext
from pyswarm.common.types.node import GenericResource
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

#: Docker's own client turns this option into empty lists of paths; the engine does not know it.
_OPEN_PATHS = "systempaths=unconfined"
_NO_NEW_PRIVILEGES = ("no-new-privileges", "no-new-privileges=true", "no-new-privileges:true")


def limits(given: ResourceRequirements) -> dict[str, Any]:
    """Returns the ``HostConfig`` fields that limit memory, swap, CPU and the number of processes."""
    found: dict[str, Any] = {}
    if given.limits.memory_bytes:
        found["Memory"] = given.limits.memory_bytes
    if given.limits.nano_cpus:
        found["NanoCpus"] = given.limits.nano_cpus
    if given.limits.pids:
        found["PidsLimit"] = given.limits.pids
    if given.swap_bytes is not None:
        # The engine's number is memory and swap together.
        unlimited = given.swap_bytes < 0
        found["MemorySwap"] = -1 if unlimited else given.limits.memory_bytes + given.swap_bytes
    if given.memory_swappiness is not None and given.memory_swappiness >= 0:
        found["MemorySwappiness"] = given.memory_swappiness
    return found


def kernel_settings(spec: ContainerSpec) -> dict[str, Any]:
    """Returns the ``HostConfig`` fields for capabilities, ulimits and sysctls."""
    found: dict[str, Any] = {
        "CapAdd": list(spec.capability_add),
        "CapDrop": list(spec.capability_drop),
        "Sysctls": dict(spec.sysctls),
        "Ulimits": [{"Name": ulimit.name, "Soft": ulimit.soft, "Hard": ulimit.hard} for ulimit in spec.ulimits],
    }
    return {key: value for key, value in found.items() if value}


def has_net_admin(host_config: Mapping[str, Any]) -> bool:
    """Returns whether a container with this ``HostConfig`` has the capability NET_ADMIN. Dropping NET_ADMIN
    overrides adding ``ALL``, and a privileged container always has the capability.
    """
    added = _capability_names(host_config.get("CapAdd") or ())
    dropped = _capability_names(host_config.get("CapDrop") or ())
    granted = "NET_ADMIN" not in dropped if "ALL" in added else "NET_ADMIN" in added
    return granted or bool(host_config.get("Privileged"))


def _capability_names(capabilities: Sequence[str]) -> set[str]:
    """Returns the names of capabilities in upper case and without the prefix ``CAP_``."""
    return {name.upper().removeprefix("CAP_") for name in capabilities}


def confinement(privileges: Privileges, security_opt: Sequence[str]) -> dict[str, Any]:
    """Returns the ``HostConfig`` fields for seccomp, AppArmor, SELinux, no-new-privileges and masked paths. It
    combines the ``privileges`` of Docker's API with pyswarm's own ``security_opt``.
    """
    options = [option for option in security_opt if option not in (*_NO_NEW_PRIVILEGES, _OPEN_PATHS)]
    if privileges.no_new_privileges or any(option in _NO_NEW_PRIVILEGES for option in security_opt):
        options.append("no-new-privileges")
    if privileges.seccomp is not None:
        match privileges.seccomp.mode:
            case "unconfined":
                options.append("seccomp=unconfined")
            case "custom":
                options.append(f"seccomp={privileges.seccomp.profile.decode(errors='replace')}")
    if privileges.app_armor is not None and privileges.app_armor.mode == "disabled":
        options.append("apparmor=unconfined")
    if privileges.selinux_context is not None:
        options += _label_options(privileges.selinux_context)
    found: dict[str, Any] = {"SecurityOpt": options} if options else {}
    if _OPEN_PATHS in security_opt:
        found |= {"MaskedPaths": [], "ReadonlyPaths": []}
    return found


def _label_options(given: SELinuxContext) -> list[str]:
    if given.disable:
        return ["label=disable"]
    parts = {"user": given.user, "role": given.role, "type": given.type, "level": given.level}
    return [f"label={name}:{value}" for name, value in parts.items() if value]


def plain_options(spec: TaskSpec) -> dict[str, Any]:
    """Returns the ``HostConfig`` fields for the single-valued options of the task's ``spec`` that
    ``common.values.plain_options`` lists, such as ``--shm-size``. Their values are passed to the engine unchanged.
    Options that are not set, or that have no field in ``HostConfig``, are left out.
    """
    values = {option.engine_field: option.value_in(spec) for option in PLAIN_OPTIONS if option.engine_field}
    return {field: value for field, value in values.items() if value}


def with_disk_quota(config: Mapping[str, Any], limit_bytes: int) -> dict[str, Any]:
    """Returns a container's configuration with a hard quota for its writable layer."""
    return {**config, "HostConfig": {**config["HostConfig"], "StorageOpt": {"size": str(limit_bytes)}}}


def with_cpus_at_most(config: dict[str, Any], nano_cpus: int) -> dict[str, Any]:
    """Returns a container's configuration with its CPU limit capped at the host's ``nano_cpus``; unchanged if that
    is 0 (unknown). The engine refuses a higher limit, although the container could not reach it.
    """
    if not 0 < nano_cpus < config["HostConfig"].get("NanoCpus", 0):
        return config
    return {**config, "HostConfig": {**config["HostConfig"], "NanoCpus": nano_cpus}}


def devices(given: HostOptions) -> dict[str, Any]:
    """Returns the ``HostConfig`` fields that map host devices into a container, and that limit its block I/O
    rates.
    """
    found: dict[str, Any] = {
        "Devices": [
            {
                "PathOnHost": device.path_on_host,
                "PathInContainer": device.path_in_container or device.path_on_host,
                "CgroupPermissions": device.cgroup_permissions or "rwm",
            }
            for device in given.devices
        ],
        "BlkioDeviceReadBps": _rates(given.device_read_bps),
        "BlkioDeviceWriteBps": _rates(given.device_write_bps),
        "BlkioDeviceReadIOps": _rates(given.device_read_iops),
        "BlkioDeviceWriteIOps": _rates(given.device_write_iops),
    }
    return {key: value for key, value in found.items() if value}


def _rates(given: Sequence[DeviceRate]) -> list[dict[str, Any]]:
    return [{"Path": device.path, "Rate": device.rate} for device in given]


def resource_env(given: Sequence[GenericResource]) -> list[str]:
    """Returns the environment variables that tell a container which generic resources (Docker's user-defined
    resources of a node, such as GPUs) it was given, as Docker sets them: ``DOCKER_RESOURCE_GPU=g1,g2`` for named
    resources, or a number for counted resources.
    """
    values: dict[str, list[str]] = {}
    for resource in given:
        if (named := resource.named_resource_spec) is not None:
            values.setdefault(named.kind, []).append(named.value)
        elif (discrete := resource.discrete_resource_spec) is not None:
            values.setdefault(discrete.kind, []).append(str(discrete.value))
    return [f"DOCKER_RESOURCE_{kind.upper()}={','.join(found)}" for kind, found in values.items()]

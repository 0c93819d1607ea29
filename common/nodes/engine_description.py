"""Builds a node's description from the engine's ``GET /info``. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any

from pyswarm.common.docker.engine_settings import has_nftables
from pyswarm.common.nodes.engine_support import NOT_WITH_USERNS
from pyswarm.common.types import EngineDescription, NodeDescription, Platform, Resources
from pyswarm.common.types.node import (
    DiscreteGenericResource,
    GenericResource,
    NamedGenericResource,
    PluginDescription,
)

#: The kinds of plugins that tasks can need.
PLUGIN_TYPES = ("Volume", "Network", "Log")
#: The options that need a field of ``GET /info`` to be true.
_BY_FIELD = {
    "CpuCfsQuota": ("limit-cpu",),
    "CPUShares": ("cpu-shares",),
    "CPUSet": ("cpuset-cpus",),
    "MemoryLimit": ("limit-memory", "memory-reservation", "memory-swappiness"),
    "SwapLimit": ("memory-swap",),
}
#: The options whose lack ``GET /info`` shows only by a warning. The warnings differ between cgroup v2 and v1.
_BY_WARNING = {
    "blkio-weight": ("No io.weight support",),
    "device-read-bps": ("No io.max (rbps) support", "No blkio throttle.read_bps_device support"),
    "device-read-iops": ("No io.max (riops) support", "No blkio throttle.read_iops_device support"),
    "device-write-bps": ("No io.max (wbps) support", "No blkio throttle.write_bps_device support"),
    "device-write-iops": ("No io.max (wiops) support", "No blkio throttle.write_iops_device support"),
}


def description(info: Mapping[str, Any], *, hostname: str, api_version: str) -> NodeDescription:
    """Returns the description that a node reports to the managers (platform, resources, and the engine's version,
    labels and plugins), given the engine's ``GET /info``. ``hostname`` is the host's own name, as in Docker, and
    ``api_version`` is the API version that the agent uses.
    """
    return NodeDescription(
        hostname=hostname,
        platform=Platform(architecture=str(info.get("Architecture", "")), os=str(info.get("OSType", "linux"))),
        resources=Resources(
            nano_cpus=int(info.get("NCPU", 0)) * 1_000_000_000,
            memory_bytes=int(info.get("MemTotal", 0)),
            generic_resources=tuple(_generic_resources(info.get("GenericResources") or ())),
        ),
        engine=EngineDescription(
            engine_version=str(info.get("ServerVersion", "")),
            labels=dict(label.partition("=")[::2] for label in info.get("Labels") or ()),
            plugins=tuple(_plugins(info.get("Plugins") or {})),
            api_version=api_version,
            live_restore=bool(info.get("LiveRestoreEnabled")),
            has_nftables=has_nftables(info),
        ),
    )


def reported_as_lacking(info: Mapping[str, Any]) -> Iterator[str]:
    """Yields the names of the service options that the engine's ``GET /info`` shows to be unsupported."""
    for field, options in _BY_FIELD.items():
        if info.get(field) is False:
            yield from options
    warnings = {text.removeprefix("WARNING: ") for text in info.get("Warnings") or ()}
    yield from (option for option, texts in _BY_WARNING.items() if not warnings.isdisjoint(texts))
    if info.get("CgroupVersion") == "2":
        yield "memory-swappiness"
    if "SecurityOptions" in info:
        security = {text.partition(",")[0] for text in info["SecurityOptions"] or ()}
        if "name=seccomp" not in security:
            yield "seccomp=custom"
        if "name=selinux" not in security:
            yield "selinux"
        if "name=userns" in security:
            yield from NOT_WITH_USERNS


def _generic_resources(resources: Any) -> Iterator[GenericResource]:
    for resource in resources:
        if named := resource.get("NamedResourceSpec"):
            found = NamedGenericResource(kind=str(named.get("Kind", "")), value=str(named.get("Value", "")))
            yield GenericResource(named_resource_spec=found)
        elif counted := resource.get("DiscreteResourceSpec"):
            number = DiscreteGenericResource(kind=str(counted.get("Kind", "")), value=int(counted.get("Value", 0)))
            yield GenericResource(discrete_resource_spec=number)


def _plugins(given: Mapping[str, Any]) -> Iterator[PluginDescription]:
    for kind in PLUGIN_TYPES:
        for name in given.get(kind) or ():
            yield PluginDescription(type=kind, name=str(name))

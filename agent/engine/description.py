"""Builds a node's description from the engine's ``GET /info``. Pure."""

from collections.abc import Iterator, Mapping
from typing import Any

from pyswarm.common.types import EngineDescription, NodeDescription, Platform, Resources
from pyswarm.common.types.node import (
    DiscreteGenericResource,
    GenericResource,
    NamedGenericResource,
    PluginDescription,
)

#: The kinds of plugins that tasks can need.
PLUGIN_TYPES = ("Volume", "Network", "Log")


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
        ),
    )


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

"""Builds the request for a container that replaces one of Docker Compose's, when the swarm has failed to take a
project over and gives it back. Pure.

Giving it back connects the old containers to bridge networks that were created again. Engines from 25.0 to 29.2
keep a fixed MAC address with the connection, and accept one only when a container is created. There, a container
with such an address is created again with all its settings and volumes, and so are the containers that use its
network namespace.
"""

import posixpath
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from pyswarm.cli.deploy.move_in.record import OldContainer

#: From this version of the API, a MAC address belongs to the connection, and no longer to the container.
_MAC_PER_NETWORK_API = (1, 44)
#: From this version, ``network connect`` accepts a MAC address.
_CONNECTS_WITH_MAC_API = (1, 54)


def can_reconnect_with_mac(engine_api: str) -> bool:
    """Returns whether a container of an engine with this version of the API can keep its fixed MAC address when
    it is connected to a network again."""
    version = tuple(int(part) for part in engine_api.split("."))
    return not _MAC_PER_NETWORK_API <= version < _CONNECTS_WITH_MAC_API


def loses_mac_address(container: OldContainer, networks: Collection[str], engine_api: str) -> bool:
    """Returns whether connecting the container to these networks again would drop a fixed MAC address."""
    has_mac = any("MacAddress" in settings for name, settings in container.networks.items() if name in networks)
    return has_mac and not can_reconnect_with_mac(engine_api)


def network_owner_id(inspected: Mapping[str, Any]) -> str:
    """Returns the ID of the container whose network namespace an inspected container uses (``--network
    container:ID``), or an empty text.
    """
    kind, _, container_id = str(inspected["HostConfig"].get("NetworkMode", "")).partition(":")
    return container_id if kind == "container" else ""


def replacement_request(
    container: OldContainer, inspected: Mapping[str, Any], image: str, all_containers: Iterable[OldContainer]
) -> dict[str, Any]:
    """Returns the body of ``POST /containers/create`` for a container like the old one, with the same volumes."""
    names = {other.id: other.name for other in all_containers}
    config = {**inspected["Config"], "Image": image}
    config.pop("MacAddress", None)
    host_config = {**inspected["HostConfig"], "RestartPolicy": container.restart_policy}
    host_config["Mounts"] = _mounts_with_volume_names(inspected) or None
    # The containers that it refers to may be replaced too, and only their names stay.
    if owner_id := network_owner_id(inspected):
        host_config["NetworkMode"] = f"container:{names.get(owner_id, owner_id)}"
        config |= {"Hostname": "", "Domainname": "", "ExposedPorts": None}
    if sources := host_config.get("VolumesFrom"):
        references = (source.partition(":") for source in sources)
        host_config["VolumesFrom"] = [names.get(other, other) + colon + mode for other, colon, mode in references]
    return {**config, "HostConfig": host_config, "NetworkingConfig": {"EndpointsConfig": container.networks}}


def _mounts_with_volume_names(inspected: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Returns ``HostConfig.Mounts`` with the names of all anonymous volumes, which would otherwise start empty."""
    host_config = inspected["HostConfig"]
    volumes = {mount["Destination"]: mount for mount in inspected["Mounts"] if mount["Type"] == "volume"}
    for bind in host_config.get("Binds") or ():
        _, _, target_and_mode = bind.partition(":")
        volumes.pop(posixpath.normpath(target_and_mode.partition(":")[0]), None)
    mounts = []
    for mount in host_config.get("Mounts") or ():
        volume = volumes.pop(posixpath.normpath(mount["Target"]), None)
        mounts.append(mount if volume is None else {**mount, "Source": volume["Name"]})
    for target, volume in volumes.items():
        mounts.append({"Type": "volume", "Source": volume["Name"], "Target": target, "ReadOnly": not volume["RW"]})
    return mounts

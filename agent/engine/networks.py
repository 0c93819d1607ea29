"""Manages the engine's bridge networks that represent the cluster's overlay networks on this host, and the egress
network (``docker_gwbridge``), through which containers reach the outside.
"""

import asyncio
import ipaddress
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from aiodocker.containers import DockerContainer
from aiodocker.networks import DockerNetwork

from pyswarm.agent.engine.client import EngineClient, EngineRefusal
from pyswarm.agent.engine.container_info import info_of_listed
from pyswarm.agent.engine.endpoints import EGRESS
from pyswarm.agent.engine.errors import EngineError, NameConflict, NetworkBusy
from pyswarm.agent.engine.subnets import egress_ipam
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.labels import EGRESS_LABEL, NETWORK_LABEL
from pyswarm.common.docker.ownership import (
    cluster_network_of,
    is_network_of_project,
    is_own_egress,
    is_own_network,
)
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import abridged
from pyswarm.overlay.api import EGRESS_DEVICE, LocalNetwork, bridge_network_options

log = get_logger("engine")

_BRIDGE_OPTION = "com.docker.network.bridge.name"
#: The settings of a container's connection to a network that its creator has chosen.
_CHOSEN_SETTINGS = ("IPAMConfig", "Aliases", "Links", "DriverOpts", "MacAddress", "GwPriority")
#: An engine can lose count of a network's endpoints, and counts them again only when it starts (moby/moby#42119).
_STALE_ENDPOINTS = (
    ", although no container runs on it; if this lasts a minute, drain this node and restart its Docker Engine"
)


class LocalNetworks:
    """Creates and removes the engine's bridge networks that represent the cluster's overlay networks on this host,
    and the egress network. It finds the networks again in the engine by their labels or names, so the agent need
    not store the engine's IDs of them.
    """

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        # The engine creates networks one at a time anyway, and two concurrent calls would create a network twice.
        self._lock = asyncio.Lock()

    async def ensure(self, network: LocalNetwork, stack: str) -> None:
        """Makes sure that the engine has the network with these settings.

        It first removes pyswarm's networks that conflict with the new network, and an unused network of the same
        name that Docker Compose created for ``stack``. Raises NameConflict if any other network has the name, and
        NetworkBusy if a network that has to be removed is still in use.
        """
        async with self._lock:
            wanted = bridge_network_options(network)
            for shown in await self._list():
                owner = cluster_network_of(_labels(shown))
                if owner == network.network_id and has_wanted_settings(shown, network.name, wanted):
                    return
                if owner == network.network_id or (owner and conflicts_with(shown, network.name, wanted)):
                    log.info("removing an earlier network", network=shown["Name"], id=owner)
                    await self._delete(shown["Id"])
                elif not owner and shown["Name"] == network.name:
                    await self._remove_left_by_compose(shown, stack)
            labels = {NETWORK_LABEL: network.network_id}
            await self._create({**wanted, "Name": network.name, "Labels": labels, "CheckDuplicate": True})

    async def _remove_left_by_compose(self, shown: Mapping[str, Any], project: str) -> None:
        """Removes an unused network of that Compose project. Raises NameConflict for any other network."""
        name = shown["Name"]
        conflict = f"network {name}: the engine here has a network of its own with that name"
        is_of_project = is_network_of_project(_labels(shown), project)
        if containers := await self._foreign_containers(name):
            remedy = "remove those containers" if is_of_project else "give one of the two networks another name"
            raise NameConflict(f"{conflict}, which is used by {abridged(containers)}; {remedy}")
        if not is_of_project:
            raise NameConflict(
                f"{conflict}; remove that with "
                f"{quoted_command('docker', option('--host', self._client.url), 'network', 'rm', name)}"
            )
        await self._delete(shown["Id"])
        log.info("removed an unused network of Docker Compose", network=name)

    async def _foreign_containers(self, name: str) -> list[str]:
        """Returns the names of the standalone containers on a network, running or not. The engine itself refuses
        to remove a network only while running containers are on it.
        """
        return sorted(info.name for info in map(info_of_listed, await self._connected(name)) if not info.task_id)

    async def _connected(self, name: str) -> list[DockerContainer]:
        """Returns the containers on a network, running or not."""
        async with self._client.call("container_list"):
            found = await self._client.docker.containers.list(all=True, filters=json.dumps({"network": [name]}))
        # The filter also takes the name for the beginning of another network's ID.
        return [container for container in found if name in (container["NetworkSettings"]["Networks"] or ())]

    async def ensure_egress(self) -> None:
        """Makes sure that the egress network exists. A missing network is created with traffic between its
        containers disabled. An existing network of that name keeps its settings, except for its bridge's name.
        """
        async with self._lock:
            shown = next((network for network in await self._list() if network["Name"] == EGRESS), None)
            if shown is None:
                options = {_BRIDGE_OPTION: EGRESS_DEVICE, "com.docker.network.bridge.enable_icc": "false"}
                await self._create(
                    {
                        "Name": EGRESS,
                        "Driver": "bridge",
                        "IPAM": await egress_ipam(self._client, await self._list()),
                        "Options": options,
                        "Labels": {EGRESS_LABEL: ""},
                        "CheckDuplicate": True,
                    }
                )
            elif (shown.get("Options") or {}).get(_BRIDGE_OPTION) not in (EGRESS_DEVICE, EGRESS):
                await self._rename_egress_bridge(shown)

    async def _rename_egress_bridge(self, shown: Mapping[str, Any]) -> None:
        """Creates the egress network again with a bridge whose name the overlay's rules know, as the engine cannot
        rename a bridge. Does nothing while a container is connected to the network, running or not.
        """
        if await self._connected(EGRESS):
            return
        with suppress(NetworkBusy):  # Docker Swarm's ingress sandbox is on it, or a container since the check.
            await self._delete(shown["Id"])
            kept = {key: shown[key] for key in ("Name", "Driver", "IPAM", "EnableIPv6", "Labels")}
            options = {**(shown.get("Options") or {}), _BRIDGE_OPTION: EGRESS}
            await self._create({**kept, "Options": options, "CheckDuplicate": True})
            log.info("renamed the bridge of the egress network", bridge=EGRESS)

    async def connect(self, name: str, container_id: str, settings: Mapping[str, Any]) -> None:
        """Connects a container that does not run to the network ``name``."""
        async with self._client.call("network_connect"):
            # aiodocker's get() is avoided, because it makes the engine list everything that is on the network.
            network = DockerNetwork(self._client.docker, name)  # type: ignore[no-untyped-call]
            await network.connect({"Container": container_id, "EndpointConfig": dict(settings)})

    async def reconnect(self, container_id: str, connections: Mapping[str, Any]) -> None:
        """Connects a stopped container to those of pyswarm's networks that were made again since it last ran. The
        engine would look for their former IDs. ``connections`` is the container's ``NetworkSettings.Networks``.
        """
        if EGRESS in connections:
            await self.ensure_egress()
        for shown in await self._list():
            settings = connections.get(shown["Name"]) or {}
            if is_own_network(_labels(shown)) and settings.get("NetworkID") not in (None, "", shown["Id"]):
                chosen = {key: settings[key] for key in _CHOSEN_SETTINGS if settings.get(key)}
                await self.connect(shown["Name"], container_id, chosen)

    async def disconnect(self, name: str, container: str) -> None:
        """Disconnects a container, running or not; does nothing if it is not connected."""
        try:
            async with self._client.call("network_disconnect"):
                network = DockerNetwork(self._client.docker, name)  # type: ignore[no-untyped-call]
                await network.disconnect({"Container": container, "Force": True})
        except EngineRefusal as exc:
            if exc.status not in (403, 404) and "not connected" not in str(exc):
                raise

    async def remove(self, network_id: str) -> None:
        """Removes the engine's bridge network that represents the overlay network ``network_id`` on this host, if
        there is one.
        """
        async with self._lock:
            for shown in await self._list():
                if cluster_network_of(_labels(shown)) == network_id:
                    await self._delete(shown["Id"])

    async def remove_egress(self) -> None:
        """Removes the egress network (``docker_gwbridge``) if pyswarm created it and no standalone container is on
        it.
        """
        async with self._lock:
            for shown in await self._list():
                if not is_own_egress(_labels(shown)):
                    continue
                if await self._foreign_containers(shown["Name"]):
                    log.info("keeping the egress network, as containers use it", network=shown["Name"])
                    continue
                with suppress(NetworkBusy):  # A container may have been connected since the check.
                    await self._delete(shown["Id"])

    async def names(self) -> Sequence[str]:
        """Returns the names of the engine's networks that represent cluster networks."""
        return [shown["Name"] for shown in await self._list() if cluster_network_of(_labels(shown))]

    async def ids(self) -> Sequence[str]:
        """Returns the IDs of the cluster networks that have a bridge network in this engine."""
        owners = [cluster_network_of(_labels(shown)) for shown in await self._list()]
        return [owner for owner in owners if owner]

    async def _list(self) -> Sequence[Mapping[str, Any]]:
        async with self._client.call("network_list"):
            return await self._client.docker.networks.list()

    async def _create(self, body: dict[str, Any]) -> None:
        async with self._client.call("network_create"):
            await self._client.docker.networks.create(body)

    async def _delete(self, engine_id: str) -> None:
        try:
            async with self._client.call("network_remove"):
                network = await self._client.docker.networks.get(engine_id)
                await network.delete()
        except EngineRefusal as exc:
            if "has active endpoints" in str(exc):
                remedy = _STALE_ENDPOINTS if await self._is_known_to_be_empty(engine_id) else ""
                raise NetworkBusy(f"{exc}{remedy}") from exc
            if exc.status != 404:
                raise

    async def _is_known_to_be_empty(self, engine_id: str) -> bool:
        """Returns whether no container runs on a network, and False if the engine does not say."""
        try:
            async with self._client.call("container_list"):
                return not await self._client.docker.containers.list(filters=json.dumps({"network": [engine_id]}))
        except EngineError:
            return False


def _labels(shown: Mapping[str, Any]) -> Mapping[str, str]:
    return shown.get("Labels") or {}


def _ipam_configs(described: Mapping[str, Any]) -> Sequence[Mapping[str, str]]:
    """Returns a network's IPAM configurations, one for each subnet. One of them may be for IPv6."""
    return (described.get("IPAM") or {}).get("Config") or ()


def has_wanted_settings(shown: Mapping[str, Any], name: str, wanted: Mapping[str, Any]) -> bool:
    """Returns whether an existing network has the name, subnet, gateway and options that ``wanted`` asks for.

    The network may have further options: engines add the host's ``default-network-opts``, which may have changed
    since, and newer engines report more about each network.
    """
    (config,) = _ipam_configs(wanted)
    return (
        shown["Name"] == name
        and any(
            config["Subnet"] == c.get("Subnet") and config["Gateway"] == c.get("Gateway")
            for c in _ipam_configs(shown)
        )
        and wanted["Options"].items() <= (shown.get("Options") or {}).items()
    )


def conflicts_with(shown: Mapping[str, Any], name: str, wanted: Mapping[str, Any]) -> bool:
    """Returns whether an existing network (``shown``) prevents creating the ``wanted`` network, because it has the
    same name, the same bridge device or an overlapping subnet.
    """
    if shown["Name"] == name:
        return True
    if (shown.get("Options") or {}).get(_BRIDGE_OPTION) == wanted["Options"][_BRIDGE_OPTION]:
        return True
    (config,) = _ipam_configs(wanted)
    subnet = ipaddress.ip_network(config["Subnet"], strict=False)
    others = [ipaddress.ip_network(c["Subnet"], strict=False) for c in _ipam_configs(shown) if c.get("Subnet")]
    return any(subnet.version == other.version and subnet.overlaps(other) for other in others)

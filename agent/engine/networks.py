"""The engine's networks that represent cluster networks, and the host's egress network."""

import asyncio
import ipaddress
from collections.abc import Mapping, Sequence
from typing import Any

from aiodocker.networks import DockerNetwork

from pyswarm.agent.engine.client import EngineClient, EngineRefusal
from pyswarm.agent.engine.endpoints import EGRESS
from pyswarm.agent.engine.errors import NameConflict, NetworkBusy
from pyswarm.common.docker.foreign import COMPOSE_PROJECT_LABEL
from pyswarm.common.docker.labels import EGRESS_LABEL, NETWORK_LABEL
from pyswarm.common.runtime.log import get_logger
from pyswarm.overlay.api import EGRESS_DEVICE, LocalNetwork, bridge_network_options

log = get_logger("engine")

_BRIDGE_OPTION = "com.docker.network.bridge.name"


class LocalNetworks:
    """Creates and removes the engine's networks, found again by label, so that nothing about them is stored."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        # The engine creates networks one at a time anyway, and two concurrent calls would create a network twice.
        self._lock = asyncio.Lock()
        self._egress_seen = False

    async def ensure(self, network: LocalNetwork) -> None:
        """Makes sure that the network exists with exactly these settings. Removes an unused one of ours in its
        way, or the unused one of its name that Docker Compose has left."""
        async with self._lock:
            wanted = bridge_network_options(network)
            for shown in await self._list():
                owner = (shown.get("Labels") or {}).get(NETWORK_LABEL)
                if owner == network.network_id and is_as_made(shown, network.name, wanted):
                    return
                if owner == network.network_id or (owner and in_the_way(shown, network.name, wanted)):
                    log.info("removing an earlier network", network=shown["Name"], id=owner)
                    await self._delete(shown["Id"])
                elif not owner and shown["Name"] == network.name and not await self._remove_left(shown):
                    raise NameConflict(
                        f"network {network.name}: the engine here has a network of its own with that name; "
                        f"remove that with 'docker --host {self._client.url} network rm {network.name}'"
                    )
            labels = {NETWORK_LABEL: network.network_id}
            await self._create({**wanted, "Name": network.name, "Labels": labels, "CheckDuplicate": True})

    async def _remove_left(self, shown: Mapping[str, Any]) -> bool:
        """Removes a network of Docker Compose, unless containers run on it. Returns whether it is gone."""
        if COMPOSE_PROJECT_LABEL not in (shown.get("Labels") or {}):
            return False
        try:
            await self._delete(shown["Id"])
        except NetworkBusy:
            return False
        log.info("removed an unused network of Docker Compose", network=shown["Name"])
        return True

    async def ensure_egress(self, *, recreate: bool = False) -> None:
        """Makes sure that the network that leads out of the host exists. Containers do not see each other on it.
        With ``recreate`` the engine is asked even if it had the network, as somebody may have pruned it since."""
        if self._egress_seen and not recreate:
            return
        async with self._lock:
            if all(shown["Name"] != EGRESS for shown in await self._list()):
                options = {_BRIDGE_OPTION: EGRESS_DEVICE, "com.docker.network.bridge.enable_icc": "false"}
                await self._create(
                    {
                        "Name": EGRESS,
                        "Driver": "bridge",
                        "Options": options,
                        "Labels": {EGRESS_LABEL: ""},
                        "CheckDuplicate": True,
                    }
                )
            self._egress_seen = True

    async def connect(self, name: str, container_id: str, settings: Mapping[str, Any]) -> None:
        """Connects a container that has not been started."""
        try:
            async with self._client.call("network_connect"):
                # Without aiodocker's get(), for which the engine lists everything that is on the network.
                network = DockerNetwork(self._client.docker, name)  # type: ignore[no-untyped-call]
                await network.connect({"Container": container_id, "EndpointConfig": dict(settings)})
        except EngineRefusal as exc:
            self.refused(exc)
            raise

    def refused(self, exc: EngineRefusal) -> None:
        """Notes that a container was not connected or started, perhaps as somebody removed the network that leads
        out."""
        if exc.status == 404 and EGRESS in str(exc):
            self._egress_seen = False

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
        """Removes the local network of a cluster network."""
        async with self._lock:
            for shown in await self._list():
                if (shown.get("Labels") or {}).get(NETWORK_LABEL) == network_id:
                    await self._delete(shown["Id"])

    async def remove_egress(self) -> None:
        """Removes the network that leads out of the host, unless users' own containers are still on it."""
        async with self._lock:
            self._egress_seen = False
            for shown in await self._list():
                if EGRESS_LABEL in (shown.get("Labels") or {}):
                    try:
                        await self._delete(shown["Id"])
                    except NetworkBusy:
                        log.info("keeping the egress network, as containers use it", network=shown["Name"])

    async def names(self) -> Sequence[str]:
        """The engine's names of the networks that stand for cluster networks."""
        return [shown["Name"] for shown in await self._list() if NETWORK_LABEL in (shown.get("Labels") or {})]

    async def ids(self) -> Sequence[str]:
        """The ids of the cluster networks that have a local network here."""
        labels = [(shown.get("Labels") or {}).get(NETWORK_LABEL) for shown in await self._list()]
        return [label for label in labels if label]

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
                raise NetworkBusy(str(exc)) from exc
            if exc.status != 404:
                raise


def _configs(described: Mapping[str, Any]) -> Sequence[Mapping[str, str]]:
    """The subnets of a network, of which one may be for IPv6."""
    return (described.get("IPAM") or {}).get("Config") or ()


def is_as_made(shown: Mapping[str, Any], name: str, wanted: Mapping[str, Any]) -> bool:
    """Whether a network is what the engine makes of ``wanted``. It may have further options: engines add the
    host's ``default-network-opts``, which may have changed since, and newer engines report more of each
    network."""
    (config,) = _configs(wanted)
    return (
        shown["Name"] == name
        and any(
            config["Subnet"] == c.get("Subnet") and config["Gateway"] == c.get("Gateway") for c in _configs(shown)
        )
        and wanted["Options"].items() <= (shown.get("Options") or {}).items()
    )


def in_the_way(shown: Mapping[str, Any], name: str, wanted: Mapping[str, Any]) -> bool:
    """Whether the engine would refuse the new network because of this one."""
    if shown["Name"] == name:
        return True
    if (shown.get("Options") or {}).get(_BRIDGE_OPTION) == wanted["Options"][_BRIDGE_OPTION]:
        return True
    (config,) = _configs(wanted)
    ours = ipaddress.ip_network(config["Subnet"], strict=False)
    others = [ipaddress.ip_network(c["Subnet"], strict=False) for c in _configs(shown) if c.get("Subnet")]
    return any(ours.version == there.version and ours.overlaps(there) for there in others)

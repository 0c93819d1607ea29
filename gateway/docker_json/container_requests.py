"""Reads the requests that create a standalone container or connect it to a network. The types have only the fields
that the gateway uses or changes, and the JSON of a body keeps all other fields for the engine. Pure.
"""

from typing import Any

import msgspec

from pyswarm.common.types import Object
from pyswarm.gateway.docker_json.fields import Body, UnknownKeys, read


class _EndpointAddresses(Object, frozen=True):
    ipv4_address: str = ""
    ipv6_address: str = ""


class EndpointSettings(Object, frozen=True):
    """The settings of a container on one network."""

    ipam_config: _EndpointAddresses = _EndpointAddresses()
    aliases: tuple[str, ...] = ()
    driver_opts: dict[str, str] = {}
    mac_address: str = msgspec.field(default="", name="MacAddress")
    network_id: str = ""


class _HostConfig(Object, frozen=True):
    network_mode: str = ""
    dns: tuple[str, ...] = msgspec.field(default=(), name="Dns")


class _NetworkingConfig(Object, frozen=True):
    #: The JSON for ``read_endpoint``, by the network's name or ID.
    endpoints_config: dict[str, Any] = {}


class ContainerRequest(Object, frozen=True):
    """The body of ``POST /containers/create``."""

    hostname: str = ""
    labels: dict[str, str] = {}
    #: Clients of API versions before 1.44 give the MAC address here, and not in the endpoint's settings.
    mac_address: str = msgspec.field(default="", name="MacAddress")
    host_config: _HostConfig = _HostConfig()
    networking_config: _NetworkingConfig = _NetworkingConfig()


class _ConnectRequest(Object, frozen=True):
    container: str = ""
    endpoint_config: EndpointSettings = EndpointSettings()


def read_container(raw: Any) -> Body[ContainerRequest]:
    """Reads the JSON of a request to create a container."""
    return read(raw, ContainerRequest, "container config", UnknownKeys.KEPT)


def read_endpoint(raw: Any) -> Body[EndpointSettings]:
    """Reads the JSON of a container's settings on one network. None stands for the defaults."""
    return read(raw, EndpointSettings, "endpoint config", UnknownKeys.KEPT)


def read_connection(raw: Any) -> tuple[str, Body[EndpointSettings]]:
    """Reads the JSON of a request to connect a container. Returns the container's name or ID, and its settings."""
    sent = read(raw, _ConnectRequest, "request", UnknownKeys.KEPT)
    return sent.value.container, read_endpoint(sent.json.get("EndpointConfig"))

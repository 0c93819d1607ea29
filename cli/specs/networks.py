"""Parses the values of a service's ``--network``, looks up the networks' IDs, and applies changes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError, UsageError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import NetworkAttachmentConfig


class NetworkOption(NamedTuple):
    """A parsed value of ``--network``: the network's name, and the service's aliases, driver options and fixed
    address on it.

    The daemon checks which driver options exist.
    """

    name: str
    aliases: tuple[str, ...] = ()
    driver_options: Mapping[str, str] = {}
    address: str | None = None


def network_option(text: str) -> NetworkOption:
    """Parses a value of ``--network``: ``NAME``, or ``name=NAME,alias=ALIAS,ip=ADDRESS,driver-opt=KEY=VALUE``.
    Raises UsageError.
    """
    if "=" not in text:
        return NetworkOption(text)
    name, aliases, addresses = "", [], []
    options: dict[str, str] = {}
    for part in text.split(","):
        key, _, value = part.partition("=")
        if key == "name":
            name = value
        elif key == "alias":
            aliases.append(value)
        elif key == "ip":
            addresses.append(value)
        elif key == "driver-opt":
            option, has_value, setting = value.partition("=")
            if not option or not has_value:
                raise UsageError(f'invalid argument "{text}" for "--network" flag: invalid key value pair format')
            options[option] = setting
        else:
            raise UsageError(f'invalid argument "{text}" for "--network" flag: invalid field key {key}')
    if not name or not all(aliases) or not all(addresses) or len(addresses) > 1:
        raise UsageError(
            f'invalid argument "{text}" for "--network" flag: '
            "write NAME or name=NAME[,alias=ALIAS...][,driver-opt=KEY=VALUE...][,ip=ADDRESS]"
        )
    return NetworkOption(name, tuple(aliases), options, next(iter(addresses), None))


def network_attachment(client: Client, text: str) -> NetworkAttachmentConfig:
    """Returns the entry of a service's ``Networks`` for a value of ``--network``. It asks the daemon for the
    network's ID.
    """
    option = network_option(text)
    attachment: NetworkAttachmentConfig = {"Target": client.one("networks", option.name, scope="swarm")["Id"]}
    if option.aliases:
        attachment["Aliases"] = list(option.aliases)
    if option.driver_options:
        attachment["DriverOpts"] = dict(option.driver_options)
    if option.address:
        attachment["IPv4Address"] = option.address
    return attachment


def attachments(client: Client, given: tuple[str, ...]) -> list[NetworkAttachmentConfig]:
    """Returns a service's ``Networks`` for the values of ``--network``, sorted by the networks' IDs as Docker
    does.
    """
    return sorted((network_attachment(client, text) for text in given), key=_target)


def changed_attachments(
    client: Client, present: list[NetworkAttachmentConfig], add: tuple[str, ...], remove: tuple[str, ...]
) -> list[NetworkAttachmentConfig]:
    """Returns a service's ``Networks`` after ``--network-rm`` and ``--network-add``.

    Raises CliError for a network that does not exist, and for an added network that the service still has after
    the removals.
    """
    removed = {network_attachment(client, text)["Target"] for text in remove}
    networks = [network for network in present if network["Target"] not in removed]
    for text in add:
        added = network_attachment(client, text)
        if any(network["Target"] == added["Target"] for network in networks):
            raise CliError(f"service is already attached to network {text}")
        networks.append(added)
    return sorted(networks, key=_target)


def _target(attachment: NetworkAttachmentConfig) -> str:
    return attachment["Target"]

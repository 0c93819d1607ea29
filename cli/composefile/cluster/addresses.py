"""Translates the addresses in a project: ``ipv4_address``, and a network's subnet, gateway and range. Pure.

- A network with a subnet always gets a range, by default the whole subnet. So it can be told from a network of a
  release before 0.8, which ignored all of these keys but the subnet.
- A new network reserves the fixed addresses of all services, also of those that are not deployed yet.
- A value that cannot be applied is ignored with a notice, as earlier releases accepted it. But a fixed address
  that a service's settings refer to is refused, because that service would not work.
"""

import json
import re
from collections.abc import Collection, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.scheduling import replicas
from pyswarm.cli.composefile.cluster.values import picked
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.common.docker.labels import UNNEEDED_ADDRESSES_LABEL
from pyswarm.common.services.fixed_addresses import ONE_REPLICA_REASON, RESERVATION_PREFIX, why_unusable

#: The keys of a service whose values may contain another service's fixed address.
_USING_ADDRESSES = ("command", "dns", "entrypoint", "environment", "extra_hosts", "healthcheck", "labels")
#: Four numbers that may be an address. A port or a domain may follow them after a further dot.
_ADDRESS = re.compile(r"(?<![0-9.])[0-9]+(?:\.[0-9]+){3}")
POOL_KEYS = ("gateway", "ip_range")
#: The holder of an address that belongs to no service: a user's standalone container.
STANDALONE_CONTAINER = ""


class SwarmNetwork(NamedTuple):
    """What the swarm says about one of a project's networks. The defaults stand for a new network."""

    #: Why the network gets none of the files' addresses, or "" if it gets them.
    why_ignored: str = ""
    subnet: str = ""
    gateway: str = ""
    ip_range: str = ""
    #: Who has each address that is not free, by address. A service is given by its name in the swarm.
    holders: Mapping[str, str] = {}
    #: The end of a message, which says how to create the network again. Empty for an external network.
    advice: str = ""


def written_addresses(project: Project, key: str) -> dict[str, str]:
    """Returns the ``ipv4_address`` of each service that has one on the network ``key``, by service. Services that
    are not selected count too.
    """
    found = {}
    for name, service in project.all_services.items():
        if address := (service.get("networks", {}).get(key) or {}).get("ipv4_address"):
            found[name] = address
    return found


def add_addresses(project: Project, config: Config, known: Mapping[str, SwarmNetwork], notices: Notices) -> None:
    """Adds the address pools to the networks of the translated project ``config``, and the fixed addresses to its
    services. ``known`` is by the networks' keys in the files. Raises InvalidValue.
    """
    uses, selected_uses = _first_uses(project.all_services), _first_uses(project.model["services"])
    for key, translated in config["networks"].items():
        network = known.get(key, SwarmNetwork())
        if given := _first_pool(project, key, notices):
            pool = _pool(project, key, given, network, notices)
            translated["ipam"] = {"config": [pool]}
            network = network._replace(subnet=pool["subnet"], gateway=_gateway_of(pool))
        elif not translated.get("external"):
            network = SwarmNetwork(why_ignored=f"network {key} has no subnet under ipam")
        written = written_addresses(project, key)
        rivals = _rivals(project, written)
        for name, address in written.items():
            attached = config["services"].get(name, {}).get("networks", {}).get(key)
            if attached is None:
                continue
            why = network.why_ignored or _why_not_fixed(
                service_name(project.name, name), config["services"][name], address, rivals[address], network
            )
            is_needed = address in uses
            if not why:
                attached["fixed_address"] = address
                if not is_needed:
                    _mark_unneeded(config["services"][name]["deploy"]["labels"], address)
                if project.moved_in is not None and not project.moved_in.is_finished:
                    notices.declare("fixed-address", name)
                continue
            # Earlier releases looked only at the selected services, and what they deployed must stay deployable.
            if use := (selected_uses if network.why_ignored else uses).get(address):
                text = f"{use} needs this address, but {why}"
                raise InvalidValue(text, "services", name, "networks", key, "ipv4_address")
            notices.declare("ignored-address", name, key="ipv4_address", reason=why)


def _mark_unneeded(labels: dict[str, str], address: str) -> None:
    """Tells the managers, which do not know the files, that scaling may take the address from a service."""
    others = labels.get(UNNEEDED_ADDRESSES_LABEL)
    labels[UNNEEDED_ADDRESSES_LABEL] = f"{others},{address}" if others else address


def _first_pool(project: Project, key: str, notices: Notices) -> Config:
    """Returns the network's first entry under ``ipam.config`` that has an IPv4 subnet, or an empty dict. Adds a
    notice for each other subnet, and raises InvalidValue for an invalid subnet.
    """
    found: Config = {}
    declared = project.model["networks"][key]
    if declared.get("external"):
        return found
    for index, pool in enumerate(declared.get("ipam", {}).get("config", [])):
        if not pool.get("subnet"):
            for option in picked(pool, POOL_KEYS):
                notices.declare("ignored-address", f"network {key}", key=option, reason="it needs a subnet")
            continue
        try:
            subnet = ip_network(pool["subnet"], strict=False)
        except ValueError as exc:
            raise InvalidValue(str(exc), "networks", key, "ipam", "config", str(index), "subnet") from exc
        if subnet.version == 4 and not found:
            found = {**pool, "subnet": str(subnet)}
        else:
            notices.declare("further-subnet", f"network {key}", subnet=subnet)
    return found


def _pool(project: Project, key: str, given: Config, network: SwarmNetwork, notices: Notices) -> Config:
    """Returns the subnet, gateway, range and reserved addresses with which the network ``key`` is created.
    ``given`` is its entry under ``ipam.config``.
    """

    def ignore(option: str, reason: str) -> None:
        notices.declare("ignored-address", f"network {key}", key=option, reason=reason)

    subnet, fixed = given["subnet"], written_addresses(project, key)
    if network.why_ignored:
        for option in picked(given, POOL_KEYS):
            ignore(option, network.why_ignored)
        return {"subnet": subnet}
    pool = {"subnet": subnet, "ip_range": subnet}
    if gateway := given.get("gateway"):
        if why := why_unusable(gateway, subnet):
            ignore("gateway", f"{gateway} {why}")
        else:
            pool["gateway"] = gateway
    if given.get("ip_range"):
        span = _range_within(given["ip_range"], subnet)
        if span is None:
            ignore("ip_range", f"{given['ip_range']} is not a range within {subnet}")
        elif str(span) != network.ip_range and not _has_room(project, key, span, fixed):
            ignore("ip_range", f"{span} is too small, as each service also needs a virtual IP")
        elif network.ip_range == subnet and str(span) != subnet:
            # The range may have been too small for the services that the network was created with.
            ignore("ip_range", f"the network was deployed without it{network.advice}")
        else:
            pool["ip_range"] = str(span)
        # Docker takes the default gateway from the range, so a file may give the first address to a service.
        first = _gateway_of(pool)
        if span is not None and "gateway" not in pool and first in fixed.values():
            pool["gateway"] = str(max(span.network_address, IPv4Address(first)))
    owners = {text: name for name, text in fixed.items() if not why_unusable(text, subnet, _gateway_of(pool))}
    # The managers refuse a network that has no address left for a task.
    if owners and _free_count(IPv4Network(pool["ip_range"]), owners) > 0:
        pool["aux_addresses"] = {RESERVATION_PREFIX + name: text for text, name in owners.items()}
    return pool


def _gateway_of(pool: Config) -> str:
    return str(pool.get("gateway") or IPv4Network(pool["subnet"]).network_address + 1)


def _range_within(text: str, subnet: str) -> IPv4Network | None:
    """Parses an ``ip_range``. Returns None unless it is a part of the subnet."""
    try:
        span = IPv4Network(text, strict=False)
    except ValueError:
        return None
    return span if span.subnet_of(IPv4Network(subnet)) else None


def _free_count(span: IPv4Network, fixed: Collection[str]) -> int:
    """Returns how many addresses of a range are certainly left beside the ``fixed`` addresses, a gateway, and the
    range's first and last address.
    """
    return span.num_addresses - 3 - sum(not why_unusable(text, str(span)) for text in fixed)


def _has_room(project: Project, key: str, span: IPv4Network, fixed: Mapping[str, str]) -> bool:
    """Returns whether a range has addresses for the tasks and virtual IPs of the services on the network ``key``
    that are not among ``fixed``, and one more for an update.
    """
    needed = 1
    for name, service in project.all_services.items():
        if key in service.get("networks", {}) and name not in fixed:
            needed += 1 + replicas(service)
    return _free_count(span, fixed.values()) >= needed


def _rivals(project: Project, written: Mapping[str, str]) -> dict[str, list[str]]:
    """Returns, for each of the addresses that are ``written`` for a network, the services that ask for it and may
    run together.
    """
    found: dict[str, list[str]] = {address: [] for address in written.values()}
    for name, address in sorted(written.items()):
        # Services of different profiles may be alternatives that never run together.
        if not project.disabled.get(name, {}).get("profiles"):
            found[address].append(name)
    return found


def _why_not_fixed(
    name_in_swarm: str, translated: Config, address: str, rivals: Sequence[str], network: SwarmNetwork
) -> str:
    """Returns why a service cannot have the ``address`` on a network, or "". ``rivals`` are all services that ask
    for that address.
    """
    deploy = translated["deploy"]
    if deploy["mode"].startswith("global") or deploy.get("replicas", 1) > 1:
        return ONE_REPLICA_REASON
    if why := why_unusable(address, network.subnet or "0.0.0.0/0", network.gateway):
        return f"{address} {why}"
    if len(rivals) > 1:
        return f"{address} is given to {' and '.join(rivals)}"
    holder = network.holders.get(address)
    if holder == STANDALONE_CONTAINER:
        # The container keeps its address through ``down`` and ``up``, so the network's advice would not help.
        return f"{address} is in use by a standalone container"
    if holder is not None and holder != name_in_swarm:
        return f"{address} is in use by {holder}{network.advice}"
    return ""


def _first_uses(services: Mapping[str, Config]) -> dict[str, str]:
    """Returns, for each address in the settings of the ``services``, the path of the first setting that has it,
    such as ``services.web.dns``.
    """
    found: dict[str, str] = {}
    for name, service in services.items():
        for key, value in picked(service, _USING_ADDRESSES).items():
            for address in _ADDRESS.findall(json.dumps(value)):
                found.setdefault(address, f"services.{name}.{key}")
    return found

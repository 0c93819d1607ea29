"""The commands ``pyswarm network create``, ``ls``, ``inspect``, ``rm`` and ``prune``."""

from __future__ import annotations

import json
from collections.abc import Iterator
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Literal
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, is_confirmed, may_be_stale, pass_client, refused
from pyswarm.cli.shared.errors import DaemonError, UsageError
from pyswarm.cli.shared.key_values import pairs
from pyswarm.cli.shared.labels import warn_of_labels
from pyswarm.cli.shared.output import Row, each, emit, list_rows, natural, parse_filters, truncated_id, warn
from pyswarm.cli.shared.output import inspect as print_inspected

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import IPAMConfig, NetworkSpec

_COLUMNS = {
    "ID": "NETWORK ID", "Name": "NAME", "Driver": "DRIVER", "Scope": "SCOPE", "CreatedAt": "CREATED AT",
    "IPv6": "IPV6", "Internal": "INTERNAL", "Labels": "LABELS",
}  # fmt: skip
#: The daemon answers once the network's last tasks have stopped, and limits that wait by their grace periods.
_REMOVE_TIMEOUT_S = 24 * 3600.0


def _auxiliary(given: tuple[str, ...]) -> Iterator[tuple[str, dict[str, str]]]:
    """Parses ``--aux-address NAME=IP`` options, and yields for each the address and ``{name: address}``. Raises
    UsageError for a malformed option or a repeated name.
    """
    seen: set[str] = set()
    for text in given:
        name, _, addr = text.partition("=")
        if not name or not addr:
            raise UsageError(f'invalid argument "{text}" for "--aux-address" flag: write NAME=IP')
        if name in seen:
            raise UsageError(f"the aux-address {name} is given twice")
        seen.add(name)
        yield addr, {name: addr}


def _ipam(
    subnets: tuple[str, ...], ranges: tuple[str, ...], gateways: tuple[str, ...], auxiliary: tuple[str, ...]
) -> list[IPAMConfig]:
    """Returns the IPAM configuration for the options of ``network create``, with one entry for each subnet. The
    daemon validates it, as for every client.
    """
    if (gateways or ranges or auxiliary) and not subnets:
        raise UsageError("every ip-range, gateway or aux-address must have a corresponding subnet")
    config: list[IPAMConfig] = [{"Subnet": text} for text in subnets]

    def put(key: Literal["IPRange", "Gateway"], what: str, given: tuple[str, ...]) -> None:
        for text in given:
            entry = _entry_for(text, config)
            if key in entry:
                raise UsageError(f"cannot configure multiple {what} ({text}, {entry[key]}) on the same subnet")
            entry[key] = text

    put("IPRange", "ranges", ranges)
    put("Gateway", "gateways", gateways)
    for addr, named in _auxiliary(auxiliary):
        _entry_for(addr, config).setdefault("AuxiliaryAddresses", {}).update(named)
    return config


def _entry_for(text: str, config: list[IPAMConfig]) -> IPAMConfig:
    """Returns the IPAM entry whose subnet contains the address or range ``text``. If none does, returns the first
    entry, and the daemon reports the error.
    """
    return next((entry for entry in config if _within(text.partition("/")[0], entry["Subnet"])), config[0])


def _within(addr: str, subnet: str) -> bool:
    try:
        return ip_address(addr) in ip_network(subnet, strict=False)
    except ValueError:
        return False


@refused("config-from", "config-only!", "ipam-driver", "ipam-opt", "ipv6!", "scope")
@command(
    "create",
    "pyswarm network create -d overlay --attachable app\n"
    "pyswarm network create -d overlay --subnet 10.11.0.0/16 --gateway 10.11.0.1 back",
)
@click.argument("name", metavar="NETWORK")
@click.option("--attachable", is_flag=True, help="Enable manual container attachment")
@click.option(
    "--aux-address", multiple=True, metavar="NAME=IP", help="Addresses in use elsewhere, never allocated"
)
@click.option("-d", "--driver", default="bridge", show_default=True, help="overlay for a multi-host network")
@click.option("--gateway", multiple=True, help="IPv4 gateway for the subnet")
@click.option("--ingress", is_flag=True, help="Create the routing mesh network")
@click.option("--internal", is_flag=True, help="Restrict external access to the network")
@click.option("--ip-range", multiple=True, help="Allocate container IPs from a sub-range")
@click.option("--label", multiple=True, metavar="KEY=VALUE", help="Set metadata on a network")
@click.option("-o", "--opt", multiple=True, metavar="KEY=VALUE", help="Set driver specific options")
@click.option("--subnet", multiple=True, help="Subnet in CIDR format")
@pass_client
def create(
    client: Client,
    name: str,
    attachable: bool,
    aux_address: tuple[str, ...],
    driver: str,
    gateway: tuple[str, ...],
    ingress: bool,
    internal: bool,
    ip_range: tuple[str, ...],
    label: tuple[str, ...],
    opt: tuple[str, ...],
    subnet: tuple[str, ...],
) -> None:
    """Create a network."""
    body: NetworkSpec = {
        "Name": name,
        "CheckDuplicate": True,
        "Driver": driver,
        "Internal": internal,
        "Attachable": attachable,
        "Ingress": ingress,
        "IPAM": {"Driver": "default", "Config": _ipam(subnet, ip_range, gateway, aux_address)},
        "Options": pairs(opt),
        "Labels": pairs(label),
    }
    created = client.post("/networks/create", body)
    emit(created["Id"])
    if warning := created.get("Warning"):
        warn({"Warnings": [warning]})
    warn_of_labels(pairs(label), "network")
    if driver == "bridge" and (
        ignored := sorted(pairs(opt).keys() & {"encrypted", "transport", "isolate", "shared"})
    ):
        warn(
            None, [f"{name} is a local bridge, which ignores --opt {' and '.join(ignored)}: use --driver overlay"]
        )


@command("ls", "pyswarm network ls\npyswarm network ls --filter driver=overlay -q")
@click.option("-f", "--filter", "filters", multiple=True, help='Filter output ("driver=overlay")')
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("--no-trunc", is_flag=True, help="Do not truncate the output")
@click.option("-q", "--quiet", is_flag=True, help="Only display network IDs")
@pass_client
@may_be_stale
def ls(client: Client, filters: tuple[str, ...], form: str | None, no_trunc: bool, quiet: bool) -> None:
    """List networks."""
    networks = client.listed("networks", parse_filters(filters), whole="1")
    networks.sort(key=lambda n: natural(n["Name"]))
    if quiet:
        for network in networks:
            emit(truncated_id(network["Id"], no_trunc))
        return
    rows: list[Row] = [
        {
            "ID": truncated_id(n["Id"], no_trunc),
            "Name": n["Name"],
            "Driver": n["Driver"],
            "Scope": n["Scope"],
            "CreatedAt": n.get("Created", ""),
            "IPv6": str(n.get("EnableIPv6", False)).lower(),
            "Internal": str(n.get("Internal", False)).lower(),
            "Labels": ",".join(f"{k}={v}" for k, v in sorted((n.get("Labels") or {}).items())),
        }
        for n in networks
    ]
    list_rows(rows, _COLUMNS, form, ["ID", "Name", "Driver", "Scope"])


@command("inspect", "pyswarm network inspect app\npyswarm network inspect app --format '{{json .IPAM.Config}}'")
@click.argument("networks", metavar="NETWORK [NETWORK...]", nargs=-1, required=True)
@click.option("-f", "--format", "form", help="'json' or a Go template")
@click.option("-v", "--verbose", is_flag=True, help="Show the services on the network, and where their tasks are")
@pass_client
def inspect(client: Client, networks: tuple[str, ...], form: str | None, verbose: bool) -> None:
    """Display detailed information on one or more networks."""
    query = {"verbose": "true"} if verbose else {}
    print_inspected(networks, lambda ref: client.one("networks", ref, **query), form, "network")


@command("rm", "pyswarm network rm app back")
@click.argument("networks", metavar="NETWORK [NETWORK...]", nargs=-1, required=True)
@click.option("-f", "--force", is_flag=True, help="Do not error if the network does not exist")
@pass_client
def rm(client: Client, networks: tuple[str, ...], force: bool) -> None:
    """Remove one or more networks."""
    client = client.another(_REMOVE_TIMEOUT_S)

    def remove(ref: str) -> None:
        try:
            client.delete(f"/networks/{quote(ref, safe='')}")
        except DaemonError as exc:
            if not (force and exc.status == 404):
                raise

    each(networks, remove)


@command("prune", "pyswarm network prune\npyswarm network prune --force --filter until=24h")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@click.option("--filter", "filters", multiple=True, help='Provide filter values ("label=KEY", "until=24h")')
@pass_client
def prune(client: Client, force: bool, filters: tuple[str, ...]) -> None:
    """Remove the unused networks of the swarm and of this host."""
    wanted = parse_filters(filters)
    if not force:
        emit("WARNING! This will remove all custom networks not used by at least one container or service.")
        if not is_confirmed(client):
            return
    if deleted := client.post("/networks/prune", None, filters=json.dumps(wanted))["NetworksDeleted"]:
        emit("Deleted Networks:")
        for name in deleted:
            emit(name)
        emit("")

"""The command ``pyswarm compose port``, which prints the address at which a service's port is published."""

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.new_tasks import index_option, new_tasks
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit_lines

_ALL_ADDRESSES = "0.0.0.0"  # noqa: S104 - only printed


@command("port", "pyswarm compose port web 80\npyswarm compose port --protocol udp dns 53")
@click.argument("service", metavar="SERVICE")
@click.argument("private", metavar="PRIVATE_PORT", type=click.IntRange(0, 65535))
@index_option
@click.option("--protocol", default="tcp", metavar="PROTOCOL", help="tcp or udp [tcp]")
@pass_client
def port(client: Client, service: str, private: int, index: int | None, protocol: str) -> None:
    """Print the address at which a port is published. 0.0.0.0 stands for all addresses of all nodes."""
    snapshot, (task, *_) = new_tasks(client, service, index)
    found = next(deployed for deployed in snapshot.services.values() if deployed["ID"] == task["ServiceID"])
    node = snapshot.nodes[task["NodeID"]]["Status"].get("Addr") or snapshot.hostname(task)
    # The engine's choice of a host's port is reported only once the task is healthy.
    ports = [*task["Status"].get("PortStatus", {}).get("Ports", ()), *found["Endpoint"].get("Ports", ())]
    for entry in ports:
        if (entry["TargetPort"], entry["Protocol"]) == (private, protocol.lower()) and entry.get("PublishedPort"):
            address = entry.get("HostIP", "") if entry["PublishMode"] == "host" else _ALL_ADDRESSES
            if entry["PublishMode"] == "host" and address in ("", _ALL_ADDRESSES):
                address = node
            emit_lines([f"{address}:{entry['PublishedPort']}"])
            return
    published = ", ".join(dict.fromkeys(f"{entry['TargetPort']}/{entry['Protocol']}" for entry in ports))
    raise CliError(
        f"no port {private}/{protocol} for container {snapshot.name(task)}: {published or 'it has none'}"
    )

"""``pyswarm node ls``, ``inspect``, ``rm`` and ``ps``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.cli.shared.output import (
    each,
    emit,
    emit_lines,
    fail_with,
    list_rows,
    natural,
    parse_filters,
    warn,
)
from pyswarm.cli.shared.output import inspect as print_inspected
from pyswarm.cli.shared.units import human_bytes, shown_time
from pyswarm.cli.tasks.table import disk_not_writable, engine_down, print_tasks, task_options
from pyswarm.common.nodes.disk_error import DISK_NOT_WRITABLE

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Plugin, Task, TLSInfo
    from pyswarm.cli.api.types.specs import Resources

_COLUMNS = {
    "ID": "ID", "Self": "SELF", "Hostname": "HOSTNAME", "Status": "STATUS", "Availability": "AVAILABILITY",
    "ManagerStatus": "MANAGER STATUS", "EngineVersion": "ENGINE VERSION", "TLSStatus": "TLS STATUS",
}  # fmt: skip


def own_id(client: Client) -> str:
    """Returns the id of the node that the argument ``self`` stands for: the node of the daemon that answers. If
    the client has switched to another manager of a Docker context, it is the node with which the context was
    created. Raises CliError outside a swarm.
    """
    answering = client.get("/info")["Swarm"]["NodeID"]
    node_id = client.host.own_node_id or answering
    if not node_id:
        raise CliError("this node is not part of a swarm")
    return str(node_id)


def found_node(client: Client, ref: str) -> Node:
    """Fetches the node that ``ref`` names by id or name. ``self`` names the node of the daemon for which the
    client is configured.
    """
    return client.one("nodes", own_id(client) if ref == "self" else ref)


def shown_state(node: Node, *, in_table: bool) -> str:
    """Returns a node's state as Docker shows it, such as ``Ready``. With ``in_table``, adds in parentheses the
    first of these that applies: the node's disk is not writable, its Docker Engine is down, or it reports an error
    about its role. That error is shown as "address changed" if the node's address differs from its address as a
    manager, and otherwise as "role not changed".
    """
    state = node["Status"]["State"].capitalize()
    if in_table and disk_not_writable(node):
        return f"{state} ({DISK_NOT_WRITABLE})"
    if in_table and engine_down(node):
        return f"{state} (engine down)"
    if in_table and node["Status"].get("RoleError"):
        manager_addr = (node.get("ManagerStatus") or {}).get("Addr", "").rpartition(":")[0]
        has_moved = manager_addr not in ("", node["Status"].get("Addr", ""))
        return f"{state} ({'address changed' if has_moved else 'role not changed'})"
    return state


def _manager_status(node: Node, *, in_table: bool) -> str:
    """Returns ``Leader`` or a manager's reachability as Docker shows it; empty for a worker. With ``in_table``,
    adds ``(locked)`` if the manager waits for the unlock key.
    """
    manager = node.get("ManagerStatus") or {}
    status = "Leader" if manager.get("Leader") else manager.get("Reachability", "").capitalize()
    return f"{status} (locked)" if in_table and manager.get("Locked") else status


@command("ls", "pyswarm node ls\npyswarm node ls --format '{{.Hostname}} {{.Status}}'")
@click.option("-f", "--filter", "filters", multiple=True, help='Filter output ("name=h1", "role=manager")')
@click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
@click.option("-q", "--quiet", is_flag=True, help="Only display IDs")
@pass_client
@may_be_stale
def ls(client: Client, filters: tuple[str, ...], form: str | None, quiet: bool) -> None:
    """List nodes in the swarm."""
    nodes = client.listed("nodes", parse_filters(filters))
    nodes.sort(key=lambda n: natural(n["Description"]["Hostname"]))
    if quiet:
        for node in nodes:
            emit(node["ID"])
        return
    swarm = client.get("/info")["Swarm"]
    root = (swarm.get("Cluster") or {}).get("TLSInfo")
    in_table = form in (None, "", "table")
    rows: list[JsonObject] = []
    for node in nodes:
        mark = " *" if node["ID"] == (client.host.own_node_id or swarm["NodeID"]) else ""
        rows.append(
            {
                "ID": node["ID"] + (mark or "  ") if in_table else node["ID"],
                "Self": bool(mark),
                "Hostname": node["Description"]["Hostname"],
                "Status": shown_state(node, in_table=in_table),
                "Availability": node["Spec"]["Availability"].capitalize(),
                "ManagerStatus": _manager_status(node, in_table=in_table),
                "EngineVersion": node["Description"]["Engine"].get("EngineVersion", ""),
                "TLSStatus": _tls_status(node["Description"].get("TLSInfo"), root),
            }
        )
    shown = ["ID", "Hostname", "Status", "Availability", "ManagerStatus", "EngineVersion"]
    columns = {**_COLUMNS, "ID": "ID  "} if in_table else _COLUMNS
    list_rows(rows, columns, form, shown)


def _tls_status(info: TLSInfo | None, wanted: TLSInfo | None) -> str:
    if not info or not wanted:
        return "Unknown"
    return "Ready" if info == wanted else "Needs Rotation"


@command("inspect", "pyswarm node inspect self\npyswarm node inspect h1 --format '{{.Status.Addr}}'")
@click.argument("nodes", metavar="self|NODE [NODE...]", nargs=-1, required=True)
@click.option("-f", "--format", "form", help="'json' or a Go template")
@click.option("--pretty", is_flag=True, help="Print the information in a human friendly format")
@pass_client
def inspect(client: Client, nodes: tuple[str, ...], form: str | None, pretty: bool) -> None:
    """Display detailed information on one or more nodes."""
    if pretty:
        for ref in nodes:
            _print_pretty(found_node(client, ref))
        return
    print_inspected(nodes, lambda ref: found_node(client, ref), form, "node")


def _print_pretty(node: Node) -> None:
    description, manager = node["Description"], node.get("ManagerStatus")
    lines = [
        f"ID:\t\t\t{node['ID']}",
        *_labels("Labels", node["Spec"].get("Labels")),
        f"Hostname:\t\t{description['Hostname']}",
        f"Joined at:\t\t{shown_time(node['CreatedAt'])}",
        "Status:",
        f" State:\t\t\t{node['Status']['State'].capitalize()}",
        *([f" Message:\t\t{message}"] if (message := node["Status"].get("Message")) else []),
        *([f" Proxy Error:\t\t{error}"] if (error := node["Status"].get("ProxyError")) else []),
        f" Availability:\t\t{node['Spec']['Availability'].capitalize()}",
        *([f" Drain Order:\t\t{order}"] if (order := _drain_order(node)) else []),
        f" Address:\t\t{node['Status'].get('Addr', '')}",
        *([f" Public Address:\t{', '.join(addrs)}"] if (addrs := description.get("PublicAddrs")) else []),
    ]
    if manager:
        lines += [
            "Manager Status:",
            f" Address:\t\t{manager['Addr']}",
            f" Raft Status:\t\t{manager['Reachability'].capitalize()}",
            f" Leader:\t\t{'Yes' if manager.get('Leader') else 'No'}",
        ]
    lines += [
        "Platform:",
        f" Operating System:\t{description['Platform']['OS']}",
        f" Architecture:\t\t{description['Platform']['Architecture']}",
        *_resources(description.get("Resources") or {}),
        *_plugins(description["Engine"].get("Plugins") or []),
        f"Engine Version:\t\t{description['Engine'].get('EngineVersion', '')}",
        *_labels("Engine Labels", description["Engine"].get("Labels")),
        *_tls(description.get("TLSInfo") or {}),
    ]
    emit_lines(lines)


def _labels(title: str, labels: dict[str, str] | None) -> list[str]:
    given = sorted((labels or {}).items())
    return [f"{title}:", *(f" - {k}={v}" if v else f" - {k}" for k, v in given)] if given else []


def _drain_order(node: Node) -> str:
    return (node["Spec"].get("Pyswarm") or {}).get("DrainOrder", "")


def _resources(resources: Resources) -> list[str]:
    """Returns the lines of ``node inspect --pretty`` for a node's CPUs, memory and generic resources."""
    generic: dict[str, list[str]] = {}
    for resource in resources.get("GenericResources") or []:
        found = resource.get("DiscreteResourceSpec") or resource.get("NamedResourceSpec") or {}
        generic.setdefault(str(found.get("Kind", "")), []).append(str(found.get("Value", "")))
    return [
        "Resources:",
        f" CPUs:\t\t\t{resources.get('NanoCPUs', 0) // 10**9}",
        f" Memory:\t\t{human_bytes(resources.get('MemoryBytes', 0))}",
        *(f" {kind}:\t\t\t{', '.join(values)}" for kind, values in sorted(generic.items())),
    ]


def _plugins(plugins: list[Plugin]) -> list[str]:
    by_type: dict[str, list[str]] = {}
    for plugin in plugins:
        by_type.setdefault(plugin.get("Type", ""), []).append(plugin.get("Name", ""))
    lines = [f" {kind}:\t\t{', '.join(sorted(names))}" for kind, names in sorted(by_type.items())]
    return ["Plugins:", *lines] if lines else []


def _tls(info: TLSInfo) -> list[str]:
    if not info.get("TrustRoot"):
        return []
    return [
        "TLS Info:",
        " TrustRoot:",
        *info["TrustRoot"].rstrip("\n").split("\n"),
        "",
        f" Issuer Subject:\t{info.get('CertIssuerSubject', '')}",
        f" Issuer Public Key:\t{info.get('CertIssuerPublicKey', '')}",
    ]


@command("rm", "pyswarm node rm h4\npyswarm node rm --force h4")
@click.argument("nodes", metavar="NODE [NODE...]", nargs=-1, required=True)
@click.option("-f", "--force", is_flag=True, help="Force remove a node from the swarm")
@pass_client
def rm(client: Client, nodes: tuple[str, ...], force: bool) -> None:
    """Remove one or more nodes from the swarm."""
    flags = {"force": "1"} if force else {}
    each(nodes, lambda ref: warn(client.delete(f"/nodes/{quote(ref, safe='')}", **flags)))


@command("ps", "pyswarm node ps\npyswarm node ps h1 h2 --no-trunc")
@click.argument("nodes", metavar="[NODE...]", nargs=-1)
@task_options
@pass_client
def ps(
    client: Client,
    nodes: tuple[str, ...],
    filters: tuple[str, ...],
    **shown: Any,
) -> None:
    """List tasks running on one or more nodes, defaults to current node."""
    tasks: list[Task] = []
    errors = []
    for ref in nodes or ("self",):
        try:
            node_id = found_node(client, ref)["ID"]
        except DaemonError as exc:
            if exc.status != 404:
                raise
            errors.append(f"Error: No such node: {ref}")
            continue
        tasks += client.listed("tasks", {**parse_filters(filters), "node": [node_id]})
    if tasks or not errors:
        print_tasks(client, tasks, **shown)
    fail_with(errors)

"""``pyswarm node update``, ``promote``, ``demote`` and ``readmit``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.conflicts import retry_on_conflict
from pyswarm.cli.commands.node.commands import found_node
from pyswarm.cli.commands.node.promotion import wait_until_manager
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.key_values import pairs
from pyswarm.cli.shared.labels import warn_of_labels
from pyswarm.cli.shared.output import each, emit
from pyswarm.cli.specs.values import LABEL
from pyswarm.cli.tasks.progress.drain import tasks_on, wait_drained
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, NodeSpec, Task


def change_node(client: Client, ref: str, change: Callable[[NodeSpec], bool]) -> Node:
    """Reads a node, lets ``change`` edit its spec in place, and stores the spec if ``change`` returns True.
    Repeats this if the node was changed in between. Returns the node as it was read, but with the edited spec.
    """

    def attempt() -> Node:
        found = found_node(client, ref)
        spec = found["Spec"]
        if change(spec):
            client.post(f"/nodes/{found['ID']}/update", spec, version=str(found["Version"]["Index"]))
        return found

    return retry_on_conflict(attempt)


def _change_role(client: Client, refs: Sequence[str], role: str, done: str) -> None:
    def change(ref: str) -> str:
        message = f"Node {ref} is already a {role}."

        def put(spec: NodeSpec) -> bool:
            nonlocal message
            if spec["Role"] == role:
                return False
            spec["Role"], message = role, done.format(ref)
            return True

        before = change_node(client, ref, put)
        if role == "manager":
            wait_until_manager(client, before, ref)
        return message

    each(refs, change)


@command("promote", "pyswarm node promote h2 h3")
@click.argument("nodes", metavar="NODE [NODE...]", nargs=-1, required=True)
@pass_client
def promote(client: Client, nodes: tuple[str, ...]) -> None:
    """Promote one or more nodes to manager in the swarm.

    Waits until each counts for the quorum, and fails with the reason if one cannot.
    """
    _change_role(client, nodes, "manager", "Node {} promoted to a manager in the swarm.")


def _own_last(client: Client, refs: tuple[str, ...]) -> list[str]:
    """Returns the nodes to demote, ``refs``, in their order, but with the node of the daemon that answers at the
    end. Once that node is a worker, it cannot demote the others.
    """
    if len(refs) == 1:
        return list(refs)
    info = client.get("/info")
    node_id, hostname = info["Swarm"]["NodeID"], info.get("Name", "")
    return sorted(refs, key=lambda ref: ref in ("self", hostname) or node_id.startswith(ref))


@command("demote", "pyswarm node demote h2")
@click.argument("nodes", metavar="NODE [NODE...]", nargs=-1, required=True)
@pass_client
def demote(client: Client, nodes: tuple[str, ...]) -> None:
    """Demote one or more nodes from manager in the swarm."""
    _change_role(client, _own_last(client, nodes), "worker", "Manager {} demoted in the swarm.")


@command("readmit", "pyswarm node readmit h4")
@click.argument("nodes", metavar="NODE [NODE...]", nargs=-1, required=True)
@pass_client
def readmit(client: Client, nodes: tuple[str, ...]) -> None:
    """Readmit nodes whose certificates expired while they were offline.

    A node proves its identity with its existing key, and gets a new certificate within a minute. The permission
    expires after an hour.
    """

    def admit(ref: str) -> str:
        client.post(f"/pyswarm/nodes/{quote(ref, safe='')}/readmit")
        return f"Node {ref} gets a new certificate if it asks within the next hour."

    each(nodes, admit)


@command(
    "update",
    "pyswarm node update --availability drain --drain-order start-first --wait h2\n"
    "pyswarm node update --availability drain --move-data h2\n"
    "pyswarm node update --label-add disk=ssd h2",
)
@click.argument("node", metavar="NODE")
@click.option("--availability", type=click.Choice(["active", "pause", "drain"]), help="Availability of the node")
@click.option(
    "--drain-order",
    type=click.Choice(["start-first", "stop-first"]),
    help="Whether drained tasks stop before or after their replacements start; kept for later drains [stop-first]",
)
@click.option("--label-add", multiple=True, type=LABEL, metavar="KEY=VALUE", help="Add or update a node label")
@click.option("--label-rm", multiple=True, metavar="KEY", help="Remove a node label if exists")
@click.option("--move-data", is_flag=True, help="Take its tasks' volumes and its backups to other nodes first")
@click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
@click.option("--role", type=click.Choice(["worker", "manager"]), help="Role of the node")
@click.option("--wait", is_flag=True, help="Wait until a drained node is empty and its tasks run elsewhere")
@pass_client
def update(client: Client, node: str, quiet: bool, wait: bool, move_data: bool, **given: Any) -> None:
    """Update a node."""
    if wait and given["availability"] != "drain":
        raise UsageError("--wait goes with --availability drain")
    if move_data:
        if given["availability"] != "drain":
            raise UsageError("--move-data goes with --availability drain")
        # The operation drains the node, even if this command is interrupted.
        given["availability"] = None
    before: list[Task] = []

    def put(spec: NodeSpec) -> bool:
        _apply(spec, given)
        return True

    if wait:
        before = tasks_on(client, found_node(client, node))
    found = change_node(client, node, put)
    if given["role"] == "manager":
        wait_until_manager(client, found, node)
    warn_of_labels(pairs(given["label_add"]), "node")
    if move_data:
        follow(client, client.post(f"/pyswarm/nodes/{found['ID']}/drain"), quiet=quiet)
    emit(node)
    if given["drain_order"] and not move_data and found["Spec"]["Availability"] != "drain":
        click.echo(escaped(f"{node} is not being drained; its drain order is stored for the next drain"), err=True)
    if wait:
        wait_drained(client, found["ID"], node, before, Display(quiet))


def _apply(spec: NodeSpec, given: dict[str, Any]) -> None:
    """Applies the options of ``node update`` to a node's spec, in place. Raises CliError if a label to remove does
    not exist.
    """
    if given["availability"]:
        spec["Availability"] = given["availability"]
    if given["role"]:
        spec["Role"] = given["role"]
    if given["drain_order"]:
        spec["Pyswarm"] = {**(spec.get("Pyswarm") or {}), "DrainOrder": given["drain_order"]}
    present = {**(spec.get("Labels") or {}), **pairs(given["label_add"])}
    for key in given["label_rm"]:
        if key not in present:
            raise CliError(f"key {key} doesn't exist in node's labels")
        del present[key]
    spec["Labels"] = present

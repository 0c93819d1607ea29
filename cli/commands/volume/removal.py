"""``pyswarm volume rm`` and ``prune``, for the volumes of all nodes."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import TYPE_CHECKING
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.storage.trash import as_info, must_keep, showing_undo, warn_unless_kept
from pyswarm.cli.parsing.base import command, is_confirmed, pass_client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import each, emit, parse_filters, warn
from pyswarm.cli.shared.units import human_bytes
from pyswarm.common.services.volume_removal import may_prune, passes_prune_filters
from pyswarm.common.types import VolumePrune
from pyswarm.common.volumes.names import split_ref

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Volume


@command(
    "rm",
    "pyswarm volume rm h1/data\npyswarm volume rm --all-nodes --purge cache\npyswarm volume rm --deleted h1/data",
    help="Move one or more volumes to the trash of their node. A path is only forgotten: its files stay.",
)
@click.argument("refs", metavar="[NODE/]VOLUME [[NODE/]VOLUME...]", nargs=-1, required=True)
@click.option("-f", "--force", is_flag=True, help="Ignore missing volumes; give up data on lost nodes")
@click.option("--all-nodes", is_flag=True, help="Remove the volume of that name on every node that has one")
@click.option("--purge", is_flag=True, help="Delete the data at once, without the trash")
@click.option("--deleted", is_flag=True, help="Delete VOLUME or VOLUME@ID from the trash, and no other volume")
@pass_client
def rm(client: Client, refs: tuple[str, ...], force: bool, all_nodes: bool, purge: bool, deleted: bool) -> None:
    """Remove volumes. Services that kept data in them may then move to other nodes."""
    flags = {name: "1" for name, given in (("force", force), ("all", all_nodes)) if given}

    def remove(ref: str) -> None:
        node, name = split_ref(ref)
        if deleted:
            client.delete(f"/pyswarm/trash/{quote(name, safe='')}", node=node, **flags)
        elif purge:
            warn(client.post(f"/pyswarm/volumes/{quote(name, safe='')}/purge", None, node=node, **flags))
        else:
            body = must_keep(named[ref])
            warn(client.delete(f"/pyswarm/volumes/{quote(name, safe='')}", body, node=node, warnings="1", **flags))

    named = {} if deleted or purge else {ref: _named(client, ref) for ref in refs}
    volumes = [volume for found in named.values() for volume in found]
    warn_unless_kept(volumes)
    with showing_undo(client, volumes):
        each(refs, remove)


def _named(client: Client, ref: str) -> list[Volume]:
    """Returns the volumes that a reference means. The removal itself reports what is wrong with the reference."""
    node, name = split_ref(ref)
    with suppress(DaemonError):
        return client.get("/pyswarm/volumes", node=node, name=name)["Volumes"] if name else []
    return []


@command(
    "prune",
    "pyswarm volume prune\npyswarm volume prune --all --force --filter label=tier=test",
    help="Move volumes that no container uses and in which no service keeps data to the trash, on all nodes.",
)
@click.option("-a", "--all", "every", is_flag=True, help="Also remove named volumes, not just anonymous ones")
@click.option("-f", "--force", is_flag=True, help="Do not prompt for confirmation")
@click.option("--filter", "filters", multiple=True, help='Provide filter values ("label=KEY[=VALUE]")')
@click.option("--node", default="", help="Only prune this node")
@pass_client
def prune(client: Client, every: bool, force: bool, filters: tuple[str, ...], node: str) -> None:
    """Remove unused volumes after a confirmation."""
    wanted = {**parse_filters(filters), "all": [str(every).lower()]}
    volumes = _prunable(client, node, wanted, every=every)
    warn_unless_kept(volumes)
    if not force:
        which = "volumes" if every else "anonymous volumes"
        where = f"node {node}" if node else "all nodes"
        emit(f"WARNING! This will remove all {which} on {where} that are not used by a container or service.")
        if not is_confirmed(client):
            return
    with showing_undo(client, volumes):
        answer = client.post("/pyswarm/volumes/prune", must_keep(volumes), filters=json.dumps(wanted), node=node)
        warn(answer)
        if answer["VolumesDeleted"]:
            emit("Deleted Volumes:")
            for name in answer["VolumesDeleted"]:
                emit(name)
            emit("")
        emit(f"Total reclaimed space: {human_bytes(answer['SpaceReclaimed'])}")


def _prunable(client: Client, node: str, wanted: dict[str, list[str]], *, every: bool) -> list[Volume]:
    """Returns the volumes that a prune with these filters may remove. The managers may spare some of them."""
    filters = {"dangling": ["true"], "label": wanted.get("label", [])}
    order = VolumePrune(without=tuple(wanted.get("label!", ())), anonymous=not every)
    found = []
    for volume in client.get("/pyswarm/volumes", node=node, filters=json.dumps(filters))["Volumes"]:
        info = as_info(volume)
        if passes_prune_filters(order, info.name, info.labels) and may_prune(info, has_copies=False):
            found.append(volume)
    return found

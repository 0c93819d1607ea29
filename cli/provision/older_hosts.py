"""Refuses to install this release in a swarm that has a host older than the previous release. Pure.

The managers refuse such a host too, but only when they have been upgraded. Its tasks are then started elsewhere
while its containers still run. ``deploy/install.sh`` has the same rules, for what a host can see of its swarm.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.provision.checks import is_too_old, node_of, ssh_destination
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.types import NodeDescription

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node


def refuse_older_nodes(nodes: Sequence[Node], hosts: Iterable[ServerFacts] = ()) -> None:
    """Raises CliError, with the commands that lead through each release in between, if any of a swarm's nodes is
    older than the previous release. A node that is down counts with the release that it has reported last.

    ``hosts`` are those that the command has examined over SSH. What is installed there counts too.
    """
    examined = {node["ID"]: host for host in hosts if (node := node_of(host, nodes))}
    hostnames = {node["ID"]: node["Description"]["Hostname"] for node in nodes}
    releases: dict[str, str] = {}
    older, down = {}, []
    for node in nodes:
        if release := _older_release(node, examined.get(node["ID"])):
            ref = node_ref(node["ID"], hostnames, {})
            releases[ref] = release
            older[ref] = node
            if node["Status"]["State"] == "down":
                down.append(ref)
    if not older:
        return

    def arguments_for(chosen: Sequence[Node]) -> list[str]:
        """Returns the arguments with which ``swarm upgrade`` upgrades exactly these nodes."""
        destinations = [_destination(node, examined.get(node["ID"])) for node in chosen]
        return [] if destinations == [ssh_destination(node) for node in nodes] else destinations

    advice = previous_release.upgrade_advice(
        releases, lambda refs: arguments_for([older[ref] for ref in refs]), arguments_for(nodes)
    )
    if down:
        removal = quoted_command("pyswarm node rm", *down)
        advice += f". Before that, start the hosts that are down, or run {removal} if they are gone for good"
    raise CliError(f"nothing was changed, because {advice}")


def _older_release(node: Node, host: ServerFacts | None) -> str:
    """Returns the node's release if that is older than the previous release, or else an empty text."""
    if host is not None and is_too_old(host.release):
        return host.release
    description = msgspec.convert(node["Description"], NodeDescription)
    number = reported_format(description)
    # Release 0.1 reports no format either, but a node that has never connected has not even reported its engine.
    has_reported = number > 0 or bool(description.engine.engine_version)
    return previous_release.release_of(number) if has_reported and number < previous_release.FORMAT else ""


def _destination(node: Node, host: ServerFacts | None) -> str:
    """Returns the SSH destination that the user has named for a node, or else the stored one, or else a guess."""
    if host is not None:
        return host.name
    return ssh_destination(node) or f"root@{node['Status']['Addr']}"

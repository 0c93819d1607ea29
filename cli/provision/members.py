"""Finds, checks and unlocks the hosts of a swarm's nodes over SSH, for commands that restart their daemons."""

from __future__ import annotations

import hmac
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.commands.swarm.lock import read_unlock_key
from pyswarm.cli.provision import health
from pyswarm.cli.provision.checks import hostnames, node_of, ssh_destination
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.hosts import Hosts, report
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.command_lines import quoted_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node


def unlock_key(client: Client, timeout_s: float) -> str:
    """Asks the user for the swarm's unlock key, checks it, and returns it. Returns an empty text if the swarm has
    no autolock.

    If the client's manager is locked, this unlocks it. The managers know the key too, but asking makes sure that
    the user can unlock them if this command is interrupted. Raises CliError for a missing or wrong key.
    """
    is_locked = client.get("/info")["Swarm"]["LocalNodeState"] == "locked"
    if not is_locked and not _has_autolock(client):
        return ""
    key = read_unlock_key()
    if not key:
        raise CliError("the swarm has autolock: enter its unlock key, or pass it on standard input")
    if is_locked:
        client.post("/swarm/unlock", {"UnlockKey": key})
        health.wait_while(lambda: client.get("/info")["Swarm"]["Error"], timeout_s)
    elif not _is_unlock_key(client, key):
        raise CliError("nothing was changed, because that is not the swarm's unlock key")
    return key


def can_unlock(client: Client, key: str) -> bool:
    """Returns whether a manager that restarts now needs no key, or can be unlocked with this key."""
    return not _has_autolock(client) or _is_unlock_key(client, key)


def _has_autolock(client: Client) -> bool:
    return bool(client.get("/swarm")["Spec"]["EncryptionConfig"]["AutoLockManagers"])


def _is_unlock_key(client: Client, key: str) -> bool:
    return hmac.compare_digest(key.encode(), client.get("/swarm/unlockkey")["UnlockKey"].encode())


def known_destinations(nodes: Sequence[Node], command: str) -> list[str]:
    """Returns the stored SSH destinations of all the nodes.

    Raises CliError if a node has none. The error shows how to name the hosts to ``command``, such as ``pyswarm
    swarm upgrade``.
    """
    if unknown := [node for node in nodes if not ssh_destination(node)]:
        raise CliError(
            f"the SSH address of {hostnames(unknown)} is not known: name the hosts, as in "
            f"{quoted_command(command, 'root@HOST...')}"
        )
    return [ssh_destination(node) for node in nodes]


def check_members(
    hosts: Hosts, nodes: Sequence[Node], problems: Callable[[ServerFacts], Iterable[str]]
) -> dict[str, SshHost]:
    """Checks the hosts, which have been examined, and returns them by the IDs of their nodes.

    Raises CliError unless each host was reached, is a different one of the ``nodes``, and gets no message from
    the check ``problems``.
    """
    by_node: dict[str, SshHost] = {}
    for host, facts in hosts.facts.items():
        node = node_of(facts, nodes)
        if node is None:
            hosts.fail(host, ["it is not a node of this swarm"])
        elif node["ID"] in by_node:
            hosts.fail(host, [f"it is the same host as {by_node[node['ID']].name}"])
        else:
            by_node[node["ID"]] = host
            hosts.fail(host, problems(facts))
    hosts.stop_if_failed("nothing was changed")
    return by_node


def unlock(host: SshHost, key: str) -> None:
    """Unlocks the host's manager with the key, if it is locked. Does nothing if the key is empty."""
    if key and host.client.get("/info")["Swarm"]["LocalNodeState"] == "locked":
        report(host, "unlocking")
        host.client.post("/swarm/unlock", {"UnlockKey": key})

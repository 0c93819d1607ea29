"""Checks whether hosts may be rebooted: when ``node reboot`` starts, and again before each reboot.

The rules:

- A host must be a node of this swarm, and must run systemd. If the command talks to the local daemon, the host
  must not be that daemon's host.
- If the swarm has autolock, the command must have the current unlock key.
- A reboot may lose the quorum only if the user has accepted that at the start, by an answer or by ``--force``. A
  loss that was not foreseen at the start stops the command, also with ``--force``.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import read_with_retries
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.parsing.base import is_confirmed
from pyswarm.cli.provision.checks import hostnames, node_of
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.hosts import Hosts, report
from pyswarm.cli.provision.members import can_unlock, check_members
from pyswarm.cli.provision.reboot_plan import is_needed_for_quorum, why_quorum_forbids
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit
from pyswarm.common.text import escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node


class RebootChecks:
    """Checks whether hosts may be rebooted during one run of ``node reboot``.

    It remembers for which nodes the user has accepted a loss of the quorum at the start.
    """

    def __init__(self, client: Client, hosts: Hosts, unlock_key: str) -> None:
        self.unlock_key = unlock_key
        self._client = client
        self._hosts = hosts
        self._local_node_id = "" if client.host.endpoint.is_remote else str(client.get("/info")["Swarm"]["NodeID"])
        self._accepted_ids: set[str] = set()

    def check_all(self, nodes: Sequence[Node], *, force: bool) -> dict[str, SshHost]:
        """Checks that all hosts can be rebooted, and asks the user to confirm if a reboot would lose the quorum,
        unless ``force`` is set. Returns the hosts by the IDs of their nodes. Raises CliError if a check fails or
        the user declines.
        """
        self._hosts.examine()
        by_node = check_members(self._hosts, nodes, self._obstacles)
        needed = [node for node in nodes if node["ID"] in by_node and is_needed_for_quorum(node["ID"], nodes)]
        if needed:
            names = hostnames(needed)
            emit(escaped(f"The reboot of {names} loses the quorum: until the host is back, nothing is repaired."))
            if not force and not is_confirmed(self._client):
                raise CliError("nothing was rebooted")
        self._accepted_ids = {node["ID"] for node in needed}
        return by_node

    def check_again(self, host: SshHost, node_id: str) -> None:
        """Raises CliError if the host may no longer be rebooted."""
        facts = self._hosts.examine_again(host)
        reason = read_with_retries(
            lambda: self._why_not_now(facts, node_id), lambda text: report(host, f"manager: {text}")
        )
        if reason:
            raise CliError(f"{host.name} was not rebooted: {reason}")

    def _why_not_now(self, facts: ServerFacts, node_id: str) -> str:
        """Returns why the host must not be rebooted now, or an empty text if it may."""
        if obstacles := self._obstacles(facts):
            return obstacles[0]
        if not can_unlock(self._client, self.unlock_key):
            return "the swarm has got a new unlock key"
        # The nodes are read last, so that the least time passes between this answer and the reboot.
        nodes = self._client.listed("nodes")
        node = node_of(facts, nodes)
        if node is None or node["ID"] != node_id:
            return "it is no longer the same node of this swarm"
        return why_quorum_forbids(node_id, nodes, self._accepted_ids)

    def _obstacles(self, facts: ServerFacts) -> list[str]:
        """Returns a list with the reason why this command can never reboot the host, or an empty list."""
        if self._local_node_id and facts.node_id == self._local_node_id:
            return [
                "this command runs there, and would end with it: run it on your own machine or another manager"
            ]
        if not facts.has_systemd:
            return ["it does not run systemd: drain it, and reboot it yourself"]
        return []

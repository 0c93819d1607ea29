"""Waits until a promoted node is a manager. The daemon answers as soon as it has stored the role."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.common.command_lines import quoted_command

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node

#: How long a promotion may take. The node restarts its components, and its manager fetches the swarm's state.
TIMEOUT_S = 90.0
_POLL_S = 0.3


def wait_until_manager(client: Client, before: Node, ref: str, timeout_s: float = TIMEOUT_S) -> None:
    """Waits until a promoted node counts for the quorum. Raises CliError if the node reports a new error about its
    role, is demoted again, or is no manager after ``timeout_s``. For a worker that is down, only prints a warning.

    ``before`` is the node as it was before the promotion. An error that it had then does not end the wait, as the
    cause may have been fixed since.
    """
    if before["Status"]["State"] == "down" and "ManagerStatus" not in before:
        warn(None, [f"node {ref} is down; it becomes a manager when it is back"])
        return
    for node in polls(lambda: client.one("nodes", before["ID"]), _POLL_S, timeout_s, lambda _text: None):
        if "ManagerStatus" in node:
            return
        if node["Spec"]["Role"] != "manager":
            raise CliError(f"node {ref} was demoted before it became a manager")
        error = node["Status"].get("RoleError", "")
        if error not in ("", before["Status"].get("RoleError")):
            break
    reason = error or f"is no manager after {timeout_s:g} s: see 'pyswarm doctor' on it"
    demote = quoted_command("pyswarm node demote", ref)
    raise CliError(f"node {ref} {reason}. It keeps trying until you run {demote}")

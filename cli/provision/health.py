"""Checks a host after an installation or a join, with ``pyswarm doctor`` and a test of the overlay network, and
waits until its node is healthy.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.provision.checks import is_encrypted, why_disconnected, why_unhealthy, why_unreached
from pyswarm.cli.provision.hosts import report
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.types.netcheck import NetworkCheck

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node

DEFAULT_TIMEOUT_S = 120.0
_OVERLAY_TIMEOUT_S = 30.0
_POLL_S = 0.5


class Doctor:
    """Runs ``pyswarm doctor``, which checks a host's setup, on hosts over SSH. Prints each of a host's warnings
    and errors at most once, however often it runs there.
    """

    def __init__(self, expected: Sequence[str] = ()) -> None:
        self._shown: set[tuple[str, str]] = set()
        #: A finding that has one of these texts is left out, as the command deals with it.
        self._expected = expected

    def examine(self, host: SshHost, down_addrs: Sequence[str] = ()) -> None:
        """Runs ``pyswarm doctor``, which checks a host's setup, on the host, and prints the warnings and errors
        that were not printed before. Warnings that advise ``--advertise-addr`` are left out.

        Raises CliError if doctor fails or finds something broken. Errors about the managers at ``down_addrs``,
        which are known to be down, raise nothing.
        """
        report(host, "running doctor")
        code, lines = host.run("pyswarm doctor")
        findings = [line for line in lines if line.startswith(("broken: ", "warning: "))]
        has_findings = bool(findings)
        findings = [line for line in findings if not any(text in line for text in self._expected)]
        for line in findings:
            # The commands choose among several addresses themselves.
            is_solved = line.startswith("warning: ") and "--advertise-addr" in line
            if (host.name, line) not in self._shown and not is_solved:
                self._shown.add((host.name, line))
                report(host, line)
        broken = [line for line in findings if line.startswith("broken: ")]
        if code and not broken and not (has_findings and self._expected):
            raise CliError(" ".join(lines[-2:]))
        if not all(any(addr in line.split() for addr in down_addrs) for line in broken):
            raise CliError("doctor found something broken")


def wait_until_healthy(host: SshHost, manager: Client, node_id: str, timeout_s: float) -> Node:
    """Waits until the host says that it is connected and the managers say that its node is healthy, and returns
    the node.

    Raises CliError after the timeout.
    """
    node: Node = {}

    def problem() -> str:
        if reason := why_disconnected(host.client.get("/info")["Swarm"]):
            return reason
        node.update(manager.one("nodes", node_id))
        return why_unhealthy(node)

    if reason := wait_while(problem, timeout_s):
        raise CliError(f"not healthy after {timeout_s:g} s: {reason}")
    return node


def wait_while(problem: Callable[[], str], timeout_s: float) -> str:
    """Calls ``problem`` repeatedly until it returns an empty text or the timeout ends, and returns its last
    result.

    An error of the daemon or of the connection counts as a problem, so the wait outlasts a daemon's restart.
    """
    for _ in rounds(_POLL_S, timeout_s):
        try:
            reason = problem()
        except (DaemonError, NoDaemon) as exc:
            reason = str(exc)
        if not reason:
            break
    return reason


def check_overlay(manager: Client, node_id: str = "") -> None:
    """Raises CliError if, after 30 seconds of retries, containers on a node still do not reach another node. Nodes
    that do not answer the check are left out.

    If ``node_id`` is empty, all nodes are checked. A successful join proves only that TCP works, and the overlay
    uses UDP.
    """

    def problem() -> str:
        return why_unreached(msgspec.convert(manager.get("/pyswarm/networks/check"), NetworkCheck), node_id)

    if reason := wait_while(problem, _OVERLAY_TIMEOUT_S):
        swarm = manager.get("/swarm")
        port = swarm["DataPathPort"]
        ports = f"ports {port} and {port + 1}" if is_encrypted(swarm) else f"port {port}"
        raise CliError(f"{reason}: open the UDP {ports} between the hosts")

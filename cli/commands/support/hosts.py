"""Collects the hosts' reports, with their logs and checks, for ``pyswarm support``: through the swarm, from this
host itself, or over SSH.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.endpoint import DAEMON_DATA_DIRECTORY, DEFAULT_SOCKET, DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.commands.support.failure_records import readable_records
from pyswarm.cli.commands.support.state import SwarmAnswers, in_parallel
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.node_refs import node_ref
from pyswarm.common.errors import Unavailable
from pyswarm.common.nodes.host_report import (
    DENIED_FILE,
    FAILURES_FILE,
    collect_report,
    files_in,
    hostname_in,
    report_script,
)

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node

_PATH = "/pyswarm/support"
#: The files by which a daemon's run directory is known, also after the daemon has crashed or was stopped.
_TRACES_OF_A_DAEMON = ("pyswarmd.pid", "daemon.failed", "containers/docker.sock")


class HostReport(NamedTuple):
    """The logs and check results of one host by file name, or the error that kept them from being collected.
    ``gaps`` has each item that the files lack, such as "the log", with the reason.
    """

    hostname: str
    files: dict[str, str]
    error: str = ""
    gaps: tuple[tuple[str, str], ...] = ()


def local_run_dir(endpoint: DaemonEndpoint) -> str:
    """Returns the run directory (the directory of the socket) of the daemon at ``endpoint``, if that daemon is
    installed on this host; otherwise an empty string.
    """
    if endpoint.is_remote:
        return ""
    socket = os.path.abspath(endpoint.url.removeprefix("unix://"))
    is_installed = os.path.exists(DAEMON_DATA_DIRECTORY) and socket == DEFAULT_SOCKET
    run_dir = os.path.dirname(socket)
    has_run = any(os.path.exists(os.path.join(run_dir, name)) for name in _TRACES_OF_A_DAEMON)
    return run_dir if is_installed or has_run else ""


def over_ssh(destination: str) -> HostReport:
    """Collects a host's logs and check results over SSH, which works without a running daemon. A failure is
    returned in the result's ``error``.
    """
    with closing(SshHost(destination)) as host:
        try:
            host.log_in()
            lines = host.check(report_script(os.path.dirname(DEFAULT_SOCKET), "pyswarm"))
        except CliError as exc:
            return HostReport(host.name, {}, str(exc))
    return _parsed("".join(f"{line}\n" for line in lines))


def through_swarm(
    host: DaemonHost, state: SwarmAnswers, refs: Sequence[str], known: set[str]
) -> Iterator[HostReport]:
    """Yields the logs and check results of the daemon's own host and of the nodes that ``refs`` name, or of all
    nodes if ``refs`` is empty. They are fetched through the swarm's API; those of a daemon on this host are
    collected directly if that fails. Hosts whose names are in ``known`` are skipped, as they were collected
    already, unless several nodes have that name. The reports of such nodes are named by their IDs.
    """
    info = state.answers.get("info", {})
    own_id = info.get("Swarm", {}).get("NodeID", "")
    chosen = _chosen(state.answers["nodes"], refs) if "nodes" in state.answers else []
    others = [node for node in chosen if node["ID"] != own_id]
    hostnames = {node["ID"]: _hostname(node) for node in state.answers.get("nodes", ())}

    def name_of(node_id: str) -> str:
        return node_ref(node_id, hostnames, {})

    own_name = name_of(own_id) if own_id in hostnames else info.get("Name", str(host))

    def report(client: Client, node: Node | None) -> HostReport:
        hostname = name_of(node["ID"]) if node else own_name
        if node and "nodes" in state.stale:
            return HostReport(hostname, {}, "the swarm has no leader, which alone reaches other hosts")
        try:
            text = client.get(_PATH, node=node["ID"])["Report"] if node else _own_report(client, state)
        except (CliError, Unavailable) as exc:
            return HostReport(hostname, {}, str(exc))
        return _parsed(text, hostname if node else "")

    own = [] if own_name in known else [None]
    return in_parallel(host, report, [*own, *(node for node in others if name_of(node["ID"]) not in known)])


def _own_report(client: Client, state: SwarmAnswers) -> str:
    """Returns the logs and check results of the daemon's own host as one text. If the daemon cannot give them and
    is installed on this host, collects them directly.
    """
    run_dir = local_run_dir(client.host.endpoint)
    # A daemon that has answered nothing may hang, and is not waited for again.
    if state.answers or not run_dir:
        try:
            return str(client.get(_PATH)["Report"])
        except CliError:  # the daemon is down, or too old
            if not run_dir:
                raise
    return collect_report(run_dir).decode(errors="replace")


def _chosen(nodes: list[Node], refs: Sequence[str]) -> list[Node]:
    """Returns the nodes that ``refs`` name by hostname or id prefix, or all nodes if ``refs`` is empty. Raises
    CliError for an unknown ref.
    """

    def is_called(node: Node, ref: str) -> bool:
        return ref.casefold() == _hostname(node).casefold() or (bool(ref) and node["ID"].startswith(ref))

    for ref in refs:
        if not any(is_called(node, ref) for node in nodes):
            raise CliError(f"node {ref} not found")
    if not refs:
        return nodes
    return [node for node in nodes if any(is_called(node, ref) for ref in refs)]


def _hostname(node: Node) -> str:
    return node.get("Description", {}).get("Hostname") or node["ID"]


def _parsed(report: str, hostname: str = "") -> HostReport:
    files = files_in(report)
    hostname = hostname or hostname_in(files)
    if not files:
        return HostReport(hostname, {}, "its report is empty")
    gaps = []
    if files.pop(DENIED_FILE, ""):
        gaps.append(("the tracebacks", "only root can read them, so run this command with sudo"))
    if "pyswarmd.log" not in files:
        gaps.append(("the log", "it is neither in a journal that can be read, nor in a file of a running daemon"))
    if "doctor.txt" not in files:
        gaps.append(("the checks", "'pyswarm doctor' has not ended in time"))
    if FAILURES_FILE in files:
        files[FAILURES_FILE] = readable_records(files[FAILURES_FILE])
    return HostReport(hostname, files, gaps=tuple(gaps))

"""``pyswarm swarm upgrade``: installs this client's release on the swarm's hosts over SSH, one at a time."""

from __future__ import annotations

from contextlib import closing
from functools import partial

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.commands.backup.store import print_key_to_terminal
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.spellings import TIMEOUT_NS
from pyswarm.cli.provision import health, installation, joining, plan
from pyswarm.cli.provision.checks import hostnames, install_problems
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.hosts import Hosts, report, resumable
from pyswarm.cli.provision.members import check_members, known_destinations, unlock, unlock_key
from pyswarm.cli.provision.older_hosts import refuse_older_nodes
from pyswarm.cli.provision.release import Release, own_release
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.version import VERSION

_NANOSECONDS_PER_S = 1e9


@command("upgrade", "pyswarm swarm upgrade\npyswarm swarm upgrade root@192.0.2.1 root@192.0.2.2")
@click.argument("destinations", metavar="[[USER@]HOST[:PORT]...]", nargs=-1)
@click.option(
    "--timeout",
    type=TIMEOUT_NS,
    default=f"{health.DEFAULT_TIMEOUT_S:g}s",
    show_default=True,
    help="How long to wait until a host is healthy again",
)
@pass_client
def upgrade(client: Client, destinations: tuple[str, ...], timeout: int) -> None:
    """Upgrade the swarm's hosts to this client's release, over SSH.

    Upgrades one host at a time, and stops at the first that does not become healthy. Containers keep running.
    Without arguments it upgrades all nodes, at the addresses with which they were added or last upgraded. For a
    swarm with autolock, the unlock key is read from the terminal or from standard input.
    """
    timeout_s = timeout / _NANOSECONDS_PER_S
    key = unlock_key(client, timeout_s)
    nodes = client.listed("nodes")
    client.host.announce()
    release = own_release()
    if not destinations:
        # This comes before the request for unknown addresses. Named hosts are examined first, so that the advice
        # has their addresses.
        refuse_older_nodes(nodes)
    with closing(Hosts(destinations or known_destinations(nodes, "pyswarm swarm upgrade"))) as hosts:
        hosts.examine()
        refuse_older_nodes(nodes, hosts.facts.values())
        by_node = check_members(hosts, nodes, install_problems)
        if sum(bool(node.get("ManagerStatus")) for node in nodes) < 3:
            warn(None, ["with fewer than three managers, the swarm accepts no changes while one restarts"])
        upgrader = _Upgrader(client, release, key, timeout_s)
        chosen = plan.upgrade_order([node for node in nodes if node["ID"] in by_node])
        with resumable():
            for node in chosen:
                host = by_node[node["ID"]]
                hosts.attempt(host, partial(upgrader.upgrade, facts=hosts.facts[host], node_id=node["ID"]))
                hosts.stop_if_failed("the upgrade has stopped")
    emit(f"pyswarm {VERSION} runs on {hostnames(chosen)}.\n")
    print_key_to_terminal(client)


class _Upgrader:
    """Installs a release on the hosts of a swarm, one at a time, and waits until each is healthy again."""

    def __init__(self, manager: Client, release: Release, key: str, timeout_s: float) -> None:
        self._manager = manager
        self._release = release
        self._unlock_key = key
        self._timeout_s = timeout_s

    def upgrade(self, host: SshHost, facts: ServerFacts, node_id: str) -> None:
        """Installs the release on the host unless it has it already, unlocks its manager, and waits until it is
        healthy.

        Raises CliError, also if other managers stay unreachable or locked, so that the restart would lose the
        quorum.
        """
        is_current = facts.has(self._release.checksum)
        if not is_current:
            self._wait_until_quorum_allows(node_id)
            self._install(host)
        unlock(host, self._unlock_key)
        if not is_current:
            report(host, "waiting until it is healthy")
        health.wait_until_healthy(host, self._manager, node_id, self._timeout_s)
        joining.label_node(self._manager, node_id, facts)
        report(host, "up to date" if is_current else f"upgraded from {facts.release or 'a broken installation'}")

    def _install(self, host: SshHost) -> None:
        try:
            installation.install(host, self._release)
        except CliError:
            # The script may have restarted the earlier release, which locks its manager.
            try:
                unlock(host, self._unlock_key)
            except CliError as exc:
                report(host, f"warning: run 'pyswarm swarm unlock' there if it is locked: {exc}")
            raise

    def _wait_until_quorum_allows(self, node_id: str) -> None:
        """Waits while a restart of the node's daemon would lose the quorum because other managers are unreachable
        or locked. Raises CliError after the timeout.

        In a swarm with one or two healthy managers there is no wait, although the restart of a manager loses the
        quorum.
        """

        def problem() -> str:
            return plan.why_quorum_needs(node_id, self._manager.listed("nodes"))

        if reason := health.wait_while(problem, self._timeout_s):
            raise CliError(reason)

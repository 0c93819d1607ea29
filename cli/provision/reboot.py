"""``pyswarm node reboot``: reboots hosts over SSH, one at a time. ``reboot_plan.py`` has the rules."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import RETRY_TIMEOUT_S, read_with_retries
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.commands.node.update import change_node
from pyswarm.cli.commands.notify import silence_reboot
from pyswarm.cli.commands.swarm.rebalance import even_out
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.spellings import TIMEOUT_NS
from pyswarm.cli.provision import reboot_plan
from pyswarm.cli.provision.checks import hostnames, ssh_destination, why_disconnected, why_unhealthy
from pyswarm.cli.provision.health import wait_while
from pyswarm.cli.provision.hosts import Hosts, report
from pyswarm.cli.provision.members import known_destinations, unlock, unlock_key
from pyswarm.cli.provision.reboot_checks import RebootChecks
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, Detached, UsageError
from pyswarm.cli.shared.output import emit, note
from pyswarm.cli.shared.signals import signals_as_ctrl_c
from pyswarm.cli.tasks.progress.drain import follow_drain, tasks_on
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.command_lines import in_quotes, quoted_command
from pyswarm.common.text import abridged, escaped
from pyswarm.common.types.notify import MAX_SILENCE_S

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, NodeSpec, Volume

T = TypeVar("T")
_NANOSECONDS_PER_S = 1e9
#: A file that is created before the reboot, and whose absence proves the reboot, as a boot empties /run. The
#: kernel's boot ID would stay the same for a host that is a system container.
_BOOT_MARKER = "/run/pyswarm-reboot"
#: From this exit code on, a shell's command is taken to have been ended by a signal.
_KILLED = 128
_BUSY_TIMEOUT_S = 60.0
#: How long to wait before the swarm's status is read. A status may be this old, and so not count the tasks that a
#: node gets back.
_STATUS_AGE_S = 2
#: How long notifications stay silenced after a reboot, as the leader may still judge a status in which the node is
#: being rebooted.
_LAST_SILENCE_S = 5


@command("reboot", "pyswarm node reboot h2\npyswarm node reboot --all\npyswarm node reboot admin@192.0.2.2")
@click.argument("refs", metavar="[NODE | [USER@]HOST[:PORT]]...", nargs=-1)
@click.option("-a", "--all", "everything", is_flag=True, help="Reboot all nodes")
@click.option("-f", "--force", is_flag=True, help="Do not ask at the start if a reboot will lose the quorum")
@click.option(
    "--timeout",
    type=TIMEOUT_NS,
    default="10m",
    show_default=True,
    help="How long to wait for a host to return, and for the swarm to be healthy again",
)
@pass_client
def reboot(client: Client, refs: tuple[str, ...], everything: bool, force: bool, timeout: int) -> None:
    """Reboot hosts over SSH, one at a time.

    A host's DNS records and tasks leave first. A volume moves to its standby; other tasks with data stop last, and
    wait for their host. The next host follows once the swarm is as healthy as before. The quorum is checked again
    before each reboot. For a swarm with autolock, the unlock key is read from the terminal or from standard input.
    """
    if everything == bool(refs):
        raise UsageError("name the nodes to reboot, or use --all")
    timeout_s = timeout / _NANOSECONDS_PER_S
    key = unlock_key(client, timeout_s)
    nodes = client.listed("nodes")
    client.host.announce()
    destinations = known_destinations(nodes, "pyswarm node reboot") if everything else _destinations(refs, nodes)
    with closing(Hosts(destinations)) as hosts:
        checks = RebootChecks(client, hosts, key)
        by_node = checks.check_all(nodes, force=force)
        managers = [by_node[node["ID"]] for node in nodes if node["ID"] in by_node and node.get("ManagerStatus")]
        with signals_as_ctrl_c():
            _reboot_all(client, by_node, managers, checks, timeout_s)
    emit(escaped(f"Rebooted {hostnames([node for node in nodes if node['ID'] in by_node])}."))
    even_out(client)


def _destinations(refs: Sequence[str], nodes: Sequence[Node]) -> list[str]:
    """Returns the SSH destinations for the command's arguments, without duplicates.

    A node's hostname or ID stands for the SSH destination in the node's label, if it has one. Any other argument
    is passed to ssh as it is. Raises CliError for a hostname that several hosts have, and for the ID of a node
    without that label.
    """
    destinations = []
    for ref in refs:
        named = [node for node in nodes if ref in (node["Description"]["Hostname"], node["ID"])]
        # A host that has joined again leaves a node that is down. At another address, that node may be a clone.
        if len({node["Status"]["Addr"] for node in named}) == 1:
            named = [node for node in named if node["Status"]["State"] != "down"] or named
        if len(named) > 1:
            ids = abridged([node["ID"] for node in named])
            raise CliError(f"several nodes are called {ref}: name one by its ID ({ids}) or its SSH address")
        if named and ref == named[0]["ID"]:
            destinations += known_destinations(named, "pyswarm node reboot")
        else:
            destinations.append((ssh_destination(named[0]) if named else "") or ref)
    return list(dict.fromkeys(destinations))


def _reboot_all(
    client: Client,
    by_node: dict[str, SshHost],
    managers: Sequence[SshHost],
    checks: RebootChecks,
    timeout_s: float,
) -> None:
    """Reboots the hosts one after the other. After an error or Ctrl-C, stops and names the command that
    continues.
    """
    remaining = dict(by_node)
    current: _Reboot | None = None
    try:
        while remaining:
            # The nodes are read again for each host, as the leader may have changed.
            nodes = read_with_retries(lambda: client.listed("nodes", {"id": list(remaining)}), note)
            if not nodes:
                raise CliError("the remaining nodes were removed")
            node = reboot_plan.next_node(nodes)
            current = _Reboot(client, remaining[node["ID"]], node, checks, timeout_s)
            current.run(managers)
            del remaining[node["ID"]]
    except (CliError, Detached, KeyboardInterrupt) as exc:
        rest = [host.name for host in remaining.values() if not (current and current.has_rebooted(host))]
        advice = f". To continue, run {quoted_command('pyswarm node reboot', *rest)}" if rest else ""
        if isinstance(exc, Detached | KeyboardInterrupt):
            note(escaped(f"Interrupted{advice}"))
            raise Detached from None
        raise CliError(f"the reboots have stopped: {str(exc).rstrip('.')}{advice}") from exc


class _Reboot:
    """Carries out the reboot of one host: waits until its DNS records are withdrawn, moves volumes to the hosts
    that have their standby copies, drains the node, reboots it, and waits until the swarm is healthy again.
    """

    def __init__(self, manager: Client, host: SshHost, node: Node, checks: RebootChecks, timeout_s: float) -> None:
        self._manager = manager
        self._host = host
        self._node = node
        self._node_id = node["ID"]
        self._checks = checks
        self._timeout_s = timeout_s
        self._is_rebooted = False

    def has_rebooted(self, host: SshHost) -> bool:
        """Returns whether ``host`` is the host of this reboot, and has been told to reboot."""
        return self._is_rebooted and host is self._host

    def run(self, managers: Sequence[SshHost]) -> None:
        """Drains and reboots the host, and returns once the swarm is as healthy as before. Raises CliError.

        However it ends, it tries to restore the node's availability and drain order, if need be through one of the
        ``managers``.
        """
        self._checks.check_again(self._host, self._node_id)
        before, zones = self._health(), reboot_plan.zones_with(self._node_id, self._zones())
        if reboot_plan.is_marked(self._node):
            before = before._replace(missing_tasks=0)  # Tasks may be missing because of the killed run.
        try:
            self._silence(self._timeout_s)
            self._change(reboot_plan.mark)
            self._leave_dns()
            self._move_volumes()
            self._drain()
            # A synchronous standby that has become current meanwhile would take over by a failover.
            self._move_volumes()
            self._restart()
            self._change(reboot_plan.restore)
            time.sleep(_STATUS_AGE_S)
            self._silence(self._timeout_s)
            self._wait(
                "until the swarm is as healthy as before", lambda: reboot_plan.why_worse(self._health(), before)
            )
            self._change(reboot_plan.finish)
        except BaseException:
            self._give_up([self._manager, *(host.client for host in managers if host is not self._host)])
            raise
        finally:
            with suppress(CliError):  # If this fails, the silence ends by itself.
                silence_reboot(self._manager, self._node_id, _LAST_SILENCE_S)
        if zones:
            self._wait(
                "for its DNS records", lambda: reboot_plan.why_not_in_dns(self._node_id, self._zones(), zones)
            )
        report(self._host, "rebooted")

    def _leave_dns(self) -> None:
        """Waits until the node's DNS records are removed, and until resolvers can no longer have them cached.
        Records that stay because no other host could take the node's visitors are not waited for.
        """

        def problem() -> str:
            return reboot_plan.why_in_dns(self._node_id, self._zones())

        if problem():
            self._wait("until its DNS records are removed", problem)
        if left_s := reboot_plan.cached_for_s(self._node_id, self._zones()):
            report(self._host, f"waiting {left_s} s, until resolvers have forgotten its address")
            self._silence(left_s + self._timeout_s)
            time.sleep(left_s)

    def _move_volumes(self) -> None:
        """Moves the node's volumes to the hosts that have a complete standby copy of them, one at a time. A volume
        moves if it is in use, or if its standby is synchronous.

        A move takes the other volumes of its tasks along, so the list is read again after each move.
        """
        tried: set[str] = set()
        while volume := next((movable for movable in self._movable() if movable["Name"] not in tried), None):
            name, target = volume["Name"], reboot_plan.standby_of(volume)
            tried.add(name)
            report(self._host, f"moving {name} to its standby on {target}")
            self._silence(self._timeout_s)
            follow(self._manager, self._begin_move(name, target))

    def _begin_move(self, name: str, target: str) -> Any:
        """Starts the move of a volume to the host ``target``, and returns the API's description of the running
        move, with which its progress can be followed.

        It retries for up to a minute, because the managers refuse the move while a backup of the volume is made.
        """
        path = f"/pyswarm/volumes/{quote(name, safe='')}/move"
        begun = []

        def attempt() -> str:
            begun.append(self._manager.post(path, None, node=self._node_id, to=target))
            return ""

        if reason := wait_while(attempt, min(self._timeout_s, _BUSY_TIMEOUT_S)):
            raise CliError(reason)
        return begun[0]

    def _movable(self) -> list[Volume]:
        own = (volume for volume in self._volumes() if volume["Pyswarm"].get("NodeID") == self._node_id)
        return [volume for volume in own if reboot_plan.should_move(volume)]

    def _drain(self) -> None:
        node = self._ask(lambda: self._manager.one("nodes", self._node_id))
        tasks = self._ask(lambda: tasks_on(self._manager, node))
        self._silence(self._timeout_s)
        self._change(reboot_plan.drain)
        follow_drain(self._manager, self._node_id, node["Description"]["Hostname"], tasks, Display(quiet=False))

    def _restart(self) -> None:
        """Checks once more that the host may be rebooted, tells it to reboot, and waits until it is back and
        healthy.
        """
        self._silence(self._timeout_s)
        self._host.check(f"touch {_BOOT_MARKER}")
        # Minutes may have passed since the host's turn began.
        self._checks.check_again(self._host, self._node_id)
        report(self._host, "rebooting")
        self._is_rebooted = True
        try:
            code, lines = self._host.run("systemctl reboot")
        except CliError:
            code, lines = 0, []  # The shutdown has ended the session.
        if 0 < code < _KILLED:
            self._is_rebooted = False
            raise CliError(f"{self._host.name} does not reboot: {' '.join(lines[-2:])}")
        self._host.client.close()
        self._wait("until it is back", self._why_away)

    def _why_away(self) -> str:
        """Returns why the host is not back from its reboot yet, or an empty text once it is healthy. Unlocks its
        manager if need be.
        """
        try:
            # Any other code comes from a shell that the shutdown has disturbed.
            if self._host.run(f"test -e {_BOOT_MARKER}").code != 1:
                return "it has not shut down"
            unlock(self._host, self._checks.unlock_key)
            if reason := why_disconnected(self._host.client.get("/info")["Swarm"]):
                return reason
            return why_unhealthy(self._manager.one("nodes", self._node_id))
        except CliError as exc:
            return str(exc)

    def _give_up(self, managers: Sequence[Client]) -> None:
        """Restores the node's availability and drain order after a failed reboot, and removes its label
        ``pyswarm.reboot``, through the first of the ``managers`` that can do so.

        A host that returns late must not stay drained, as tasks wait for its data. Several managers are tried
        because the command's own manager may be that host. If all fail, this prints the command for the user.
        Nothing is printed before the change, as the terminal may be gone.
        """
        with suppress(KeyboardInterrupt):
            for manager in managers:
                with suppress(CliError):
                    read_with_retries(
                        partial(change_node, manager, self._node_id, reboot_plan.finish), lambda _: None
                    )
                    return
        remedy = reboot_plan.finish_command(self._node)
        report(self._host, f"warning: it may still be drained and without DNS records: run {in_quotes(remedy)}")

    def _wait(self, what: str, problem: Callable[[], str]) -> None:
        """Reports what it waits for, and waits until ``problem`` returns an empty text. Raises CliError after the
        timeout.
        """
        report(self._host, f"waiting {what}")
        if reason := wait_while(problem, self._timeout_s):
            raise CliError(f"{self._host.name}: waited {self._timeout_s:g} s {what}: {reason}")

    def _change(self, change: Callable[[NodeSpec], bool]) -> None:
        """Applies a change to the node's spec, and retries while the managers elect a leader. Each change is safe
        to make twice.
        """
        self._ask(lambda: change_node(self._manager, self._node_id, change))

    def _silence(self, duration_s: float) -> None:
        """Silences the notifications that the node's reboot would cause, for this long plus the time that retries
        may take.
        """
        seconds = min(round(duration_s + RETRY_TIMEOUT_S), MAX_SILENCE_S)
        self._ask(lambda: silence_reboot(self._manager, self._node_id, seconds))

    def _health(self) -> reboot_plan.Health:
        return reboot_plan.health_of(self._ask(lambda: self._manager.get("/pyswarm/status")), self._volumes())

    def _volumes(self) -> list[Volume]:
        return self._ask(lambda: self._manager.get("/pyswarm/volumes"))["Volumes"]

    def _zones(self) -> list[Any]:
        return self._ask(lambda: self._manager.get("/pyswarm/zones")) or []

    def _ask(self, ask: Callable[[], T]) -> T:
        """Calls ``ask`` and returns its answer, and retries while the managers elect a leader."""
        return read_with_retries(ask, lambda text: report(self._host, f"manager: {text}"))

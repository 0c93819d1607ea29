"""Tests whether the ports between hosts are open, before the hosts join a swarm. A closed port raises CliError."""

from __future__ import annotations

import secrets
import shlex
import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from contextlib import contextmanager
from importlib import resources
from typing import TYPE_CHECKING, TypeVar

from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.provision import joining, port_plan
from pyswarm.cli.provision.checks import is_encrypted, node_of, why_unhealthy
from pyswarm.cli.provision.hosts import Hosts, report
from pyswarm.cli.provision.port_plan import PlannedHost, PortProbe
from pyswarm.cli.shared.errors import CliError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Swarm

T = TypeVar("T")
R = TypeVar("R")

_PROGRAM = "port_probe.py"
#: How many rounds send the probes that have not arrived yet, after the first round, which finds the hosts behind
#: NAT.
_ROUNDS = 2


def check_new_swarm(
    hosts: Hosts, first: SshHost, first_addr: str, managers: Collection[str], *, encrypted: bool
) -> None:
    """Raises CliError if a port that the swarm needs is closed between two of the hosts.

    ``first`` is a manager of the swarm already, or will create the swarm at ``first_addr``.
    """
    swarm: Swarm = {}
    nodes: list[Node] = []
    if hosts.facts[first].is_member:
        swarm, nodes = first.client.get("/swarm"), first.client.listed("nodes")
    first_peer = _peer(hosts, first, nodes, first_addr, "", is_manager=True)

    def peer(host: SshHost) -> PlannedHost:
        if host is first:
            return first_peer
        return _peer(hosts, host, nodes, "", first_peer.addr, is_manager=host.name in managers)

    logins = dict(zip(_in_parallel(peer, hosts.all), hosts.all, strict=True))
    encrypted = is_encrypted(swarm) if swarm else encrypted
    port = swarm.get("DataPathPort", port_plan.DEFAULT_DATA_PATH_PORT)
    check_planned(logins, port, encrypted=encrypted)


def check_planned(logins: Mapping[PlannedHost, SshHost], data_path_port: int, *, encrypted: bool) -> None:
    """Raises CliError if a port that a swarm of these hosts will need is closed between two of them."""
    probes = port_plan.needed_probes(list(logins), data_path_port, encrypted=encrypted)
    _check(logins, list(probes), encrypted=encrypted)


def check_new_node(
    hosts: Hosts,
    swarm: Swarm,
    nodes: Sequence[Node],
    manager: SshHost | None,
    role: str,
    advertise_addr: str,
    *,
    replicates: bool = False,
) -> None:
    """Raises CliError if a port that the swarm needs is closed between a new host and a healthy manager.

    ``hosts`` has only the new host. UDP, and connections toward the new host, need a login at both ends, so they
    are tried only with the one ``manager`` that is logged in to, if any.
    """
    (host,) = hosts.all
    own = node_of(hosts.facts[host], nodes)
    managers = {
        node["ID"]: port_plan.member_peer(node["Description"]["Hostname"], node)
        for node in nodes
        if node.get("ManagerStatus") and not why_unhealthy(node) and node is not own
    }
    if not managers:
        return
    toward = next(iter(managers.values())).addr
    new = _peer(hosts, host, nodes, advertise_addr, toward, is_manager=role == "manager")
    logins = {new: host}
    if manager and (peer := managers.get(manager.client.get("/info")["Swarm"]["NodeID"])):
        logins[peer] = manager
    encrypted = is_encrypted(swarm)
    probes = []
    for probe in port_plan.needed_probes(
        [new, *managers.values()], swarm["DataPathPort"], encrypted=encrypted, replicates=replicates
    ):
        # Only a listener on the target can tell that a UDP probe has arrived.
        can_be_tried = probe.source in logins and (probe.protocol == "tcp" or probe.target in logins)
        if new in (probe.source, probe.target) and can_be_tried:
            probes.append(probe)
    _check(logins, probes, encrypted=encrypted)


def _peer(
    hosts: Hosts, host: SshHost, nodes: Sequence[Node], advertise_addr: str, toward: str, *, is_manager: bool
) -> PlannedHost:
    """Returns the addresses and port that the host has in the swarm, or will have once it has joined.

    By default a new host advertises its configured address, or else the address from which it reaches ``toward``.
    """
    facts = hosts.facts[host]
    if node := node_of(facts, nodes):
        return port_plan.member_peer(host.name, node, facts if is_manager else None)
    with _errors_naming(host):
        addr = advertise_addr or facts.configured_addr or joining.source_addr(host, toward)
    try:
        return port_plan.new_peer(facts, addr, is_manager=is_manager)
    except ValueError as exc:
        raise CliError(f'{host.name} cannot advertise "{addr}": it is no IPv4 address or interface there') from exc


def _check(logins: Mapping[PlannedHost, SshHost], probes: Sequence[PortProbe], *, encrypted: bool) -> None:
    """Runs the probes between the hosts. If a needed port is closed, reports each such port and raises
    CliError.
    """
    if not probes:
        return
    for host in logins.values():
        report(host, "trying ports")
    trial = _Trial(logins, probes)

    def missing() -> list[PortProbe]:
        relayed = trial.behind_nat() if encrypted else ()
        return [probe for probe in probes if not trial.is_open(probe) and port_plan.is_needed(probe, relayed)]

    with trial.listening():
        # The probes to managers go first, because they show which hosts are behind NAT. The address of such a host
        # means nothing to the other hosts.
        trial.send([probe for probe in probes if probe.target.manager_port])
        for _ in range(_ROUNDS):
            trial.send(missing())
    if closed := missing():
        for target, text in port_plan.closed_ports(closed, filter(trial.is_open, probes), trial.behind_nat()):
            if target in logins:
                report(logins[target], f"error: {text}")
            else:
                report(logins[closed[0].source], f"error: {target.name}'s {text}")
        raise CliError(
            "the hosts do not reach all ports that they need: open them in your provider's firewall and in the "
            "hosts' own, for which 'pyswarm doctor' there prints the commands"
        )


class _Trial:
    """One test of the ports between hosts: runs the program ``port_probe.py`` on them over SSH, and collects the
    result for each combination of source, target and port.
    """

    def __init__(self, logins: Mapping[PlannedHost, SshHost], probes: Sequence[PortProbe]) -> None:
        self._logins = logins
        self._numbers = {probe: str(number) for number, probe in enumerate(probes)}
        self._token = secrets.token_hex(8)
        self._files = {_PROGRAM: resources.files(__package__).joinpath(_PROGRAM).read_bytes()}
        self._results: dict[str, str] = {}

    def is_open(self, probe: PortProbe) -> bool:
        """Returns whether the probe has reached its target's port.

        A refused connection to a running manager counts as open, as the manager may just be starting. If it goes
        on refusing, the join reports that.
        """
        result = self._results.get(self._numbers[probe])
        return result in ("open", "translated") or (result == "refused" and probe.target.is_serving)

    def behind_nat(self) -> set[PlannedHost]:
        """Returns the hosts whose packets have reached a manager from another address than their own."""
        return {
            probe.source
            for probe, number in self._numbers.items()
            if probe.target.manager_port and self._results.get(number) == "translated"
        }

    @contextmanager
    def listening(self) -> Iterator[None]:
        """Runs the receiving side of the port test on every host during the ``with`` block, and stops these
        listeners afterwards, which frees their ports.

        After an error in the block, the listeners are not stopped. They end with their SSH sessions, or after two
        minutes.
        """
        stoppers = _in_parallel(self._start_listener, list(self._logins))
        yield
        _in_parallel(lambda stop: stop(), stoppers)

    def _start_listener(self, peer: PlannedHost) -> Callable[[], None]:
        """Starts the listener of ``port_probe.py`` on a host, waits until it is ready or has ended, and returns a
        function that stops it.
        """
        host, started = self._logins[peer], threading.Event()
        ports = {str(probe.port) for probe in self._numbers if probe.target == peer and probe.protocol == "tcp"}
        # Another host may have the target's address in the sender's network.
        expected = {number for probe, number in self._numbers.items() if probe.target == peer}
        pid, last_line = "", "no output"

        def receive(line: str) -> None:
            nonlocal pid, last_line
            if line.startswith("ready "):
                pid = line.removeprefix("ready ")
                started.set()
            elif line.partition(" ")[0] in expected:
                self._record(line)
            last_line = line

        def listen() -> None:
            try:
                host.run(self._command("listen", () if peer.is_serving else ports), self._files, receive)
            except CliError as exc:
                receive(str(exc))
            finally:
                started.set()

        def stop() -> None:
            if not thread.is_alive():
                raise CliError(f"cannot try the ports of {host.name}: {last_line}")
            host.run(f"kill {shlex.quote(pid)}")
            thread.join()

        thread = threading.Thread(target=listen, daemon=True)
        thread.start()
        started.wait()
        return stop

    def send(self, probes: Sequence[PortProbe]) -> None:
        """Has the source hosts run these port tests, all at once, and records the results of the TCP tests. The
        listeners on the targets report those of the UDP tests.
        """

        def send_from(source: PlannedHost) -> None:
            own_probes = (probe for probe in probes if probe.source == source and not probe.is_futile)
            arguments = [
                f"{self._numbers[probe]},{probe.protocol},{probe.addr},{probe.port}" for probe in own_probes
            ]
            with _errors_naming(self._logins[source]):
                for line in self._logins[source].check(self._command("send", arguments), self._files):
                    self._record(line)

        _in_parallel(send_from, list({probe.source for probe in probes if not probe.is_futile}))

    def _command(self, verb: str, arguments: Collection[str]) -> str:
        return shlex.join(["python3", "-IS", _PROGRAM, verb, self._token, *arguments])

    def _record(self, line: str) -> None:
        number, _, result = line.partition(" ")
        self._results[number] = result


@contextmanager
def _errors_naming(host: SshHost) -> Iterator[None]:
    """Adds the host's name to the message of a CliError that the block raises."""
    try:
        yield
    except CliError as exc:
        raise CliError(f"cannot try ports from {host.name}: {exc}") from exc


def _in_parallel(step: Callable[[T], R], items: Sequence[T]) -> list[R]:
    """Runs ``step`` on all items in parallel, and returns the results in order.

    Each item gets its own thread, as the steps mostly wait.
    """
    pool = ThreadPoolExecutor(len(items) or 1)
    try:
        return list(pool.map(step, items))
    finally:
        pool.shutdown(wait=False)

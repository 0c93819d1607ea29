"""``pyswarm swarm create --move-in``, and ``pyswarm swarm move-in undo`` and ``finish``, over SSH."""

from __future__ import annotations

import dataclasses
import hmac
import posixpath
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from typing import TYPE_CHECKING

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.endpoint import DEFAULT_SOCKET
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.commands.swarm.lock import read_unlock_key
from pyswarm.cli.parsing.base import LazyCommand, LazyGroup, command, pass_client
from pyswarm.cli.provision import health, joining, ports
from pyswarm.cli.provision.checks import encryption_problems, is_encrypted, join_problems
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.hosts import Hosts
from pyswarm.cli.provision.members import known_destinations
from pyswarm.cli.provision.port_plan import PlannedHost
from pyswarm.cli.provision.takeover import actions, plan, taking_over
from pyswarm.cli.provision.takeover.going_back import GoingBack
from pyswarm.cli.provision.takeover.journal import Journal, on_each, read_record
from pyswarm.cli.provision.takeover.machine import DIRECTORY, Engine, Machine
from pyswarm.cli.provision.takeover.record import (
    MANAGER_PORT,
    Inventory,
    Record,
    Step,
    is_open,
    starts_over,
    steps_in,
)
from pyswarm.cli.shared.errors import CliError, Detached, with_advice
from pyswarm.cli.shared.output import emit, emit_lines, note, warn
from pyswarm.common.command_lines import command_line, in_quotes, option, quoted_command
from pyswarm.common.docker.labels import UNDO_UNTIL_LABEL
from pyswarm.common.docker.swarm_mode import TAKEOVER_ADVICE
from pyswarm.common.ids import new_id
from pyswarm.common.text import abridged, escaped

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmSpec

_HOSTS = click.argument("destinations", metavar="[[USER@]HOST[:PORT]...]", nargs=-1)

group = LazyGroup(
    "move-in",
    entries={
        "finish": LazyCommand("provision.takeover.commands", "finish", "Delete the way back to Docker Swarm"),
        "undo": LazyCommand("provision.takeover.commands", "undo", "Return to Docker Swarm"),
    },
    help="Undo or finish the takeover of a Docker Swarm",
    epilog="\b\nExample:\n  pyswarm swarm move-in finish",
    context_settings={"help_option_names": ["--help"]},
    no_args_is_help=True,
)


class SshMachine(Machine):
    """A host that is reached over SSH."""

    def __init__(self, host: SshHost, facts: ServerFacts) -> None:
        super().__init__(host.name, facts.hostname, Engine(host.open_engine), host.client)
        self.host = host
        self._facts = facts

    def run(self, script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        return self.host.check(script, files)

    def complete_join(self, manager: Client, role: str) -> None:
        joining.complete(self.host, self._facts, manager, role)

    def run_doctor(self) -> None:
        health.Doctor(expected=[TAKEOVER_ADVICE]).examine(self.host)


def _machines(hosts: Hosts) -> list[SshMachine]:
    return [SshMachine(host, facts) for host, facts in hosts.facts.items()]


def _undo_command(machines: Iterable[Machine], *, force: bool = False) -> str:
    options = [option("--force")] if force else []
    return command_line("pyswarm swarm move-in undo", *options, *(machine.name for machine in machines))


def _advice(journal: Journal, *, again: str = "the same command again", can_go_on: bool = True) -> str:
    """Returns what state an unfinished takeover has left, and what the user can do."""
    undo_command = in_quotes(_undo_command(journal.machines.values()))
    if journal.record.has_reached(Step.STOP):
        state = "The services may be down"
    elif journal.record.has_reached(Step.PAUSE):
        state = "Docker Swarm still serves, but its nodes are paused, so it replaces no task"
    else:
        state = "Docker Swarm still serves"
    return f"{state}. Run {again} to go on, or {undo_command}" if can_go_on else f"{state}. Run {undo_command}"


def _unlock_key(record: Record) -> str:
    """Asks for Docker Swarm's unlock key if it has one, so that the user is sure to be able to go back."""
    if not record.unlock_digest:
        return ""
    if not (key := read_unlock_key()):
        raise CliError("Docker Swarm has autolock: enter its unlock key, or pass it on standard input")
    if not hmac.compare_digest(taking_over.key_digest(key), record.unlock_digest):
        raise CliError("nothing was changed, because that is not Docker Swarm's unlock key")
    return key


def _require_consent(*, is_given: bool) -> None:
    if is_given:
        return
    if not sys.stdin.isatty():
        raise CliError("nothing was changed, as there is no terminal to ask in: add --yes")
    if not click.confirm("Are you sure you want to continue?"):
        raise CliError("nothing was changed")


def _refuse(obstacles: Sequence[str], advice: str = "") -> None:
    for text in obstacles:
        note(escaped(f"error: {text}"))
    if obstacles:
        raise CliError(f"nothing was changed, because of the errors above{advice and f'. {advice}'}")


class Takeover:
    """One run of ``swarm create --move-in``, on hosts that have been examined."""

    def __init__(self, hosts: Hosts, settings: SwarmSpec, *, is_confirmed: bool) -> None:
        self._hosts = hosts
        self._machines = _machines(hosts)
        self._settings = settings
        self._encrypted = bool(settings["Pyswarm"]["Encrypted"])
        self._is_confirmed = is_confirmed
        self._auths: Mapping[str, str] = {}
        self._are_ports_tried = True
        self._record = self._checked(read_record(self._machines))
        self._journal = Journal(self._machines, self._record)
        self._key = ""

    @property
    def first(self) -> SshHost:
        """The host of the first manager."""
        return next(machine.host for machine in self._machines if machine is self._journal.first)

    @property
    def is_prepared(self) -> bool:
        """Whether an earlier run has installed the hosts, and copied the swarm."""
        return not starts_over(self._record)

    def _checked(self, record: Record | None) -> Record:
        """Prints the plan, and returns the record to go on with. Raises CliError after printing all obstacles."""
        hosts = self._hosts
        if record is not None and is_open(record) and record.is_going_back:
            raise CliError(f"an undo is under way: complete it with {in_quotes(_undo_command(self._machines))}")
        if record is not None and not starts_over(record):
            hosts.stop_if_failed("nothing was changed")
            emit(f"An earlier command has come this far, and its options stay in force: {record.step.value}.")
            if not record.has_reached(Step.STOP):
                self._check_again(record)
            return record
        self._check_hosts(record)
        if not self._machines:
            hosts.stop_if_failed("nothing was changed")
        found = taking_over.check(self._machines, record, encrypted=self._encrypted)
        obstacles, self._auths, self._are_ports_tried = list(found.obstacles), found.auths, found.has_python
        if found.has_python:
            try:
                self._try_ports(found.record.inventory)
            except CliError as exc:
                obstacles.append(str(exc))
        emit_lines(map(escaped, found.plan))
        if not found.has_python:
            emit("The ports between the hosts are tried after the installation, as not all hosts have Python.")
        _refuse(obstacles)
        hosts.stop_if_failed("nothing was changed")
        return found.record

    def _check_again(self, record: Record) -> None:
        """Prints the plan for a Docker Swarm that an earlier command has paused, and refuses obstacles."""
        advice = _advice(Journal(self._machines, record))
        found = taking_over.check(self._machines, record, encrypted=self._encrypted)
        emit_lines(map(escaped, found.plan))
        _refuse(found.obstacles, advice)

    def _check_hosts(self, record: Record | None) -> None:
        own_ids = {member.id for member in record.inventory.members} if record and is_open(record) else set()
        examined: list[ServerFacts] = []
        for host, found in self._hosts.facts.items():
            facts = dataclasses.replace(found, docker_swarm_state="")
            if own_ids and (facts.node_id in own_ids or facts.swarm.get("LocalNodeState") == "pending"):
                # The preparation starts over, so the host leaves the swarm that it has formed.
                facts = dataclasses.replace(facts, swarm={}, has_membership_file=False)
            self._hosts.fail(host, join_problems(facts, examined, ()))
            self._hosts.fail(host, encryption_problems(facts) if self._encrypted else ())
            examined.append(facts)

    def _try_ports(self, inventory: Inventory) -> None:
        named = {machine.hostname: machine for machine in self._machines}
        logins = {}
        for member in inventory.members:
            machine, port = named[member.hostname], MANAGER_PORT if member.role == "manager" else 0
            logins[PlannedHost(machine.name, member.addr, member.addr, port)] = machine.host
        ports.check_planned(logins, inventory.data_path_port, encrypted=self._encrypted)

    def ask(self) -> None:
        """Asks for the user's consent and for the unlock key, as far as they are needed. Raises CliError."""
        _require_consent(is_given=self._is_confirmed or self._record.has_reached(Step.STOP))
        if self._record.step is not Step.MOVED:
            self._key = _unlock_key(self._record)

    def switch(self, on_started: Callable[[], None]) -> None:
        """Takes the remaining steps on hosts that have pyswarm. ``on_started`` is called before the wait for the
        services.
        """
        journal = self._journal
        if not self._are_ports_tried:
            self._try_ports(journal.inventory)
        journal.claim()
        steps = steps_in(journal.record)
        runner = taking_over.TakingOver(journal, self._settings, self._auths, self._key)
        with self._offering_way_back():
            actions.unlock(journal, self._key)
            runner.run([step for step in steps if step not in (Step.CONFIRM, Step.MOVED)])
            on_started()
            runner.run([step for step in steps if step in (Step.CONFIRM, Step.MOVED)])

    @contextmanager
    def _offering_way_back(self) -> Iterator[None]:
        journal = self._journal

        try:
            yield
        except KeyboardInterrupt:
            note(f"\nInterrupted. {_advice(journal)}")
            raise Detached from None
        except CliError as exc:
            may_ask = sys.stdin.isatty() and not self._is_confirmed and journal.record.has_reached(Step.PAUSE)
            if may_ask:
                note(f"error: {exc}")
            if not (may_ask and click.confirm("Go back to Docker Swarm now?", default=True)):
                advice = _advice(journal, can_go_on=not isinstance(exc, taking_over.MustGoBack))
                raise CliError(with_advice(exc, advice)) from exc
            _go_back(journal, self._key, is_confirmed=True, force=False)
            raise CliError("the takeover has failed, and was undone") from exc

    def end_dry_run(self) -> None:
        """Prints the result of a dry run. Raises CliError if the takeover is half done."""
        if not self.is_prepared:
            emit("Nothing is in the way, and nothing was changed.")
        elif self._record.step is Step.MOVED:
            emit("The swarm has moved in already, and nothing was changed.")
        else:
            emit(f"These steps remain: {'; '.join(step.value for step in steps_in(self._record)[:-1])}.")
            advice = _advice(self._journal, again="the command without --dry-run")
            raise CliError(f"nothing was changed, but the takeover is not complete. {advice}")

    def print_next_steps(self, context_name: str) -> None:
        """Prints how to reach the swarm, and what is left to do."""
        inventory = self._journal.inventory
        context = quoted_command("docker context use", context_name)
        directory = posixpath.dirname(DEFAULT_SOCKET)
        emit_lines(
            [
                "",
                f"'docker' reaches the swarm after {context} on this machine, and on a manager",
                f"with DOCKER_HOST=unix://{DEFAULT_SOCKET}. Without that, it reaches only the engine.",
                "Services that mount /var/run/docker.sock, such as Portainer and Traefik, reach the swarm.",
                f"Other containers need -v {directory}:{directory} -e DOCKER_HOST=unix://{DEFAULT_SOCKET}.",
                plan.firewall_ports(inventory, encrypted=is_encrypted(self.first.client.get("/swarm"))),
                "'pyswarm stack deploy' takes your stack files, but refuses an address on an open port.",
                "'pyswarm compose up --take-over' makes a stack a project, which has a history and rollbacks.",
                f"Until {inventory.undo_until}, 'pyswarm swarm move-in undo' returns to Docker Swarm.",
                "'pyswarm swarm move-in finish' deletes that way back.",
            ]
        )


def _go_back(journal: Journal, key: str, *, is_confirmed: bool, force: bool) -> None:
    """Checks an undo, shows what it does, and carries it out."""
    going_back, is_resumed = GoingBack(journal, key, force=force), journal.record.is_going_back
    actions.unlock(journal, key)
    found = going_back.check()
    if found.changes:
        emit_lines(["Docker Swarm returns as it was, with the data as it is now:"])
        emit_lines(escaped(f"- {change.text}") for change in found.changes)
    if journal.record.has_reached(Step.LEAVE) and not is_resumed:
        emit("All services stop, and the engines restart.")
    if found.containers:
        emit(escaped(f"These containers restart with them: {', '.join(found.containers)}."))
    risky = [change.text for change in found.changes if change.needs_force and not force]
    refusals = [*found.obstacles, *(f"{text}, which may not suit its data: add --force" for text in risky)]
    _refuse(refusals, "An undo is under way, so the services may be down" if is_resumed else "")
    _require_consent(is_given=is_confirmed or is_resumed)
    journal.claim()
    advice = f"Run {in_quotes(_undo_command(journal.machines.values(), force=force))} to go on"
    try:
        going_back.run()
    except KeyboardInterrupt:
        note(f"\nInterrupted. {advice}")
        raise Detached from None
    except CliError as exc:
        raise CliError(with_advice(exc, advice)) from exc
    emit("Docker Swarm is back. pyswarm stays installed, and is in no swarm.")
    emit("The swarm's context no longer works: run 'pyswarm context use default', and the same with 'docker'.")


@contextmanager
def _logged_in(client: Client, destinations: Sequence[str], start: str) -> Iterator[list[SshMachine]]:
    """Yields the named hosts, or else those of the current swarm. Raises CliError if one cannot be reached."""
    if not destinations:
        try:
            nodes = client.listed("nodes")
        except CliError as exc:
            advice = "Add the hosts to the command, each as root@HOST"
            raise CliError(with_advice(exc, advice)) from exc
        client.host.announce()
        destinations = known_destinations(nodes, start)
    with closing(Hosts(destinations)) as hosts:
        hosts.examine()
        hosts.stop_if_failed("nothing was changed")
        yield _machines(hosts)


@command("undo", "pyswarm swarm move-in undo\npyswarm swarm move-in undo root@192.0.2.1 root@192.0.2.2")
@_HOSTS
@click.option("-f", "--force", is_flag=True, help="Go back even if a service with data has another image now")
@click.option("-y", "--yes", is_flag=True, help="Do not ask")
@pass_client
def undo(client: Client, destinations: tuple[str, ...], force: bool, yes: bool) -> None:
    """Return to Docker Swarm, with the data as it is now.

    Lists what has changed since the takeover, asks, and saves a backup of the swarm. All services stop, and the
    engines restart. --force is needed if the image, mounts or secrets of a service with data have changed.
    After an interruption of either direction, name all hosts. With autolock, Docker Swarm's unlock key is read
    from the terminal or from standard input.
    """
    with _logged_in(client, destinations, "pyswarm swarm move-in undo") as machines:
        record = read_record(machines)
        if record is None:
            raise CliError("there is nothing to undo: these hosts have no record of a takeover")
        _go_back(Journal(machines, record), _unlock_key(record), is_confirmed=yes, force=force)


@command("finish", "pyswarm swarm move-in finish")
@_HOSTS
@click.option("-y", "--yes", is_flag=True, help="Do not ask")
@pass_client
def finish(client: Client, destinations: tuple[str, ...], yes: bool) -> None:
    """Delete the way back to Docker Swarm.

    Deletes the hosts' copies of Docker Swarm's state, which have its secrets. No service is disturbed. Without
    arguments, it works on all nodes of the swarm.
    """
    with _logged_in(client, destinations, "pyswarm swarm move-in finish") as machines:
        delete_way_back(machines, is_confirmed=yes)


def delete_way_back(machines: Sequence[Machine], *, is_confirmed: bool) -> None:
    """Deletes the hosts' copies of Docker Swarm's state, and the notice in ``status``. Raises CliError."""
    record = read_record(machines)
    if record is not None and record.step is not Step.MOVED:
        again = quoted_command("pyswarm swarm create", option("--move-in"), *(m.name for m in machines))
        raise CliError(
            f"the takeover is not complete: go on with {again}, or go back with "
            f"{in_quotes(_undo_command(machines))}"
        )
    manager = next((m.swarm for m in machines if m.swarm.get("/info")["Swarm"]["ControlAvailable"]), None)
    if manager is None:
        raise CliError("none of these hosts is a manager of the swarm: name all its hosts")
    named = {machine.swarm.get("/info")["Swarm"]["NodeID"] for machine in machines}
    others = {n["ID"]: n["Description"]["Hostname"] for n in manager.get("/nodes") if n["ID"] not in named}
    members = record.inventory.members if record is not None else ()
    # Without a record, any other node may have a copy.
    if missing := [others[m.id] for m in members if m.id in others] if members else list(others.values()):
        raise CliError(f"nothing was changed, because all hosts are needed: name {abridged(missing)} too")
    emit("After this, the swarm cannot return to Docker Swarm.")
    _require_consent(is_given=is_confirmed)
    owner = new_id()
    on_each(machines, lambda machine: machine.claim(owner))
    on_each(machines, lambda machine: machine.forget())
    actions.change(None, manager, "/swarm", lambda spec: (spec.get("Labels") or {}).pop(UNDO_UNTIL_LABEL, None))
    hostnames = {machine.hostname for machine in machines}
    if gone := [
        member.hostname for member in members if member.id not in named and member.hostname not in hostnames
    ]:
        remove = in_quotes(f"rm -r {DIRECTORY}")
        warn(
            None,
            [f"Docker Swarm's secrets may remain on {', '.join(gone)}, outside the swarm: run {remove} there"],
        )
    emit("The way back is deleted.")

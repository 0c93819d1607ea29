"""Keeps the record of a takeover on all hosts, and runs the steps."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from typing import TypeVar

from pyswarm.cli.api.client import Client
from pyswarm.cli.provision.takeover.machine import Engine, Machine
from pyswarm.cli.provision.takeover.record import Inventory, Member, Record, Step, as_stored, newest
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import note
from pyswarm.common.ids import new_id
from pyswarm.common.text import abridged

T = TypeVar("T")
_MAX_PARALLEL = 32


def on_each(machines: Sequence[Machine], work: Callable[[Machine], T]) -> list[T]:
    """Does the work on all hosts at once, and returns the results in order. If it fails on some, raises a CliError
    that names them, after it has ended on all.
    """

    def attempt(machine: Machine) -> tuple[T] | str:
        try:
            return (work(machine),)
        except CliError as exc:
            return f"{machine.name}: {exc}"

    pool = ThreadPoolExecutor(_MAX_PARALLEL)
    try:
        results = list(pool.map(attempt, machines))
    finally:
        # After Ctrl-C, the threads end when their sessions are closed.
        pool.shutdown(wait=False, cancel_futures=True)
    if failures := [result for result in results if isinstance(result, str)]:
        raise CliError("; ".join(failures))
    return [result[0] for result in results if not isinstance(result, str)]


def read_record(machines: Sequence[Machine]) -> Record | None:
    """Returns the newest record on these hosts, or None."""
    return newest(on_each(machines, lambda machine: machine.read_record()))


class Journal:
    """The hosts of a takeover, and its record. Raises CliError unless the hosts are exactly the record's nodes."""

    def __init__(self, machines: Sequence[Machine], record: Record) -> None:
        #: A step may replace it. The hosts get the new record when the next step begins.
        self.record = record
        named = {machine.hostname: machine for machine in machines}
        members = record.inventory.members
        if missing := [member.hostname for member in members if member.hostname not in named]:
            raise CliError(f"nothing was changed, because all hosts are needed: name {abridged(missing)} too")
        #: By the IDs of their nodes. The managers come first.
        self.machines = {member.id: named[member.hostname] for member in members}
        #: The host through which the new swarm is reached. An undo looks for one that is still a manager.
        self.manager = self.first
        self._has_claimed = False

    @property
    def inventory(self) -> Inventory:
        return self.record.inventory

    @property
    def first(self) -> Machine:
        """The host of Docker Swarm's first manager, which forms the new swarm."""
        return self.machines[self.inventory.members[0].id]

    @property
    def docker(self) -> Engine:
        """The API of Docker Swarm."""
        return self.first.engine

    @property
    def swarm(self) -> Client:
        """The API of the new swarm."""
        return self.manager.swarm

    def each(self, work: Callable[[Machine, Member], T], members: Iterable[Member] | None = None) -> list[T]:
        """Does the work on the hosts of all members, or of these, as ``on_each`` does. Once the hosts are claimed,
        it fails on those that another command has claimed since.
        """
        chosen = {self.machines[m.id]: m for m in (self.inventory.members if members is None else members)}

        def guarded(machine: Machine) -> T:
            if self._has_claimed:
                machine.require_owner()
            return work(machine, chosen[machine])

        return on_each(list(chosen), guarded)

    def require_owner(self) -> None:
        """Raises CliError if another command has claimed the hosts since this one."""
        self.first.require_owner()

    def claim(self) -> None:
        """Takes the hosts from any other command. Raises CliError if one has gone on since the record was read."""
        owner = new_id()
        found = newest(self.each(lambda machine, _: machine.claim(owner)))
        if (found.serial if found is not None else 0) != self.record.serial:
            raise CliError("another command has just worked on this takeover: run this one again")
        self._has_claimed = True

    def run(self, steps: Iterable[Step], actions: Mapping[Step, Callable[[], None]]) -> None:
        """Records and takes one step after the other. A step without an action is only recorded."""
        for step in steps:
            self.record = as_stored(self.record.at(step))
            self.each(lambda machine, _: machine.write_record(self.record))
            if step in actions:
                note(step.value)
                actions[step]()

"""Disks that are put back to an earlier state or emptied, and the operator who repairs the member.

Only what the documentation promises to notice is expected to be noticed: the others are up and reach each other,
and there was time for them to learn what the member had. Where nobody who answers knows what was forgotten, the
member counts as lost, and this cluster would have too few managers.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Callable

import msgspec

from pyswarm.common.errors import PyswarmError
from sim.checks import Checks
from sim.cluster import Cluster, Gone, Machine
from sim.workload import Workload

#: Marks travel once per second, and a member says as often on which folder it runs.
_KNOWN_AFTER_S = 2.5
#: The same for what the leader knows by itself.
_ACKNOWLEDGED_AFTER_S = 0.5
_SETTLE_LIMIT_S = 8.0
_NOTICE_LIMIT_S = 8.0
_REPAIR_LIMIT_S = 15.0
_POLL_S = 0.05
#: With fewer members the others are no majority.
_FEWEST = 3
_CHANGE_TIMEOUT_S = 3.0


class Backup(msgspec.Struct, frozen=True):
    """A copy of a disk, an index that its log does not exceed, and the members that it knows."""

    files: dict[str, bytes]
    last_index: int
    members: frozenset[str]


class Setbacks:
    """Sets back one member at a time. ``calm`` makes everything work, for as long as no other trouble is made."""

    def __init__(
        self,
        cluster: Cluster,
        workload: Workload,
        checks: Checks,
        rng: random.Random,
        note: Callable[[str], None],
        calm: Callable[[], None],
    ) -> None:
        self._cluster = cluster
        self._workload = workload
        self._checks = checks
        self._rng = rng
        self._note = note
        self._calm = calm
        self._backups: dict[str, Backup] = {}
        self.counts: Counter[str] = Counter()

    def back_up(self) -> None:
        """Copies what is durable of one member, sometimes in place of an older copy."""
        candidates = [m for m in self._cluster.up() if m.name not in self._backups or self._rng.random() < 0.3]
        if candidates:
            machine = self._rng.choice(candidates)
            members = frozenset(self._members(machine))
            self._backups[machine.name] = Backup(machine.platter.copy(), self._last_index(machine), members)

    async def put_back(self) -> None:
        """Puts a member's disk back to its copy, while the others go on or lose their leader."""
        quiet = self._rng.random() < 0.5
        leader = await self._settled(quiet)
        try:
            if leader is not None:
                await self._put_back(leader, and_lose_leader=quiet)
        finally:
            self._workload.quiet = False

    async def _put_back(self, leader: Machine, *, and_lose_leader: bool) -> None:
        members = self._members(leader)
        # The member asks those that it knows.
        names = [n for n in members if n in self._backups and self._backups[n].members.issuperset(members)]
        if and_lose_leader and leader.name in names:
            names.remove(leader.name)
        if not names or len(members) < _FEWEST:
            self.back_up()
            return
        machine = self._cluster.machines[self._rng.choice(names)]
        backup = self._backups.pop(machine.name)
        known = self._applied(machine)
        if not and_lose_leader:
            # The member may lose again what it gets from now on, before others know of it; up to here all know.
            before = self._state(leader, quiet=False)
            await asyncio.sleep(_ACKNOWLEDGED_AFTER_S)
            if self._state(leader, quiet=False) != before or not self._all_have(members, known):
                return
        self._note(f"{machine.name}: its disk is put back to entry {backup.last_index} or before, it had {known}")
        self._cluster.crash(machine, power=True)
        if and_lose_leader:
            self._cluster.crash(leader, power=self._rng.random() < 0.5)
        machine.platter.put_back(backup.files)
        machine.set_back = True
        self._checks.forgot(machine.name, known, lambda: self._last_index(machine))
        self._cluster.start(machine)
        self.counts["disks put back"] += 1
        deadline = self._cluster.now() + _NOTICE_LIMIT_S
        while not machine.refused and not (self._is_confirmed(machine) and self._applied(machine) >= known):
            if self._cluster.now() > deadline:
                self._checks.fail(f"{machine.name} was put back, and neither stopped nor got what it forgot")
            await asyncio.sleep(_POLL_S)
        self._checks.recovered(machine.name)
        self._cluster.start(leader)
        if machine.refused:
            self.counts["put back disks refused"] += 1
            await self._stays_refused(machine)
            self._workload.quiet = False
            await self._replace(machine)
        machine.set_back = False

    async def empty(self) -> None:
        """Empties a member's folder: the member does not start until it is removed and joins again."""
        leader = await self._settled(quiet=False)
        members = self._members(leader) if leader is not None else []
        if len(members) < _FEWEST:
            return
        machine = self._cluster.machines[self._rng.choice(members)]
        self._note(f"{machine.name}: its folder is emptied")
        self._cluster.crash(machine, power=True)
        machine.platter.put_back({})
        machine.set_back = machine.emptied = True
        self.counts["folders emptied"] += 1
        self._cluster.start(machine)
        await self._stays_refused(machine)
        await self._replace(machine)
        machine.set_back = False

    # -- parts of it --------------------------------------------------------------------------------------

    def _members(self, machine: Machine) -> list[str]:
        """The members that this machine knows."""
        return [m.node_id for m in machine.manager.node.members] if machine.manager is not None else []

    def _applied(self, machine: Machine) -> int:
        return machine.manager.node.applied_index if machine.manager is not None else 0

    def _last_index(self, machine: Machine) -> int:
        """The last index of its log, at this moment."""
        storage = machine.manager.node._storage if machine.manager is not None else None
        return storage.journal.last_index if storage is not None else 0

    def _is_confirmed(self, machine: Machine) -> bool:
        storage = machine.manager.node._storage if machine.manager is not None else None
        return storage is not None and storage.eligibility.confirmed

    def _all_have(self, members: list[str], index: int) -> bool:
        return all(self._applied(self._cluster.machines[name]) >= index for name in members)

    async def _settled(self, quiet: bool) -> Machine | None:
        """Returns the leader once it has led all members for long enough that they know of one another, or None.

        With ``quiet``, all members have everything by then.
        """
        self._calm()
        self._workload.quiet = quiet
        deadline, since, seen = self._cluster.now() + _SETTLE_LIMIT_S, self._cluster.now(), None
        while self._cluster.now() < deadline:
            await asyncio.sleep(_POLL_S)
            leader = self._cluster.leader()
            state = None if leader is None else self._state(leader, quiet)
            if state is None or state != seen:
                since, seen = self._cluster.now(), state
            elif self._cluster.now() - since > _KNOWN_AFTER_S:
                return leader
        self._workload.quiet = False
        return None

    def _state(self, leader: Machine, quiet: bool) -> object:
        """What must not change; None while a member is down, or behind when it should not be."""
        if leader.manager is None or self._cluster.leader() is not leader:
            return None
        node = leader.manager.node
        machines = [self._cluster.machines[name] for name in self._members(leader)]
        if any(m.manager is None for m in machines):
            return None
        if quiet and {self._applied(m) for m in machines} != {node.commit_index}:
            return None
        if any(self._applied(m) + 50 < node.commit_index for m in machines):
            return None
        runs = tuple(m.incarnation for m in machines)
        return leader.name, node.term, runs, node.commit_index if quiet else 0

    async def _stays_refused(self, machine: Machine) -> None:
        """Checks that the member refuses to run however often somebody starts it."""
        for _ in range(self._rng.randint(1, 2)):
            await self._ended(machine)
            self._cluster.start(machine)
        await self._ended(machine)

    async def _ended(self, machine: Machine) -> None:
        deadline = self._cluster.now() + _NOTICE_LIMIT_S
        while machine.process is not None:
            if self._cluster.now() > deadline:
                self._checks.fail(f"{machine.name} goes on with a disk it cannot use")
            await asyncio.sleep(_POLL_S)

    async def _replace(self, machine: Machine) -> None:
        """Does what an operator does: removes the member, empties its folder and lets it join."""
        deadline = self._cluster.now() + _REPAIR_LIMIT_S
        while not await self._take_out(machine):
            await self._again(deadline, f"{machine.name} cannot be removed")
        await self._ended(machine)
        self._backups.pop(machine.name, None)
        machine.platter.put_back({})
        machine.set_back = machine.emptied = machine.refused = False
        while not await self._let_join(machine):
            await self._again(deadline, f"{machine.name} cannot join again")
        self.counts["members replaced"] += 1

    async def _again(self, deadline: float, what: str) -> None:
        if self._cluster.now() > deadline:
            self._checks.fail(f"{what}, {_REPAIR_LIMIT_S:g} s after its disk was found to be unusable")
        for other in self._cluster.machines.values():
            if not other.refused:
                self._cluster.start(other)
        await asyncio.sleep(_POLL_S)

    async def _take_out(self, machine: Machine) -> bool:
        leader = self._cluster.leader()
        if leader is None or leader.manager is None:
            return False
        node = leader.manager.node
        if not await self._changed(leader, lambda: node.remove_member(machine.name, _CHANGE_TIMEOUT_S)):
            return False
        machine.joined_with = tuple(m for m in node.members if m.node_id != machine.name)
        return True

    async def _let_join(self, machine: Machine) -> bool:
        leader = self._cluster.leader()
        if leader is None or leader.manager is None:
            return False
        node = leader.manager.node
        self._cluster.start(machine)
        return await self._changed(leader, lambda: node.add_member(machine.member, _CHANGE_TIMEOUT_S))

    async def _changed(self, leader: Machine, change: Callable[[], object]) -> bool:
        try:
            await self._cluster.call(leader, change)  # type: ignore[arg-type]
        except (PyswarmError, Gone) as exc:
            self._note(f"{leader.name}: the members do not change: {exc}")
            return False
        return True

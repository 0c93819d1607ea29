"""Three managers on a lab, two guests as their workers, and the databases that run on those."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from failover.clients import Load, stored_ids
from failover.guest_swarm import GuestSwarm, wait
from failover.guests import Guest, make_disk
from lab.names import lab_of
from support.cluster import NO_DEFAULT_BACKUPS, Cluster
from support.lab import Lab

MANAGERS = 3
#: An emulated host may be busy for many seconds.
HEARTBEAT_S = 10
#: A wait on a host that works ends after so many commits.
_SOME_COMMITS = 20


class Database(NamedTuple):
    """A service with PostgreSQL."""

    service: str
    volume: str
    port: int


class Swarm(GuestSwarm):
    """A swarm that checks the databases against what their clients were told."""

    def __init__(self, lab: Lab) -> None:
        guests = [Guest(lab_of(lab.prefix), number) for number in (1, 2)]
        super().__init__(Cluster(lab, MANAGERS, MANAGERS), guests)
        self.loads: dict[Database, Load] = {}
        self.checked_commits = 0
        self.figures: dict[str, str] = {}

    def make_disk(self) -> Path:
        return make_disk()

    def form(self) -> None:
        """Makes the swarm, while the guests boot. Tasks run only on those."""
        self.cluster.form("--dispatcher-heartbeat", f"{HEARTBEAT_S}s", NO_DEFAULT_BACKUPS)
        for host in self.cluster.managers:
            self.pyswarm("node", "update", "--availability", "drain", host)
        self.join_guests()

    def figure(self, what: str, value: str) -> None:
        """Keeps a result for the end of the run."""
        self.figures[what] = value
        print(f"{what}: {value}", flush=True)

    def volume(self, database: Database) -> dict[str, Any]:
        """Returns what ``volume ls`` shows of its volume; nothing if it is not listed."""
        listed = [
            each for each in self.cluster.get("/pyswarm/volumes")["Volumes"] if each["Name"] == database.volume
        ]
        assert len(listed) <= 1, listed
        return dict(listed[0]["Pyswarm"]) if listed else {}

    def state(self, database: Database) -> str:
        """Returns the state of its standby."""
        return str(self.volume(database).get("Standby", {}).get("State", ""))

    def hosts(self, database: Database) -> tuple[Guest, Guest]:
        """Returns the guest with its volume, and the other one."""
        name = wait(lambda: self.volume(database).get("Hostname"), f"{database.volume} is on a host")
        first, second = self.guests
        return (first, second) if name == first.name else (second, first)

    def wait_for_state(self, database: Database, *states: str) -> None:
        """Prints each state of its standby until it has one of these."""
        began_s, seen = time.monotonic(), [""]

        def has_state() -> bool:
            if (state := self.state(database)) != seen[-1]:
                seen.append(state)
                print(f"{database.volume} after {time.monotonic() - began_s:.0f} s: {state}", flush=True)
            return state in states

        # Each listing costs the guests processor time.
        wait(has_state, f"the standby of {database.volume} is {' or '.join(states)}", interval_s=3.0)

    def tasks(self, database: Database) -> set[str]:
        """Returns the ids of the tasks that it has had."""
        return {task.id for task in self.cluster.tasks(database.service)}

    @contextmanager
    def under_load(self, *databases: Database) -> Iterator[None]:
        """Has clients commit before, during and after the block. Then each commit must be in its database."""
        addresses = {guest.name: guest.address for guest in self.guests}
        self.loads = {database: Load(addresses, database.port) for database in databases}
        try:
            for database in databases:
                self.wait_for_commits(database, self.hosts(database)[0])
            yield
            for database in databases:
                self.wait_for_commits(database, self.hosts(database)[0])
        finally:
            for load in self.loads.values():
                load.stop()
        for database, load in self.loads.items():
            self.check_commits(database)
            self.checked_commits += len(load.commits)

    def wait_for_commits(self, database: Database, guest: Guest) -> None:
        """Waits until the guest acknowledges commits that were sent from now on."""
        now_s, load = time.monotonic(), self.loads[database]
        wait(
            lambda: len(load.since(now_s, guest.name)) >= _SOME_COMMITS,
            f"{database.service} commits on {guest.name}",
        )

    def check_commits(self, database: Database) -> None:
        """Fails if the database lacks a commit that was acknowledged."""
        commits = list(self.loads[database].commits)
        stored = stored_ids(self.hosts(database)[0].address, database.port)
        lost = [commit for commit in commits if commit.id not in stored]
        assert not lost, f"{database.service} has lost {len(lost)} of {len(commits)} commits, first {lost[0]}"
        print(f"{database.service} has all {len(commits)} acknowledged commits", flush=True)


def holds(probe: Callable[[], bool], seconds: float, what: str) -> None:
    """Fails unless something stays true for so long."""
    until_s = time.monotonic() + seconds
    while time.monotonic() < until_s:
        assert probe(), f"not for {seconds:g} s: {what}"
        time.sleep(3.0)

"""A swarm of a lab's hosts and of virtual machines."""

import subprocess
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from failover.guests import LIMIT_S, Guest
from support.cluster import Cluster
from support.env import wait_until

T = TypeVar("T")


class GuestSwarm(ABC):
    """A cluster on a lab, with guests as further workers. Commands go to the first manager."""

    def __init__(self, cluster: Cluster, guests: list[Guest]) -> None:
        self.lab = cluster.lab
        self.cluster = cluster
        self.guests = guests

    @abstractmethod
    def make_disk(self) -> Path:
        """Returns a new root disk for the guests, on which this clone is installed."""

    @abstractmethod
    def form(self) -> None:
        """Makes the swarm, while the guests boot."""

    def join_guests(self) -> None:
        """Joins the guests as workers once they have booted, and waits until they are ready."""
        token = self.pyswarm("swarm", "join-token", "--quiet", "worker").strip()
        for guest in self.guests:
            guest.wait_for_daemon()
            # The command may stop waiting, as Docker's does, while the host goes on joining.
            print(guest.sh(f"pyswarm swarm join --token {token} {self.lab.ip('h1')}:2377 2>&1", check=False))
        for guest in self.guests:
            self.wait_for_node(guest, "ready")

    def pyswarm(self, *arguments: str, check: bool = True) -> str:
        """Returns what a command prints."""
        return self.command(*arguments, check=check).stdout

    def command(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a command."""
        return self.lab.sh("h1", "pyswarm", *arguments, check=check, timeout_s=2 * LIMIT_S)

    def wait_for_node(self, guest: Guest, state: str) -> None:
        """Waits until the managers call it ``ready`` or ``down``."""

        def states() -> dict[str, str]:
            return {node["Description"].get("Hostname"): node["Status"]["State"] for node in self.cluster.nodes()}

        wait(lambda: states().get(guest.name) == state, f"{guest.name} is {state}")

    def switch_on(self, guest: Guest) -> None:
        """Starts a guest unless it runs, and waits until it is ready."""
        guest.power_on()
        guest.wait_for_daemon()
        self.wait_for_node(guest, "ready")

    def diagnosis(self) -> str:
        """Returns what helps to understand a failure."""
        shown = [self.pyswarm(*command, check=False) for command in (("status",), ("volume", "ls"))]
        return "\n".join([*shown, *(f"--- {guest.name}\n{guest.diagnosis()}" for guest in self.guests)])


def wait(probe: Callable[[], T], what: str, interval_s: float = 1.0) -> T:
    """Waits for as long as a step in a guest may take."""
    return wait_until(probe, LIMIT_S, what, interval_s)

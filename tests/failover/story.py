"""Takes the steps of a test on a swarm with guests. Each such test also has the steps ``up``, ``update`` and
``down``.
"""

import subprocess
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from failover.guest_swarm import GuestSwarm
from failover.guests import Guest
from support.steps import step
from systemd.hosts import netns_of

S = TypeVar("S", bound=GuestSwarm)


def take_steps(
    swarm: S, steps: Mapping[str, Callable[[S], None]], story: Iterable[str], names: Sequence[str]
) -> None:
    """Takes the steps with these names, and leaves the hosts as they are then. Without names, it brings the hosts
    up, takes the steps of the story, and takes the hosts down.
    """
    known = ["up", "update", *steps, "down"]
    if unknown := [name for name in names if name not in known]:
        raise SystemExit(f"there is no step {unknown[0]}; choose from: {' '.join(known)}")
    try:
        for name in names or ["up", *story]:
            take(swarm, steps, name)
    finally:
        if not names:
            down(swarm)


def take(swarm: S, steps: Mapping[str, Callable[[S], None]], name: str) -> None:
    """Takes one step."""
    if name == "up":
        up(swarm)
    elif name == "down":
        down(swarm)
    else:
        action = steps.get(name, update)
        with netns_of(swarm.lab.netns("sw")), step(f"{name}: {action.__doc__}"):
            try:
                action(swarm)
            except BaseException as failure:
                if isinstance(failure, subprocess.CalledProcessError):
                    print(failure.output, flush=True)
                print(swarm.diagnosis(), flush=True)
                raise


def up(swarm: GuestSwarm) -> None:
    """Makes the hosts and their swarm."""
    down(swarm)
    with step("pyswarm is installed on the guests' disk"):
        disk = swarm.make_disk()
    with step("the hosts start, and form a swarm"):
        swarm.lab.up(len(swarm.cluster.hosts))
        with netns_of(swarm.lab.netns("sw")):
            for guest in swarm.guests:
                guest.create(disk)
                guest.power_on()
            disk.unlink()
            swarm.form()


def update(swarm: GuestSwarm) -> None:
    """all hosts are on and connected, and get this clone's source"""
    for host in swarm.cluster.hosts:
        swarm.lab.kill(host, "daemon", "TERM")
    swarm.lab.up(len(swarm.cluster.hosts))
    for guest in swarm.guests:
        guest.reconnect()
        guest.power_on()
    for guest in swarm.guests:
        guest.update_source()
    with ThreadPoolExecutor() as both:
        list(both.map(Guest.restart_daemon, swarm.guests))
    for guest in swarm.guests:
        swarm.wait_for_node(guest, "ready")


def down(swarm: GuestSwarm) -> None:
    """Removes the hosts."""
    for guest in swarm.guests:
        guest.cut_power()
    swarm.lab.down()

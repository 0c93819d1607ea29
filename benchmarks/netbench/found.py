"""Measures how soon another host finds a task by name, and how soon it no longer does."""

import os
import signal
import time
from collections import defaultdict

import names
from servicebench.systems import Systems
from storebench.figures import log
from support.cluster import Cluster

from netbench import tasks
from netbench.report import Spread

#: Tasks in a round. Every other one is removed, the rest are killed. Swarm's take three times as long.
TASKS = {"pyswarm": 20, "swarm": 10}
AIM_S = 0.3

#: Asks the container's own resolver for a name every 5 ms, and prints when it sent the first question that got the
#: expected answer. Swarm's resolver does not answer when it can ask nobody else, so a second without an answer
#: counts as "gone" too.
_ASKER = """
import select, socket, struct, sys, time
name, wanted = sys.argv[1], sys.argv[2] == "there"
asked = b"".join(bytes([len(p)]) + p.encode() for p in name.split(".")) + b"\\0" + struct.pack("!2H", 1, 1)
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.connect(("127.0.0.11", 53)); s.setblocking(False)
print("asking", flush=True)
sent, known_at, number = [], time.time(), 0
def end(at):
    print(at, flush=True)
    sys.exit()
while True:
    sent.append(time.time())
    s.send(struct.pack("!6H", number, 256, 1, 0, 0, 0) + asked)
    number = len(sent) & 0xFFFF
    while (left := sent[-1] + 0.005 - time.time()) > 0 and select.select([s], [], [], left)[0]:
        answer, answers = struct.unpack("!H4xH", s.recv(512)[:8])
        at = sent[answer]
        if wanted == (answers > 0):
            end(at)
        known_at = max(known_at, at)
    if not wanted and sent[-1] - known_at > 1:
        end(min(at for at in sent if at > known_at))
"""


class _Found:
    """Collects, for each system, how long a task's name takes to resolve after the start, and to vanish after a
    removal or a kill.
    """

    def __init__(self) -> None:
        self.answered: defaultdict[str, list[float]] = defaultdict(list)
        self.removed: defaultdict[str, list[float]] = defaultdict(list)
        self.killed: defaultdict[str, list[float]] = defaultdict(list)

    def measure(self, system: str, cluster: Cluster, netns: str, number: int) -> None:
        """Starts a task and times how soon its name resolves in ``netns``. Then kills the task (odd ``number``) or
        removes its service, and times how soon the name is gone.
        """
        name = f"found{number}"
        asker = names.start_in(netns, _ASKER, f"tasks.{name}", "there")
        tasks.begin_on(cluster, "h2", name)
        answered_at = float(names.finish(asker))
        task = cluster.wait_running(name, 1)[0]
        container = cluster.containers(task.node)[task.container]
        self.answered[system].append(answered_at - names.epoch_s(container["State"]["StartedAt"]))
        asker = names.start_in(netns, _ASKER, f"tasks.{name}", "gone")
        began_at = time.time()
        if number % 2:
            os.kill(container["State"]["Pid"], signal.SIGKILL)
            self.killed[system].append(float(names.finish(asker)) - began_at)
            tasks.remove(cluster, name)
        else:
            tasks.remove(cluster, name)
            self.removed[system].append(float(names.finish(asker)) - began_at)

    def figures(self) -> list[Spread]:
        """Returns the figures of all samples."""
        return [
            Spread("started to answered by name", dict(self.answered), {"pyswarm": AIM_S}),
            Spread("rm to name gone", dict(self.removed)),
            Spread("kill to name gone", dict(self.killed)),
        ]


def bench_found(systems: Systems, repeat: int) -> list[Spread]:
    """Measures how long another host takes to find and to lose a task's name.

    The first time is from the container's start, as its engine has it, to the first answer in a container on
    another host. The others are from ``service rm``, and from the task's death, until the name is gone there.
    """
    found = _Found()
    asking = {}
    for system, cluster in systems.in_turn(0):
        asking[system] = tasks.netns(cluster, tasks.run_on(cluster, "h1", "asker"))
    for number in range(repeat):
        for system, cluster in systems.in_turn(number):
            for task in range(TASKS[system]):
                found.measure(system, cluster, asking[system], number * TASKS[system] + task)
            log(f"names {number}, {system}: last answered after {found.answered[system][-1]:.3f} s")
    for _, cluster in systems.in_turn(0):
        tasks.remove(cluster, "asker")
    return found.figures()

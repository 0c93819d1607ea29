"""Draws a swarm and a project, loses a host, and compares what happens with what the dry run has printed."""

import itertools
import random
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.naming import display_name
from pyswarm.manager.volume_data.operations.steps import unfinished
from support.simulated.admin import DIFFERENT_MOMENTS, Admin, problems_in, suggested_in
from support.simulated.agents import DOWN_AFTER_S, IMAGE_WITH_VOLUME
from support.simulated.host import Container, Data, Directory, Host
from support.simulated.model import Model, includes
from support.simulated.world import PROJECT, Outcome, World, simulated_swarm

_GIB = 2**30
_STANDBY = {"pyswarm.size": "1G", "pyswarm.standby": "1"}
_NO_BACKUP = {"pyswarm.backup-every": "0"}
_CACHE = {"pyswarm.cache": "true"}
_PROTECTIONS = ({}, {}, {"pyswarm.size": "1G"}, _STANDBY, _STANDBY, _STANDBY | _NO_BACKUP, _NO_BACKUP, _CACHE)
_UNITS_S = {"second": 1, "minute": 60}
#: Enough for the scheduler to replace all tasks that it can.
_SETTLE_S = 20.0
BY_ITSELF, FEWER, FROM_COPY, BLOCKED = "by itself", "with fewer tasks", "after a failover", "cannot continue"
_MAX_REMEDIES = 12
_CONSISTENT = "--consistent"
_LOSS = re.compile(rf"(\d+) (second|minute)s? of writes to ([\w.-]+(?:, {PROJECT}_[\w.-]+)*)")


class Promise(NamedTuple):
    """What the dry run of ``node failover`` predicts for one service: its outcome, the seconds of writes that each
    volume loses, and the caches that start empty.
    """

    outcome: str
    losses_s: dict[str, int]
    caches: list[str]


def _rows(output: str) -> Iterator[tuple[str, str]]:
    yield from re.findall(rf"^({PROJECT}_\w+)  +(.*)$", output, re.MULTILINE)
    for names, text in re.findall(rf"^{PROJECT}  +(.*?): each (.*)$", output, re.MULTILINE):
        yield from ((f"{PROJECT}_{name}", text) for name in names.split(", "))


def promises_in(output: str, view: View) -> dict[str, Promise]:
    """Parses the output of ``node failover``, and returns the prediction for each service by its name."""
    for volume in view.volumes.values():
        output = output.replace(display_name(view, volume), volume.spec.name)
    found = {}
    for name, text in _rows(output):
        outcome = next((each for each in (BLOCKED, FEWER, BY_ITSELF) if each in text), FROM_COPY)
        caches = re.findall(rf"{PROJECT}_[\w.-]+", text.partition("starts with an empty")[2].partition(";")[0])
        losses_s = {}
        for count, unit, names in _LOSS.findall(text.partition(_CONSISTENT)[0]):
            losses_s |= dict.fromkeys(names.split(", "), int(count) * _UNITS_S[unit])
        found[name] = Promise(outcome, losses_s, caches)
    return found


def draw_project(rng: random.Random) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns the services and the volumes of a random Compose file."""
    volumes = {name: {"labels": rng.choice(_PROTECTIONS)} for name in ("data", "files", "logs")}
    services: dict[str, Any] = {}
    mount_counts = rng.choice([[0, 0, 1, 1, 2], [0, 0, 0, 1]])
    for number in range(rng.randint(3, 8)):
        deploy: dict[str, Any] = {}
        service = {"image": IMAGE_WITH_VOLUME if rng.random() < 0.1 else "web", "pull_policy": "never"}
        mounts = [f"{name}:/{name}" for name in rng.sample(sorted(volumes), rng.choice(mount_counts))]
        extras: dict[str, Any] = {"volumes": mounts, "deploy": deploy}
        if rng.random() < 0.6:
            deploy["resources"] = {"reservations": {"memory": f"{rng.choice([1, 1, 2])}G"}}
        if rng.random() < 0.2:
            deploy["placement"] = {"constraints": [f"node.hostname != h{rng.randint(1, 3)}"]}
        owners = [name for name, each in services.items() if "network_mode" not in each]
        if owners and rng.random() < 0.2:
            extras["network_mode"] = f"service:{rng.choice(owners)}"
        elif rng.random() < 0.25:
            extras["ports"] = [{"target": 80, "published": rng.choice([81, 82]), "mode": "host"}]
        elif not mounts and rng.random() < 0.5:
            deploy["replicas"] = rng.randint(2, 3)
            if rng.random() < 0.3:
                deploy.setdefault("placement", {})["max_replicas_per_node"] = 1
        services[f"s{number}"] = service | extras
    return services, volumes


class Loss:
    """A random scenario in which a swarm loses a host. Call ``deploy``, and then the phases of each loss. A failed
    check raises AssertionError with all commands so far.
    """

    def __init__(self, world: World, model: Model, seed: int) -> None:
        self._world, self._model, self._rng = world, model, random.Random(seed)
        self.log: list[str] = []
        #: When the applications wrote, and what the volumes had then.
        self._history: list[tuple[float, dict[str, Data]]] = []
        self.promises: dict[str, Promise] = {}
        self._before = Counter[str]()
        self._lost = world.manager
        self._unsent: dict[str, Data] = {}
        self._admin = Admin(world, model, self.log)
        self._services: dict[str, Any] = {}
        self._volumes: dict[str, Any] = {}
        self._strays: list[Data] = []

    def _run(self, *argv: str) -> Outcome:
        return Outcome(self._admin.run(*argv), self._admin.output)

    def _check(self, is_true: object, claim: str) -> None:
        if is_true and not self._model.violations:
            return
        tasks = (task for task in self._world.store.view.tasks.values() if task.is_wanted and not task.is_serving)
        waiting = [f"{task.service_name}.{task.slot} waits: {task.status.err}" for task in tasks]
        raise AssertionError(
            "\n".join([*self.log, self._layout(), *waiting, *(self._model.violations or [claim])])
        )

    def _containers(self) -> list[tuple[Host, Container]]:
        up = (host for host in self._world.hosts if host.is_up)
        return [(host, each) for host in up for each in host.containers.values() if each.is_running]

    def _running(self) -> Counter[str]:
        return Counter(container.task.service_name for _, container in self._containers())

    def _layout(self) -> str:
        return " ".join(f"{host.name}:{c.task.service_name}.{c.task.slot}" for host, c in self._containers())

    def _write(self) -> None:
        for host, container in self._containers():
            self._model.write(host, container)
        data = {
            name: host.volumes[name].data for host, each in self._containers() for name in each.volumes.values()
        }
        self._history.append((self._world.loop.time(), data))

    def deploy(self) -> None:
        """Adds random hosts and deploys a random project. Services that do not fit are left out, as the plan
        assumes a swarm that works.
        """
        world, rng = self._world, self._rng
        for _ in range(rng.choice([2, 3, 3, 4])):
            host = world.add_host(rng.choice([2, 3, 4, 8]) * _GIB)
            self.log.append(f"{host.name} has {host.memory_bytes // _GIB} GiB")
        if rng.random() < 0.5:
            world.fill_manager()
        self._run("swarm", "update", "--volume-backup-every", "60s")
        services, volumes = draw_project(rng)
        while True:
            world.write_project(services, volumes)
            is_ok, output = world.pyswarm("compose", "up", "-d", "--remove-orphans")
            world.wait(_SETTLE_S)
            if is_ok and all(task.is_serving for task in world.store.view.tasks.values() if task.is_wanted):
                break
            self._check(len(services) > 1 or is_ok, output)
            if len(services) == 1:
                services = {
                    "s0": {"image": "web", "pull_policy": "never", "volumes": ["data:/data"], "deploy": {}}
                }
            else:
                services.popitem()
        self.log += [f"{name}: {each}" for name, each in (services | volumes).items()]
        self._services, self._volumes = services, volumes

    def leave_strays(self) -> None:
        """Gives random hosts unused volumes with the same names as the project's volumes."""
        names, share = sorted(self._model.keys), self._rng.choice([0, 0.3, 0.9])
        for host, name in itertools.product(self._world.hosts, names):
            if name not in host.volumes and self._rng.random() < share:
                self._strays.append(self._model.other_data(name))
                host.volumes[name] = Directory(self._strays[-1], is_foreign=True)
                self.log.append(f"{host.name} has an unused {name}")

    def work(self) -> None:
        """Lets the applications write several times, while time passes for backups and standbys."""
        for _ in range(self._rng.randint(4, 8)):
            self._write()
            self._world.wait(self._rng.uniform(5, 30))
        self._write()
        self._world.wait(1)

    def lose_host(self) -> None:
        """Reads the dry run's plan for a random host, and cuts that host off. In most runs, it then checks that
        the services which the plan says continue by themselves do so.
        """
        world, self._before = self._world, self._running()
        self.log.append(self._layout())
        lost = self._choose_host()
        self._is_survivable, output = self._run("node", "failover", "--dry-run", lost.name)
        self.promises = promises_in(output, world.store.view)
        names = {container.task.service_name for container in lost.containers.values()}
        self._check(names == self.promises.keys(), "the plan has other services than the host")
        self._cut_off()
        self._allow_promised_data()
        if self._rng.random() < 0.7:
            world.wait(DOWN_AFTER_S + _SETTLE_S)
            self._check_services(BY_ITSELF)

    def _choose_host(self) -> Host:
        self._lost = self._rng.choice([host for host, _ in self._containers()])
        return self._lost

    def _cut_off(self) -> None:
        self._unsent = {name: each.data for name, each in self._lost.volumes.items()}
        self._world.run(self._world.lose(self._lost))

    def _allow_promised_data(self) -> None:
        """Allows the loss that the plan has just stated, which counts back from now."""
        for promise in self.promises.values():
            for name in promise.caches:
                self._model.expected_in(name).asked.add(())
            for name, loss_s in promise.losses_s.items():
                since_s, data = self._world.loop.time() - loss_s - 1, self._unsent[name]
                least = max((len(then.get(name, ())) for at_s, then in self._history if at_s < since_s), default=0)
                self._model.expected_in(name).asked.update(data[:count] for count in range(least, len(data)))

    def _check_services(self, *restored: str) -> None:
        """Checks that a service has all its tasks exactly if the plan does not name it, or gives it one of the
        ``restored`` outcomes. Also checks that no sidecar runs without its owner.
        """
        running = self._running()
        for name, count in self._before.items():
            outcome = self.promises[name].outcome if name in self.promises else ""
            if outcome in ("", *restored):
                self._check(running[name] == count, f"{name} has {running[name]} of {count} tasks")
            else:
                self._check(running[name] < count, f"{name} has all its tasks, unlike the plan said")
            self._check(running[name] or outcome != FEWER, f"{name} has no task")
        for host, container in self._containers():
            owner_id = container.task.network_task_id
            self._check(not owner_id or owner_id in host.containers, "a sidecar runs without its owner")

    def fail_over(self) -> None:
        """Runs ``node failover``, sometimes with elections. Checks that it brings back the promised services with
        data no older than promised, and that running it again changes nothing.
        """
        world, rng = self._world, self._rng
        command, plans = ("node", "failover", "--force", self._lost.name), ""
        if rng.random() < 0.3:
            world.wait(DOWN_AFTER_S + 1)
            plans += self._run(*command, "--detach").output
            world.wait(rng.uniform(0, 2))
        for _ in range(rng.choice([0, 1, 2])):
            world.later(rng.uniform(0, 3), world.elect)
        is_ok, plan = self._run(*command)
        self._check_moments(plans + plan)
        if is_ok:
            self._check_services(BY_ITSELF, FROM_COPY)
        self._check(is_ok == self._is_survivable, "the failover's exit code is not that of the dry run")
        world.wait(_SETTLE_S)
        self._check_services(BY_ITSELF, FROM_COPY)
        self._check(not any(op.spec.parent for op in unfinished(world.store.view)), "the failover goes on")
        for expected in self._model.expected.values():
            expected.asked.clear()
        self._write()
        tasks = {container.task.id for _, container in self._containers()}
        self._check(self._run(*command).is_ok == is_ok, "the repetition has another exit code")
        world.wait(_SETTLE_S)
        self._check(tasks == {c.task.id for _, c in self._containers()}, "the repetition has changed tasks")

    def _check_moments(self, plan: str) -> None:
        if DIFFERENT_MOMENTS not in plan:
            self._model.check_moments({name for each in self.promises.values() for name in each.losses_s})
        self._model.accept_disks()

    def recover_by_remedies(self) -> None:
        """Loses a host, follows the remedies in its plan before or after the loss, and fails over. Checks that all
        services run again, and that no unused volume's data is lost.
        """
        world, rng, self._before = self._world, self._rng, self._running()
        self.log.append(self._layout())
        lost = self._choose_host()
        if rng.random() < 0.3:
            self._follow_remedies()
        self._cut_off()
        world.wait(DOWN_AFTER_S + rng.choice([1, _SETTLE_S, 700]))
        if rng.random() < 0.5:
            for service in self._services.values():
                service["environment"] = {"CHANGED": "during the outage"}
            self._up()
            world.wait(rng.choice([_SETTLE_S, 700]))
        plan = self._follow_remedies()
        flags = [_CONSISTENT] if _CONSISTENT in plan and rng.random() < 0.7 else []
        if flags:
            plan = self._follow_remedies(*flags)
            self._check(_CONSISTENT not in plan, "the plan still offers what was asked for")
        self.promises = promises_in(plan, world.store.view)
        self._allow_promised_data()
        is_ok, plan = self._run("node", "failover", "--force", *flags, lost.name)
        self._check_moments(plan)
        self._check(is_ok, "the failover has failed, although its plan had no problem")
        world.wait(3 * _SETTLE_S)
        self._check(self._running() == self._before, "tasks are missing, or too many")
        kept = [data for host in world.hosts for data in host.copies()]
        self._check(all(data in kept for data in self._strays), "the data of an unused volume is gone")

    def _follow_remedies(self, *flags: str) -> str:
        """Follows the dry run's remedies until it reports no problem, and returns that last plan."""
        for _ in range(_MAX_REMEDIES):
            is_ok, plan = self._run("node", "failover", "--dry-run", *flags, self._lost.name)
            if is_ok:
                break
            self._check(problems := problems_in(plan), "the plan names no remedy")
            self._check(self._follow(self._rng.choice(problems)[1]), "the remedy has failed")
            self._world.wait(_SETTLE_S)
        self._check(is_ok, "the remedies do not help")
        return plan

    def _follow(self, remedy: str) -> bool:
        if "add a node" in remedy or "node add" in remedy:
            self.log.append(f"{self._world.add_host(8 * _GIB).name} joins")
            return True
        if remedy.startswith("install btrfs-progs"):
            self._world.equip_manager()  # No other host lacks the programs.
            return True
        if remedy.startswith(("change them", "change the constraints", "make room")):
            for service in self._services.values():
                service["deploy"].pop("placement" if remedy.startswith("change") else "resources", None)
                service.pop("ports", None)
            return self._up()
        self._check(suggested_in(remedy), f"no user knows how to {remedy}")
        return self._admin.follow_remedy(remedy)

    def _up(self) -> bool:
        self._world.write_project(self._services, self._volumes)
        return self._run("compose", "up", "-d").is_ok

    def bring_back(self) -> None:
        """Brings the lost host back. Checks that all services run again, and that the host has set aside its data
        of the volumes that failed over.
        """
        world, lost = self._world, self._lost
        self.log.append(f"{lost.name} returns")
        world.bring_back(lost)
        world.wait(3 * _SETTLE_S)
        self._write()
        self._check(self._running() == self._before, "tasks are missing, or too many")
        for name in {name for promise in self.promises.values() for name in promise.losses_s}:
            kept = (each.data for other, each in lost.volumes.items() if other.startswith(f"{name}-unsent"))
            self._check(any(includes(data, self._unsent[name]) for data in kept), f"{name}-unsent lacks writes")
            self._check(name not in lost.volumes, f"{lost.name} has an outdated {name}")


@contextmanager
def losing(folder: Path, seed: int) -> Iterator[Loss]:
    """Yields a `Loss` scenario on a simulated swarm that has no workers yet."""
    model = Model()
    with simulated_swarm(folder, seed, model, workers=0) as world:
        model.hosts = world.hosts
        yield Loss(world, model, seed)

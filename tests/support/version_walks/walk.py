"""The steps of the walk. After each step the swarm settles, and the rules are checked."""

import base64
import random
import re
import shlex
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from msgspec import convert
from msgspec.structs import replace

from pyswarm.common.docker.labels import REBOOT_LABEL
from pyswarm.common.errors import Unavailable
from pyswarm.common.services.meaning import means_same
from pyswarm.common.services.published_ports import ports_of
from pyswarm.common.services.service_versions import is_canary
from pyswarm.common.types import ServiceSpec, Task, TaskState, timestamp
from pyswarm.common.types.service import CANARY_LABEL
from pyswarm.manager.monitoring.status.slots import MAX_RECOVERY
from pyswarm.manager.tasks.deployments.loop import INTERVAL_S as JUDGED_EVERY_S
from support.every_option import Json, port
from support.simulated.agents import BRIEF_IMAGE, SLOW_IMAGE
from support.simulated.host import Container, Host
from support.simulated.world import World, _DirectClient, simulated_swarm
from support.version_walks import rules
from support.version_walks.clients import DOCKER, PROJECT, STACK, WAYS, Clients, Release, Result
from support.version_walks.fields import BROKEN_IMAGE, COMMON
from support.version_walks.picture import DOMAIN, Camera, Picture, version_of

WEB, API = SERVERS = ("app_web", "app_api")
_WORKERS = 4
#: Long enough for an update of all replicas, a run of ``seed``, and the history's pause after Docker's client.
_SETTLE_S = 100.0
_CLOCK_ERROR_S = 3000.0


class Good(NamedTuple):
    """A state in which all replicas ran one sound version, and to which a rollback can return."""

    release: Release
    #: The spec of ``web``.
    spec: Json
    pictures: dict[str, Picture]
    needs_own_host: bool


def _needs_own_host(spec: ServiceSpec) -> bool:
    """Returns whether no two replicas of a spec can run on one host."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return any(port.publish_mode == "host" for port in ports) or spec.task_template.placement.max_replicas == 1


def _differs(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Returns whether two specs differ in their tasks, ports, labels or replicas."""
    has_same_rest = (ports_of(old), old.labels, old.mode) == (ports_of(new), new.labels, new.mode)
    return not (has_same_rest and means_same(old.task_template, new.task_template))


class Applications:
    """Stands for the programs in the containers."""

    world: World
    #: How many containers of ``seed`` have started.
    seed_runs = 0

    def started(self, host: Host, container: Container) -> None:
        async def crash() -> None:
            host.containers.pop(container.task.id, None)
            self.world._agents.wake_in(0)

        image = container.task.spec.container_spec.image
        self.seed_runs += image == BRIEF_IMAGE
        if image == BROKEN_IMAGE:
            self.world.later(1, crash)

    def stopping(self, *_: object) -> None:
        """Does nothing, as the programs keep no data."""

    deleted = stopping


class VersionWalk:
    """Takes random steps with the stack ``app``. ``violations`` has what the rules have found, and ``log`` what
    led to it. At most one worker is lost or drained at a time.
    """

    def __init__(self, world: World, folder: Path, seed: int, applications: Applications) -> None:
        self.world, self._rng, self._applications = world, random.Random(seed), applications
        self.log: list[str] = []
        self.violations: list[str] = []
        self.clients = Clients(world, folder, WAYS[seed % len(WAYS)], self.log)
        self._camera = Camera(world)
        #: The last good state, and the good states by the numbers of their deployments.
        self._good: Good
        self._deployed: dict[int, Good] = {}
        #: The good state before the last, if only a complete update of ``web`` lies between them.
        self._former: Good | None = None
        #: The release that is sent, but is neither promoted nor rolled back. It has canaries or is not sound.
        self._pending: Release | None = None
        self._is_sound = True
        #: How many stable replicas there must be while the pending release has canaries, and otherwise None.
        self._stable_count: int | None = None
        #: The deployments whose canaries were never promoted.
        self._unpromoted: set[int] = set()
        #: The deployments that name platforms. Their tasks go on running, but no simulated host takes a new task.
        self._with_platforms: set[int] = set()
        self._away: Host | None = None
        self._whole_at: dict[str, datetime] = {}
        self._facts = Counter[rules.Fact]()
        self._marks: list[str] = []
        #: The commands for going back that the last deployment has printed.
        self._advice: list[str] = []
        #: Whether the swarm is in a state for which the walk has no further steps.
        self._is_over = False

    def begin(self, release: Release | None = None) -> None:
        """Deploys the first release, which is drawn unless it is given."""
        rng, sound = self._rng, [name for name, change in COMMON.items() if change.is_sound]
        release = release or Release(
            number=1,
            changes=tuple(rng.sample(sound, rng.randint(0, 2))),
            replicas=rng.choice([0, 1, 2, 3, 3, 4]),
            canaries=rng.choice([0, 0, 1, 1, 2]),
            has_seed=rng.random() < 0.5,
        )
        # The managers refuse some combinations of changes.
        while self.clients.deploy(release, rng).is_ok is False:
            assert self.world.store.view.services.by_name(WEB) is None, "the first release has failed"
            assert release.changes, "the first release is refused"
            release = release._replace(changes=release.changes[:-1])
        self.world.wait(_SETTLE_S)
        self._accept(release)
        self._check()

    def run(self, steps: int) -> None:
        """Takes random steps, and then undoes what is pending."""
        for _ in range(steps):
            weights = self._weights()
            self.take(*self._rng.choices(list(weights), list(weights.values())))
        if self._pending is not None:
            self.take(self.roll_back_stack)
        if self.world.loop.offset_s:
            self.take(self.set_clock)

    def _weights(self) -> dict[Callable[[], None], float]:
        is_calm, has_canaries = self._pending is None, self._stable_count is not None
        if not is_calm and not has_canaries:
            return {self.roll_back_service: 1, self.roll_back_stack: 1, self.elect: 0.3}
        can_promote = has_canaries and self._is_sound and rules.awaits_promotion(self._service())
        return {
            self.deploy: 8 if is_calm else 1,
            self.update_by_hand: 4 if is_calm else 1,
            self.promote: 2 * can_promote,
            self.roll_back_service: 1.5 * (has_canaries or self._former is not None),
            self.roll_back_stack: 2 * (has_canaries or len(self._deployed) > 1),
            self.rename_all: 0.7 * is_calm,
            self.end_server: 2 * (is_calm and self.clients.way == PROJECT),
            self.crash_stable: 3 if has_canaries else 0.3,
            self.crash_canary: has_canaries,
            self.take_port: has_canaries,
            self.scale: 1.5 * bool(self._good.release.replicas),
            self.rotate: self._is_sound,
            self.restart: self._is_sound,
            self.take_host_away if self._away is None else self.bring_host_back: 2,
            self.interrupt_host: self._away is None,
            self.elect: 0.5,
            self.set_clock: 0.7,
        }

    def take(self, step: Callable[[], None]) -> None:
        if self._is_over:
            return
        self.log.append(f"--- {step.__name__} at {self.world.loop.time():.0f} s")
        self._marks.append(f"mark-{len(self._marks)}")
        self.clients.create("configs", self._marks[-1])
        step()
        self._check()

    # --- what the walk sees ---

    def _service(self, name: str = WEB) -> Json:
        return self.clients.get(f"/services/{name}")

    def stored_spec(self, name: str = WEB) -> ServiceSpec:
        return self.world.store.view.services.find(name).spec

    def _specs(self) -> dict[str, ServiceSpec]:
        return {service.id: service.spec for service in self.world.store.view.services.values()}

    def _history(self) -> list[Json]:
        return self.clients.get("/pyswarm/projects/app/deployments")

    def _update_state(self) -> str:
        service = self._service()
        return "" if rules.awaits_promotion(service) else service.get("UpdateStatus", {}).get("State", "")

    def _now(self) -> datetime:
        return timestamp(self.world.loop.now())

    def _replicas(self, name: str = WEB) -> tuple[int, int]:
        """Returns how many replicas a service is to have, and how many of them find a host."""
        spec, hosts = self.stored_spec(name), _WORKERS - (self._away is not None)
        wanted = hosts if spec.mode.is_global else spec.replicas
        is_exclusive = _needs_own_host(spec) or (self._pending and name == WEB and self._good.needs_own_host)
        return wanted, min(wanted, hosts) if is_exclusive else wanted

    def _counts(self, name: str) -> range:
        """Returns the right numbers of running replicas. As in Docker, a new limit per node stops no task."""
        wanted, placed = self._replicas(name)
        return range(placed, wanted + 1)

    def _has_room(self) -> bool:
        wanted, placed = self._replicas()
        return wanted == placed

    def _has_unplaced_sidecar(self) -> bool:
        """Returns whether a task of ``web`` that must share a host with ``api`` finds none."""
        view = self.world.store.view
        tasks = view.tasks.by_service(view.services.find(WEB).id)
        return any(task.is_wanted and task.lacks_node and task.spec.pyswarm.network_service for task in tasks)

    def _stable_ids(self) -> set[str]:
        return self._camera.take(WEB).ids_like(self._good.pictures[WEB].tasks[0])

    def _staying_tasks(self) -> list[Task]:
        """Returns the tasks of the stable version, without those in a canary's slot that the update has yet to
        replace.
        """
        service, stable = self.world.store.view.services.find(WEB), self._stable_ids()
        tasks = self._camera.take(WEB).tasks
        return [task for task in tasks if task.id in stable and not is_canary(service, task.slot_key)]

    def _fail(self, *violations: str) -> None:
        new = [text for text in violations if text not in self.violations]
        self.violations += new
        self.log += [f"!!! {text}" for text in new]

    def _check_end(self, result: Result) -> None:
        """Checks that a command for a sound version has ended by itself, even if the hosts lack room. As in
        Docker, a command may go on waiting while the update itself waits for a host, and ``stack deploy`` also
        while a replica that it has added does.
        """
        view = self.world.store.view
        tasks = view.tasks.by_service(view.services.find(WEB).id)
        unplaced = (task for task in tasks if task.is_wanted and task.lacks_node and not task.replaces)
        is_unplaced = any(not task.may_lack_node for task in unplaced) and self._update_state() != "paused"
        waits_for_added = self.clients.way == STACK and is_unplaced and not self._has_room()
        if result.is_ok is None and not (self._waits_for_host() or waits_for_added):
            self._fail("rule 3: the command has not ended")

    def _waits_for_host(self) -> bool:
        """Returns whether an update or a rollback of ``web`` is under way although the hosts lack room for it."""
        return not self._has_room() and self._update_state() in ("updating", "rollback_started")

    def _accept(self, release: Release) -> None:
        """Takes the present state for the last good state."""
        pictures = {name: self._camera.take(name) for name in SERVERS}
        self._pending, self._former, self._stable_count, self._is_sound = None, None, None, True
        for name, picture in pictures.items():
            wanted = version_of(self.stored_spec(name).task_template)
            ports = self.world.store.view.services.find(name).endpoint.ports
            count = sum(task.ports == ports and version_of(task.spec) == wanted for task in picture.tasks)
            counts = self._counts(name)
            is_waiting = count == counts[0] or (name == WEB and self._waits_for_host())
            if is_waiting and count < len(picture.tasks) and len(picture.tasks) in counts:
                # A replica keeps its task while no host is free for the new version's task, and so do the replicas
                # whose turn comes later.
                self._is_over = True
                if self._history()[-1]["State"] == "healthy":
                    self._fail(f"rule 3: {name} runs replicas of another spec, but the history says 'healthy'")
            elif count != len(picture.tasks) or count not in counts:
                self._fail(f"rule 3: {name} runs {len(picture.tasks)} replicas, of which {count} have its spec")
                self._is_over = True
        self._good = Good(release, self._service()["Spec"], pictures, _needs_own_host(self.stored_spec()))
        if (history := self._history()) and history[-1]["State"] == "healthy":
            if history[-1]["Number"] not in self._with_platforms:
                self._deployed.setdefault(history[-1]["Number"], self._good)
            self._unpromoted.discard(history[-1]["Number"])

    def _check(self) -> None:
        if self._is_over:
            return
        if self._pending is not None and self._update_state().startswith("rollback"):
            self._check_rollback(self._good, self._camera.former_spec(WEB), [WEB])
        services, status = self.clients.get("/services"), self.clients.get("/pyswarm/status")
        history, pictures = self._history(), {name: self._camera.take(name) for name in SERVERS}
        if self._stable_count is not None:
            good, count = self._good, len(self._stable_ids())
            self._fail(
                *rules.stable_replicas(good.pictures[WEB], good.spec, pictures[WEB], self._service()["Spec"])
            )
            wanted, placed = self._replicas()
            least = self._stable_count if good.release.replicas else wanted - self._pending.canaries
            if count < least - (wanted - placed):
                self._fail(f"rule 1: {count} stable replicas run, and not {least}")
        self._fail(*rules.waiting(services, status, history))
        if any(entry["IsRollbackTarget"] and entry["Number"] in self._unpromoted for entry in history):
            self._fail("rule 2: a rollback would return to a version that was never promoted")
        for name, picture in pictures.items():
            # A slot's old task may still run while its successor fails, or finds no node.
            is_fit = not self._has_unplaced_sidecar() if name == API else self._is_sound and self._has_room()
            is_whole = is_fit and len(picture.tasks) >= self._replicas(name)[0]
            at = self._whole_at.get(name)
            self._fail(*rules.problems(name, status, runs=len(picture.tasks), is_whole=is_whole, whole_at=at))
            if is_whole:
                self._whole_at[name] = self._now()
        self._fail(*rules.timeline(self.clients.get("/pyswarm/timeline"), self._facts, self._marks, self._now()))

    # --- releases ---

    def deploy(self) -> None:
        """Deploys a file that differs from the last good release in a few changes."""
        rng, last = self._rng, self._good.release
        drawn = [*rng.sample(list(COMMON), rng.randint(1, 2)), *rng.sample(last.changes, len(last.changes) // 2)]
        changes = [
            name for name in dict.fromkeys((*last.changes, *drawn)) if (name in drawn) != (name in last.changes)
        ]
        release = last._replace(
            number=len(self._marks) + 1,
            changes=tuple(dict.fromkeys([*(["image"] if rng.random() < 0.5 else []), *changes])),
            replicas=last.replicas and (rng.randint(1, _WORKERS) if rng.random() < 0.2 else last.replicas),
            canaries=(self._pending or last).canaries or rng.choice([0, 1, 1]),
            has_seed=last.has_seed != (rng.random() < 0.3),
        )
        is_sound = all(COMMON[name].is_sound for name in release.changes)
        self._send(release, lambda: self.clients.deploy(release, rng), is_sound, waits=self.clients.way != DOCKER)

    def update_by_hand(self, *names: str) -> None:
        """Changes fields of ``web`` through the API."""
        changes = [self.clients.changes[name] for name in names or self._rng.sample(list(self.clients.changes), 3)]
        release = self._pending or self._good.release
        release = release._replace(canaries=release.canaries or self._rng.choice([0, 1, 1]))
        values = {path: value for change in changes for path, value in change.spec.items()}
        values[f"Labels/{CANARY_LABEL}"] = str(release.canaries)
        is_sound = self._is_sound and all(change.is_sound for change in changes)
        self._send(release, lambda: self.clients.update(f"/services/{WEB}", values), is_sound, waits=False)

    def _send(self, release: Release, send: Callable[[], Result], is_sound: bool, *, waits: bool) -> None:
        """Sends a release, perhaps during an election or the loss of a host. ``waits`` says whether the client
        waits for the services.
        """
        before, began_at, was_paused = self._service(), self._now(), self._update_state() == "paused"
        if self._rng.random() < 0.2:
            self.world.later(self._rng.uniform(0, 10), self.world.elect)
        # Nothing would restart a run of seed that is lost with its host.
        if self._away is None and not release.has_seed and self._rng.random() < 0.25:
            self._away = self._draw_host()
            self._lose(self._away, after_s=self._rng.uniform(0, 10))
        former, had_room = self._good if self._pending is None else None, self._has_room()
        result = send()
        self.world.wait(_SETTLE_S)
        after, state = self._service(), self._update_state()
        restarts, earlier_restarts = (each["Spec"]["TaskTemplate"]["ForceUpdate"] for each in (after, before))
        if self._is_sound and rules.awaits_promotion(before) and restarts > earlier_restarts:
            self._fail("rule 1: the deployment has restarted the service, because its canaries wait")
        is_undone = state.startswith("rollback") and after["UpdateStatus"] != before.get("UpdateStatus")
        if after["Spec"] == before["Spec"] and not is_undone and (not result.is_ok or self._pending):
            # The managers refuse some combinations, but Docker's client may have changed other services by then.
            if self._pending is None:
                self._accept(self._good.release)
            return
        # A stack keeps an image that was set by hand, and its platforms, while the file's image stays the same.
        stored = self.stored_spec()
        if stored.image in (BROKEN_IMAGE, SLOW_IMAGE) or stored.task_template.placement.platforms:
            is_sound = False
        has_failed = is_undone or (state == "paused" and not was_paused)
        if has_failed and self._history()[-1]["State"] == "starting":
            # An election can delay an update's deadline to the end of the wait, and the history lags a little.
            self.world.wait(JUDGED_EVERY_S)
        entry = self._history()[-1]
        if stored.task_template.placement.platforms:
            self._with_platforms.add(entry["Number"])
        must_succeed = waits and is_sound and had_room and self._has_room()
        is_ok = result.is_ok if waits else None
        if is_sound:
            self._check_end(result)
        self._fail(*rules.exit_code(is_ok, must_succeed=must_succeed, has_failed=has_failed, state=entry["State"]))
        lines = [line for line in self.clients.get("/pyswarm/timeline") if line["Kind"] == "failed-update"]
        if has_failed and not any(datetime.fromisoformat(line["Time"]) >= began_at for line in lines):
            self._fail("rule 3: the update has failed, but the timeline does not say so")
        is_new = version_of(self.stored_spec().task_template) != self._good.pictures[WEB].versions[0]
        # A canary that differs only in its ports may still be looking for a host.
        is_new |= state == "updating" and after["Spec"]["EndpointSpec"] != self._good.spec["EndpointSpec"]
        has_canaries = bool(release.canaries) and (is_new or rules.awaits_promotion(after))
        self._advice = re.findall(r"To go back: pyswarm (.*)", result.output)
        self._pending, self._is_sound = release, is_sound
        self._stable_count = max(0, self._replicas()[0] - release.canaries) if has_canaries else None
        if has_canaries:
            self._unpromoted.add(entry["Number"])
        elif is_sound and not is_undone:
            self._accept(release)
            self._former = former if after["Spec"] != before["Spec"] else None

    def promote(self) -> None:
        had_room = self._has_room()
        if self._rng.random() < 0.5:
            result = self.clients.run_for_stack("promote")
        else:
            result = self.clients.run("service", "promote", WEB)
        if not had_room and self._update_state().startswith("rollback"):
            # A replica has found no host until the update's deadline, which takes most of the client's time limit.
            if convert(self._camera.former_spec(WEB), ServiceSpec).pyswarm.progress_deadline_ns > _SETTLE_S * 1e9:
                self._fail("rule 3: a sound update was rolled back before its deadline")
            self.world.wait(_SETTLE_S)
            state = self._history()[-1]["State"]
            self._fail(*rules.exit_code(result.is_ok, must_succeed=False, has_failed=True, state=state))
            return
        former = self._good
        self._finish(result, self._pending)
        self._former = former

    def _finish(self, result: Result, release: Release) -> None:
        """Checks that a command has succeeded, and that the history calls its deployment healthy."""
        self.world.wait(_SETTLE_S)
        state = self._history()[-1]["State"]
        self._check_end(result)
        if self._has_room():
            self._fail(*rules.exit_code(result.is_ok, must_succeed=True, has_failed=False, state=state))
            if state != "healthy":
                self._fail(f"rule 3: the stack is up, but the history says '{state}'")
        self._accept(release)
        if self._is_over and result.is_ok:
            self._fail("rule 3: the command has succeeded, but not all replicas run their spec")

    # --- rollbacks ---

    def roll_back_service(self) -> None:
        """Rolls ``web`` back, and sometimes repeats the command."""
        abandoned, had_canaries = self._service()["Spec"], self._stable_count is not None
        result = self.clients.run("service", "rollback", "-q", WEB)
        self.world.wait(_SETTLE_S)
        # A rollback that would only remove a restriction, or only change the number of canaries, is refused. The
        # service must then be as good as back.
        reasons = ("a rollback never removes", "a rollback keeps the number of canaries")
        is_refused = result.is_ok is False and not had_canaries and any(text in result.output for text in reasons)
        target = self._good if self._pending else self._former
        self._check_rollback(target, abandoned, [WEB], None if is_refused else result)
        if not had_canaries or self._rng.random() >= 0.4:
            return
        self._is_over |= bool(self.clients.update(f"/services/{WEB}", {}, rollback="previous").is_ok)
        template = self._service()["Spec"]["TaskTemplate"]
        if template == abandoned["TaskTemplate"] != self._good.spec["TaskTemplate"]:
            self._fail("rule 2: a second rollback has returned to a version that was never promoted")

    def roll_back_stack(self, abandoned: Json | None = None) -> None:
        """Rolls the stack back: as the last deployment has advised, to the default target, or by a number."""
        history, runs, specs = self._history(), self._applications.seed_runs, self._specs()
        abandoned = abandoned or self._service()["Spec"]
        known = [entry["Number"] for entry in history[:-1] if entry["Number"] in self._deployed]
        default = next((entry["Number"] for entry in history if entry["IsRollbackTarget"]), None)
        if not known:
            return
        if default in known and self._rng.random() < 0.7:
            number, advice = default, self._advice if self._pending else []
            if advice:
                result = self.clients.run(*shlex.split(advice[-1]))
            else:
                result = self.clients.run_for_stack("rollback")
        else:
            number = self._rng.choice(known)
            result = self.clients.run_for_stack("rollback", str(number))
        self.world.wait(_SETTLE_S)
        if self._applications.seed_runs != runs:
            self._fail("rule 2: the rollback has run seed again")
        entry = self._history()[-1]
        now = self._specs()
        # Specs that differ only in written defaults give no line.
        has_changed = now.keys() != specs.keys() or any(_differs(specs[key], now[key]) for key in now)
        if entry["Number"] > history[-1]["Number"] and has_changed:
            lines = [line for line in self.clients.get("/pyswarm/timeline") if line["Stack"] == "app"]
            texts = [line["Text"] for line in lines if line["Kind"] in ("change", "deployment")]
            self._fail(*rules.called_rollback(entry, number, texts[-1]))
        self._check_rollback(self._deployed[number], abandoned, SERVERS, result)

    def _check_rollback(
        self, target: Good, abandoned: Json, names: list[str], result: Result | None = None
    ) -> None:
        """Checks that the services are back in a good state. ``result`` is None after an automatic rollback."""
        self._pending = None
        for name in names:
            if self.world.store.view.services.by_name(name) is None:
                self._fail(f"rule 2: {name} does not exist after the rollback")
                self._is_over = True
                return
            spec, picture = abandoned if name == WEB else {"Labels": {}}, self._camera.take(name)
            has_failed = result is not None and not result.is_ok
            is_unfinished = len(picture.ids_like(target.pictures[name].tasks[0])) < len(picture.tasks)
            is_stalled = is_unfinished and name == WEB and self._waits_for_host()
            if has_failed and (is_stalled or len(picture.tasks) > self._replicas(name)[1]):
                # A replica keeps its task while no host is free for the earlier version's task, and so do the
                # replicas whose turn comes later.
                self._is_over = True
                return
            self._fail(*rules.restored(name, target.pictures[name], picture, self._counts(name), spec))
        spec = self._service()["Spec"]
        canaries = int(spec["Labels"].get(CANARY_LABEL, 0))
        if abandoned["Name"] == WEB and int(abandoned["Labels"].get(CANARY_LABEL, 0)) not in (0, canaries):
            self._fail("rule 2: the rollback has changed the number of canaries")
        replicas = spec["Mode"].get("Replicated", {}).get("Replicas", 0)
        release = target.release._replace(canaries=canaries, replicas=replicas)
        if result is None:
            now, failed = self.stored_spec(), convert(abandoned, ServiceSpec)
            if means_same(now.task_template, failed.task_template) and ports_of(now) == ports_of(failed):
                # The rollback has kept all that the release had changed in the tasks, so all replicas run it now.
                self._unpromoted.discard(self._history()[-1]["Number"])
            self._accept(release)
        else:
            self._finish(result, release)

    def rename_all(self) -> None:
        """Deploys the release with other names for all services, and rolls back."""
        number = self._history()[-1]["Number"]
        if number not in self._deployed:
            return
        self.clients.deploy(self._good.release._replace(suffix="2"), self._rng)
        self.world.wait(_SETTLE_S)
        if self.world.store.view.services.by_name(WEB) is not None:
            return
        if number in [entry["Number"] for entry in self._history()[:-1]]:
            self.roll_back_stack(self._service(f"{WEB}2")["Spec"])
        else:
            self._fail("rule 2: the history has lost the deployment before the services were renamed")
            self._is_over = True

    def end_server(self) -> None:
        """Lets ``api`` exit with 0, after which a project does not restart it, and deploys the next release."""
        (task,) = self._camera.take(API).tasks
        ended = replace(task.status, state=TaskState.COMPLETE, timestamp=self._now(), ended_at=self._now())
        self.world.run(self.world.store.update(lambda tx: tx.update(replace(task, status=ended))))
        self.world.wait(_SETTLE_S)
        self._check()
        release = self._good.release._replace(number=len(self._marks) + 1)
        self._send(release, lambda: self.clients.deploy(release, self._rng), True, waits=True)
        if self._rng.random() < 0.7:
            self.roll_back_stack()

    def take_port(self) -> None:
        """Tries to give the stable version's ports to another service."""
        for published in self._good.spec.get("EndpointSpec", {}).get("Ports") or ():
            template, number = {"ContainerSpec": {"Image": "other:1"}}, published["PublishedPort"]
            ports = [{**port(number, 80, "ingress"), "Protocol": published["Protocol"]}]
            other = {"Name": "other", "TaskTemplate": template, "EndpointSpec": {"Ports": ports}}
            if self.clients.send("/services/create", other, f"with port {number}").is_ok:
                self._fail(f"rule 2: another service has taken port {number}, which a rollback needs")
                self.clients.delete("/services/other")

    # --- changes that are no release ---

    def scale(self) -> None:
        replicas, had_stable = self._rng.randint(1, _WORKERS), bool(self._staying_tasks())
        needs_canary = self._pending is not None and rules.moves_port(self._good.spec, self._service()["Spec"])
        answered = set(self._camera.take(WEB).requests) if needs_canary and self._is_sound else set()
        if not self.clients.update(f"/services/{WEB}", {"Mode/Replicated/Replicas": replicas}).is_ok:
            return
        self._former = None
        self._good = self._good._replace(release=self._good.release._replace(replicas=replicas))
        if self._pending is not None:
            self._pending = self._pending._replace(replicas=replicas)
            self._stable_count = max(
                replicas - self._pending.canaries, int(had_stable and replicas > needs_canary)
            )
        self.world.wait(_SETTLE_S)
        if lost := {port for port, _ in answered - set(self._camera.take(WEB).requests)} - {DOMAIN}:
            self._fail(f"rule 1: after the scaling, no replica answers on the ports {lost}")

    def rotate(self) -> None:
        content = base64.b64encode(self._marks[-1].encode()).decode()
        users = self._camera.take(WEB).tasks
        users = [
            task for task in users if any(ref.secret_name == "token" for ref in task.spec.container_spec.secrets)
        ]
        self._renew(users, self.clients.update("/secrets/token", {"Data": content}))

    def restart(self) -> None:
        tasks = self._camera.take(WEB).tasks
        if self.clients.way == PROJECT and self._rng.random() < 0.5:
            self._renew(tasks, self.clients.run("compose", "-p", "app", "restart", "web"), waits=True)
        else:
            count = self._service()["Spec"]["TaskTemplate"]["ForceUpdate"]
            self._renew(tasks, self.clients.update(f"/services/{WEB}", {"TaskTemplate/ForceUpdate": count + 1}))

    def _renew(self, tasks: list[Task], result: Result, *, waits: bool = False) -> None:
        """Checks that a rotation or restart replaces these tasks without a promotion. ``waits`` says whether the
        client has waited for the new tasks.
        """
        self._former = None
        self.world.wait(_SETTLE_S)
        running = {task.id for task in self._camera.take(WEB).tasks}
        left = {task.id for task in tasks} & running
        if left and len(running) > self._replicas()[1]:
            # A replica that a new limit per node has left running keeps its task while no host is free.
            self._is_over = True
            if (waits and result.is_ok) or self.clients.get("/pyswarm/status")["Healthy"]:
                self._fail("rule 3: a restart or rotation finds no host, but the client or the status hides that")
        elif left:
            self._fail(f"rule 1: {len(left)} of {len(tasks)} replicas were not replaced")
        if self._pending is None and rules.awaits_promotion(self._service()):
            self._is_over = True
            self._fail("rule 1: a restart or rotation waits for a promotion")
        self._check_end(result)
        if self._has_room() and not result.is_ok:
            self._fail("rule 3: a restart or rotation has not succeeded")

    # --- faults ---

    def _crash(self, task_id: str) -> None:
        for host in self.world.hosts:
            host.containers.pop(task_id, None)
        self._facts["crash", WEB, False] += 1

    def crash_stable(self) -> None:
        """Crashes a stable replica twice, and checks that its own restart policy replaces it."""
        delay_s = self._good.pictures[WEB].versions[0].restart_policy.effective_delay_s
        has_room = self._has_room()
        for _ in range(2):
            stable = self._staying_tasks()
            if not stable:
                break
            self._crash(min(stable, key=lambda task: task.slot_key).id)
            for wait_s, count in ((delay_s - 0.5, len(stable) - 1), (20, len(stable))):
                self.world.wait(wait_s)
                if len(self._staying_tasks()) != count and has_room:
                    self._fail(f"rule 1: a stable replica is not restarted {delay_s:.0f} s after its crash")
        # Without room, the crashes can hit two replicas. The status then takes longer to trust a replica again.
        self.world.wait(_SETTLE_S if has_room else MAX_RECOVERY.total_seconds())

    def crash_canary(self) -> None:
        canaries = sorted({task.id for task in self._camera.take(WEB).tasks} - self._stable_ids())
        if canaries:
            self._is_sound = False
            self._crash(canaries[0])
            # After repeated crashes, the status takes longer to trust a replica again.
            is_repeated = self._facts["crash", WEB, False] > 1
            self.world.wait(MAX_RECOVERY.total_seconds() if is_repeated else _SETTLE_S)

    def _draw_host(self) -> Host:
        """Returns the host of a replica of ``web``, or the first worker."""
        names = sorted(self.world.host(task.node_id).name for task in self._camera.take(WEB).tasks)
        return self.world.host(self._rng.choice(names or ["h1"]))

    def _lose(self, host: Host, *, reboots: bool = False, after_s: float = 0) -> None:
        self.log.append(f"{host.name} {'reboots' if reboots else 'is lost'} after {after_s:.1f} s")
        self._facts["host-loss", host.name, reboots] += 1
        self.world.later(after_s, lambda: self.world.lose(host))

    def take_host_away(self) -> None:
        self._away = self._draw_host()
        if self._rng.random() < 0.5:
            self._lose(self._away)
        else:
            self.clients.update(f"/nodes/{self._away.node_id}", {"Availability": "drain"})
        self.world.wait(_SETTLE_S)

    def bring_host_back(self) -> None:
        host, self._away = self._away, None
        self.world.bring_back(host)
        self.clients.update(f"/nodes/{host.node_id}", {"Availability": "active"})
        self.world.wait(_SETTLE_S)

    def interrupt_host(self) -> None:
        """Takes a host down twice for a moment, each time by a loss or by a reboot."""
        host = self._draw_host()
        for reboots in self._rng.choices([False, True], k=2):
            self.clients.update(f"/nodes/{host.node_id}", {"Labels": {REBOOT_LABEL: "active"} if reboots else {}})
            self._lose(host, reboots=reboots)
            self.world.wait(30)
            self.world.bring_back(host)
            self.world.wait(30)
        self.clients.update(f"/nodes/{host.node_id}", {"Labels": {}})
        self.world.wait(_SETTLE_S)

    def elect(self) -> None:
        self.world.run(self.world.elect())
        self.world.wait(_SETTLE_S)

    def set_clock(self) -> None:
        """Sets the leader's clock ahead, or corrects it."""
        self.world.loop.offset_s = _CLOCK_ERROR_S - self.world.loop.offset_s
        self.log.append(f"the clock is {self.world.loop.offset_s:.0f} s ahead")
        self._whole_at.clear()
        self.world.wait(_SETTLE_S)


@contextmanager
def version_walk(folder: Path, seed: int) -> Iterator[VersionWalk]:
    """Yields a walk on a new simulated swarm. The seed also decides which client deploys the stack."""
    applications = Applications()
    with (
        # A command that fails asks for the log of a crashed task.
        mock.patch.object(_DirectClient, "read_logs", side_effect=Unavailable("simulated hosts have no logs")),
        simulated_swarm(folder, seed, applications, _WORKERS) as world,
    ):
        applications.world = world
        walk = VersionWalk(world, folder, seed, applications)
        try:
            yield walk
        except Exception as error:
            error.add_note("\n".join(walk.log))
            raise

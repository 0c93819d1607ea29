"""The steps that return to Docker Swarm. ``record.py`` has their order, and ``way_back.py`` the decisions.

Two writers never share data: Docker Swarm returns with drained nodes, which are activated only after all hosts
have left pyswarm, and no engine runs a task.
"""

import json
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.cli.api.backup_key import swarms_backup_key
from pyswarm.cli.api.mixed_releases import has_older_host
from pyswarm.cli.api.types.objects import NetworkSpec
from pyswarm.cli.api.types.specs import ServiceSpec
from pyswarm.cli.provision.health import wait_while
from pyswarm.cli.provision.takeover import actions, answers, standalone, way_back
from pyswarm.cli.provision.takeover.inventory import (
    HostContents,
    attachments_in,
    merged_attachments,
    merged_services,
)
from pyswarm.cli.provision.takeover.journal import Journal, on_each
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.older_records import with_baseline
from pyswarm.cli.provision.takeover.record import (
    Attachment,
    Member,
    MovedService,
    ReplicaState,
    Returning,
    Step,
    steps_back,
)
from pyswarm.cli.provision.takeover.secrets import remove_reader
from pyswarm.cli.provision.takeover.survey import contents_of, survey_new_swarm, without_empty_volumes
from pyswarm.cli.provision.takeover.taking_over import complete_repairs, pause_docker_swarm
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon
from pyswarm.cli.shared.output import emit, note, warn
from pyswarm.common.text import abridged

GOSSIP_PORT = "7946/tcp"
_READY_TIMEOUT_S = 180.0
#: How often the services are placed before an undo gives up on those that stray.
_PLACINGS = 3
#: How long the rounds wait for the services that start before them.
_HEAD_START_S = 10.0


class Check(NamedTuple):
    """What an undo would do, and what is in its way."""

    obstacles: Sequence[str] = ()
    changes: Sequence[way_back.Change] = ()
    #: The standalone containers that restart with their engines, as ``HOST/NAME``.
    containers: Sequence[str] = ()


class GoingBack:
    """Checks an undo, and takes its steps."""

    def __init__(self, journal: Journal, unlock_key: str, *, force: bool = False) -> None:
        self._journal = journal
        self._force = force
        self._unlock_key = unlock_key

    def check(self) -> Check:
        """Looks at the hosts and at the new swarm, as far as the remaining steps need them. Changes nothing."""
        record = self._journal.record
        if Step.FREEZE not in (steps := steps_back(record)):
            found = self._journal.each(_obstacles_in_settings) if Step.RESTORE in steps else []
            return Check([text for texts in found for text in texts])
        hosts = self._hosts()
        obstacles = list(way_back.host_obstacles(record, hosts, datetime.now(UTC)))
        changes: list[way_back.Change] = []
        if (swarm := self._new_swarm()) is not None:
            services = self._services_in(swarm, hosts)
            obstacles += way_back.swarm_obstacles(record.inventory, swarm, services)
            record = with_baseline(record, swarm)
            changes += way_back.changes(record, way_back.summary(swarm, record.inventory.services))
        containers = [
            f"{host.hostname}/{container['Name'].lstrip('/')}"
            for host in hosts.values()
            for container in host.running
            if record.has_reached(Step.LEAVE)
        ]
        return Check(obstacles, changes, containers)

    def run(self) -> None:
        """Takes the remaining steps on hosts that the journal has claimed, and deletes the record."""
        journal = self._journal
        steps = steps_back(journal.record)
        if Step.HALT in steps and self._answers():
            self._back_up_swarm()
        methods: dict[Step, Callable[[], None]] = {
            Step.FREEZE: self._freeze,
            Step.HALT: self._halt,
            Step.QUIT: self._quit,
            Step.RESTORE: self._restore,
            Step.PLACE: self._place,
            Step.RELEASE: self._release,
        }
        journal.run(steps, methods)
        journal.each(lambda machine, _: machine.forget())

    def _back_up_swarm(self) -> None:
        """Saves an encrypted backup of the new swarm on a manager, and shows its key while that swarm exists."""
        manager = self._journal.manager
        key = swarms_backup_key(manager.swarm, will_show=True)
        name = f"before-undo-{datetime.now(UTC):%Y%m%d-%H%M%S}.backup"
        # The previous release encrypts only its daily backups with the recovery key by itself.
        is_needed = key is not None and key.kind == "recovery key" and has_older_host(manager.swarm)
        passphrase = key.text if key is not None and is_needed else ""
        (path,) = on_each([manager], lambda machine: machine.back_up_swarm(name, passphrase))
        note(f"saved a backup of the swarm as {path} on {manager.name}")
        if key is not None:
            emit(f"Keep the swarm's {key.kind}, which opens that backup. No command shows it after the undo:")
            emit(f"\n    {key.text}\n")

    def _hosts(self) -> dict[str, HostContents]:
        contents = self._journal.each(lambda machine, _: contents_of(machine))
        return dict(zip(self._journal.machines, contents, strict=True))

    def _answers(self) -> bool:
        """Finds a manager of the new swarm that answers, and returns whether there is one. If the swarm has once
        served, its data may have moved, so there must be one.
        """
        journal, failure = self._journal, "no host is a manager"
        for machine in dict.fromkeys((journal.manager, *journal.machines.values())):
            try:
                if machine.swarm.get("/info")["Swarm"]["ControlAvailable"]:
                    machine.swarm.get("/swarm")
                    journal.manager = machine
                    return True
            except (DaemonError, NoDaemon) as exc:
                failure = str(exc)
        if journal.record.has_reached(Step.MOVED):
            remedy = "bring its managers back; 'pyswarm status' on a manager shows how"
        elif journal.record.has_reached(Step.CONFIRM) and not self._force:
            remedy = "if you have moved no data since the takeover, run the undo with --force"
        else:
            return False
        raise CliError(f"only the swarm knows where the data is now, and it fails ({failure}): {remedy}")

    def _new_swarm(self) -> way_back.NewSwarm | None:
        has_started = self._journal.record.has_reached(Step.START)
        return survey_new_swarm(self._journal.swarm) if has_started and self._answers() else None

    @property
    def _returning(self) -> Returning:
        return self._journal.record.returning or Returning()

    @property
    def _former_attachments(self) -> list[Attachment]:
        """The standalone containers' connections to the networks that Docker Swarm has."""
        former = {network["Name"] for network in self._journal.inventory.networks}
        return [attached for attached in self._returning.attachments if attached.network in former]

    def _services_in(self, swarm: way_back.NewSwarm, hosts: dict[str, HostContents]) -> tuple[MovedService, ...]:
        """Returns the returning services, with the replicas that an interrupted undo has stopped already."""
        found = way_back.returning_services(self._journal.inventory, swarm, hosts)
        return merged_services(self._returning.services, found)

    def _freeze(self) -> None:
        journal = self._journal
        inventory, before = journal.inventory, self._returning
        services, attachments = inventory.services, inventory.attachments
        if not journal.record.has_reached(Step.LEAVE):
            now, _ = pause_docker_swarm(journal)
            services, attachments = now.services, now.attachments
        elif journal.record.has_reached(Step.START) and self._answers():
            actions.pause(journal, journal.swarm)
        complete_repairs(journal)
        hosts = self._hosts()
        if (swarm := self._new_swarm()) is not None:
            services = self._services_in(swarm, hosts)
            networks: list[NetworkSpec] = [{"Name": each["Name"], "IPAM": {}} for each in swarm.networks]
            present = attachments_in(hosts, networks)
            # Once the takeover had connected them, the user may have disconnected containers.
            known = before.attachments if journal.record.has_reached(Step.CONFIRM) else attachments
            attachments = merged_attachments(known, present)
            actions.hold_volumes(journal, services)
        containers = {node_id: tuple(each["Id"] for each in host.running) for node_id, host in hosts.items()}
        returning = Returning(services=services, attachments=attachments, containers=containers)
        if journal.record.has_reached(Step.LEAVE):
            returning = replace(
                returning,
                paused={node_id: standalone.paused_ids(host) for node_id, host in hosts.items()},
                stopped_always={node_id: standalone.stopped_always_ids(host) for node_id, host in hosts.items()},
            )
        journal.record = replace(journal.record, returning=returning)

    def _halt(self) -> None:
        actions.disconnect(self._journal, self._returning.attachments)
        if self._answers():
            actions.drain(self._journal, self._journal.swarm, self._returning.services)

    def _quit(self) -> None:
        warn(None, actions.leave_pyswarm(self._journal))
        if self._journal.record.has_reached(Step.START):
            actions.require_no_task(self._journal)
        # The next step cannot do this, as it may be repeated while an engine is down.
        self._set_restart_policies("no")

    def _set_restart_policies(self, policy: str) -> None:
        """Gives a restart policy to the stopped containers that the engines would start when they restart."""
        ids = self._returning.stopped_always
        self._journal.each(
            lambda machine, member: standalone.set_restart_policy(machine, ids.get(member.id, ()), policy)
        )

    def _restore(self) -> None:
        journal = self._journal
        # No manager may start before all have their saved logs, or it would learn entries that the others forget.
        journal.each(lambda machine, member: machine.restore_state(member.data_root))
        managers = [member for member in journal.inventory.members if member.role == "manager"]
        workers = [member for member in journal.inventory.members if member.role != "manager"]
        journal.each(lambda machine, _: machine.start_engine(), managers)
        journal.each(self._unlock, managers)
        journal.each(_wait_for_gossip, managers)
        journal.each(lambda machine, _: machine.start_engine(), workers)
        self._wait_for_docker_swarm()

    def _unlock(self, machine: Machine, _: Member) -> None:
        """Returns only when the managers have a quorum, so all must be unlocked at once."""

        def attempt() -> None:
            if machine.engine.get("/info")["Swarm"]["LocalNodeState"] == "locked":
                machine.engine.post("/swarm/unlock", {"UnlockKey": self._unlock_key})

        actions.retried("unlock Docker Swarm", attempt)

    def _wait_for_docker_swarm(self) -> None:
        journal = self._journal

        def problem() -> str:
            away = [node["ID"] for node in journal.docker.get("/nodes") if node["Status"]["State"] != "ready"]
            for node_id, machine in journal.machines.items():
                if machine.engine.get("/info")["Swarm"]["LocalNodeState"] != "active":
                    away.append(node_id)
            return abridged(sorted(set(map(journal.inventory.hostname, away)))) + " is not ready" if away else ""

        journal.each(self._unlock)
        if reason := wait_while(problem, _READY_TIMEOUT_S):
            raise CliError(f"Docker Swarm is not back: {reason}; 'journalctl -u docker' there says why")

    def _availabilities(self, *, keeps_pause: bool) -> dict[str, str]:
        """Returns the former availabilities, except that a node whose replicas ran in pyswarm is not drained."""
        replicas = (replica for service in self._returning.services for replica in service.replicas)
        used = {replica.node_id for replica in replicas if replica.state is ReplicaState.RUNS}
        wanted = {}
        for member in self._journal.inventory.members:
            stays = member.id not in used if member.availability == "drain" else keeps_pause
            wanted[member.id] = member.availability if stays else "active"
        return wanted

    def _place(self) -> None:
        for _ in range(_PLACINGS):
            self._place_once()
            if not (strayed := self._strayed()):
                return
            warn(None, [f"a replica of {each.name} has restarted on another replica's host" for each in strayed])
        self._stop_strayed(strayed)

    def _strayed(self) -> list[MovedService]:
        tasks = self._journal.docker.get("/tasks", filters=json.dumps({"desired-state": ["running", "ready"]}))
        return way_back.strayed(self._returning.services, tasks)

    def _stop_strayed(self, services: Sequence[MovedService]) -> None:
        """Scales these services to 0. Without ``force``, raises CliError, and the next undo places them again."""
        journal = self._journal
        if not self._force:
            journal.run([Step.PLACE], {})
        for service in services:
            actions.change(journal, journal.docker, f"/services/{service.id}", partial(_scale, count=0))
        names = abridged([each.name for each in services])
        text = f"{names} is scaled to 0, as a replica restarted away from its data"
        if not self._force:
            raise CliError(f"{text}; with --force, the undo leaves it so")
        warn(None, [text])

    def _place_once(self) -> None:
        journal, returning = self._journal, self._returning
        docker, inventory = journal.docker, journal.inventory
        journal.each(lambda machine, _: _require_outside_pyswarm(machine))
        self._wait_for_docker_swarm()
        actions.drain(journal, docker, returning.services)
        services = list(filter(way_back.is_restarted, returning.services))
        for service, held in zip(services, without_empty_volumes(services, journal.machines), strict=True):
            # The pins must be those that the last step removes.
            edit = partial(way_back.hold, service=held, added=way_back.pins(service, inventory))
            actions.change(journal, docker, f"/services/{service.id}", edit)
        wanted = self._availabilities(keeps_pause=False)
        actions.set_availabilities(journal, docker, wanted)
        self._set_restart_policies("always")
        journal.each(self._start_containers)
        actions.connect(journal, self._former_attachments, to_pyswarm=False)
        settled = {s.id: s.count for s in services if s.count and len({r.node_id for r in s.replicas}) == 1}
        if settled and way_back.spread_homes(services):
            for service_id, count in settled.items():
                actions.change(journal, docker, f"/services/{service_id}", partial(_scale, count=count))
            # A task that has no node by then gets one after the rounds.
            wait_while(partial(self._unassigned, settled), _HEAD_START_S)
        for node_id, counts in way_back.rounds_for(services):
            others = {other: "pause" for other, value in wanted.items() if other != node_id and value == "active"}
            actions.set_availabilities(journal, docker, {**others, node_id: "active"})
            for service_id, count in counts.items():
                actions.change(journal, docker, f"/services/{service_id}", partial(_scale, count=count))
            if reason := wait_while(partial(self._unassigned, counts), actions.RETRY_S):
                raise CliError(f"{reason}: 'docker service ps' says why")
        actions.set_availabilities(journal, docker, wanted)
        for service in services:
            if service.count is not None:
                actions.change(journal, docker, f"/services/{service.id}", partial(_scale, count=service.count))

    def _unassigned(self, counts: dict[str, int]) -> str:
        """Returns a text about a service that has fewer replicas with a node than these, or an empty text."""
        wanted = json.dumps({"service": list(counts), "desired-state": ["running", "ready"]})
        tasks = [task for task in self._journal.docker.get("/tasks", filters=wanted) if task.get("NodeID")]
        for service in (service for service in self._returning.services if service.id in counts):
            if len({task["Slot"] for task in tasks if task["ServiceID"] == service.id}) < counts[service.id]:
                return f"Docker Swarm does not place {service.name} on the host of its data"
        return ""

    def _start_containers(self, machine: Machine, member: Member) -> None:
        running, paused = self._returning.containers, self._returning.paused
        warn(None, standalone.start_again(machine, running.get(member.id, ()), paused.get(member.id, ())))

    def _release(self) -> None:
        journal = self._journal
        docker, services = journal.docker, self._returning.services
        remove_reader(docker)
        if services:
            try:
                actions.wait_until_up(docker, services)
                self._require(answers.require_docker_mesh)
            except CliError:
                # The clients of the services that run must not wait for a service that fails.
                self._reconnect_clients()
                raise
            self._reconnect_clients()
            if strayed := self._strayed():
                self._stop_strayed(strayed)
        for service in services:
            if added := way_back.pins(service, journal.inventory):
                actions.change(journal, docker, f"/services/{service.id}", partial(way_back.unpin, added=added))
        if journal.record.has_reached(Step.PAUSE):
            actions.set_availabilities(journal, docker, self._availabilities(keeps_pause=True))
        journal.each(lambda machine, _: actions.remove_helpers(machine))
        if services:
            timeout_s = answers.MESH_TIMEOUT_S if self._force else actions.UP_TIMEOUT_S
            ports = journal.record.answering
            self._require(partial(answers.wait_until_answering, api=docker, ports=ports, timeout_s=timeout_s))

    def _require(self, check: Callable[[Journal], None]) -> None:
        """Runs a check of the published ports. With ``force``, its failure is only a warning."""
        try:
            check(self._journal)
        except CliError as exc:
            if not self._force:
                raise CliError(f"{exc}. If these ports are closed on purpose, add --force") from exc
            warn(None, [str(exc)])

    def _reconnect_clients(self) -> None:
        """Makes the hosts forward the next packet of each UDP sender as the first packet of a new sender, and
        restarts the standalone containers that have failed without the services.
        """
        journal = self._journal
        if ports := way_back.udp_ports(journal.docker.get("/services"), journal.docker.get("/tasks")):
            journal.each(lambda machine, _: machine.delete_udp_flows(ports))
        actions.restart_failed(journal, self._former_attachments, in_pyswarm=False)


def _obstacles_in_settings(machine: Machine, member: Member) -> list[str]:
    """Returns what keeps an engine from starting in swarm mode. It does not ask the engine, which may be down."""
    return list(way_back.engine_obstacles(HostContents(machine.hostname, {}, machine.facts(member.data_root))))


def _wait_for_gossip(machine: Machine, member: Member) -> None:
    """Waits until a manager takes part in the gossip about containers. A worker that starts earlier fails to join
    it, and its containers then do not find those on other hosts.
    """

    def problem() -> str:
        return "" if GOSSIP_PORT in machine.facts(member.data_root).listening else "its manager does not start"

    if reason := wait_while(problem, _READY_TIMEOUT_S):
        raise CliError(f"Docker Swarm is not back: {reason}; 'journalctl -u docker' there says why")


def _require_outside_pyswarm(machine: Machine) -> None:
    if machine.swarm.get("/info")["Swarm"]["LocalNodeState"] != "inactive":
        raise CliError("it is in a swarm of pyswarm again, and the two swarms must not share data")


def _scale(spec: ServiceSpec, count: int) -> None:
    spec["Mode"]["Replicated"]["Replicas"] = count

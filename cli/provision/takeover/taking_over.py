"""The steps that take over a Docker Swarm. ``record.py`` has their order.

Two writers never share data: the new swarm's services are stopped and its nodes are paused until no engine is in
Docker Swarm, and none runs a task.
"""

import base64
import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.cli.api.types.objects import NodeSpec, SwarmSpec
from pyswarm.cli.api.types.specs import ServiceSpec
from pyswarm.cli.provision import health
from pyswarm.cli.provision.takeover import actions, answers, plan, standalone
from pyswarm.cli.provision.takeover.data import has_data, kept_paths
from pyswarm.cli.provision.takeover.inventory import (
    EGRESS_NETWORK,
    differences,
    local_connections,
    make_inventory,
    merged_attachments,
    merged_services,
)
from pyswarm.cli.provision.takeover.journal import Journal
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.obstacles import (
    endangered_containers,
    node_obstacles,
    obstacles,
    work_in_progress,
)
from pyswarm.cli.provision.takeover.older_records import lacks_baseline, with_baseline
from pyswarm.cli.provision.takeover.open_ports import port_obstacles
from pyswarm.cli.provision.takeover.record import (
    MANAGER_PORT,
    Inventory,
    Member,
    MovedService,
    Record,
    Replica,
    ReplicaState,
    Step,
    as_stored,
    is_open,
    starts_over,
)
from pyswarm.cli.provision.takeover.saved_logs import save_logs
from pyswarm.cli.provision.takeover.secrets import read_secrets
from pyswarm.cli.provision.takeover.survey import (
    contents_of,
    find_logins,
    found,
    survey_docker_swarm,
    survey_objects,
    without_empty_volumes,
)
from pyswarm.cli.provision.takeover.way_back import foreseen_obstacles, summary
from pyswarm.cli.shared.errors import CliError, DaemonError, ignoring_status
from pyswarm.cli.shared.json_objects import JsonObject
from pyswarm.cli.shared.output import table, warn
from pyswarm.cli.specs.file_references import REFERENCE_KEYS, references_in
from pyswarm.common.docker.labels import UNDO_UNTIL_LABEL
from pyswarm.common.ids import new_id
from pyswarm.common.security.join_token import secret_digest, with_secret
from pyswarm.common.text import abridged


class MustGoBack(CliError):
    """A failure after which only an undo can go on."""


class Check(NamedTuple):
    """The result of looking at a Docker Swarm. ``record`` is that with which a takeover would begin."""

    record: Record
    obstacles: Sequence[str]
    plan: Sequence[str]
    #: The header ``X-Registry-Auth`` for each image that needs one.
    auths: Mapping[str, str]
    #: Whether all hosts have Python already, with which their ports are tried.
    has_python: bool


def key_digest(unlock_key: str) -> str:
    """Returns what the record has of an unlock key."""
    return hashlib.sha256(unlock_key.encode()).hexdigest() if unlock_key else ""


def check(machines: Sequence[Machine], before: Record | None, *, encrypted: bool) -> Check:
    """Reads the Docker Swarm of these hosts, and changes nothing. ``before`` is the hosts' record, if any."""
    survey = survey_docker_swarm(machines)
    inventory = make_inventory(survey, encrypted=encrypted)
    named = {machine.hostname: machine for machine in machines}
    by_node = {member.id: named[member.hostname] for member in inventory.members}
    docker = by_node[inventory.members[0].id].engine
    logins = find_logins(docker, map(_image_of, inventory.services))
    prepared = [member.hostname for member in before.inventory.members] if before and is_open(before) else []
    shown = replace(inventory, services=without_empty_volumes(inventory.services, by_node))
    notes = [*plan.differences(survey, shown, encrypted=encrypted), *logins.notes]
    lines = [plan.summary(shown), "", *table(list(plan.rows(shown))).splitlines(), ""]
    lines += ["What will be different:", *(f"- {text}" for text in notes), ""] if notes else []
    lines += [
        plan.firewall_ports(inventory, encrypted=encrypted),
        f"All services stop during the switch. You can go back until {inventory.undo_until}.",
    ]
    key = docker.get("/swarm/unlockkey")["UnlockKey"] if inventory.has_autolock else ""
    judged = inventory
    if before is not None and not starts_over(before):
        # An earlier command has paused the nodes.
        former = {member.id: member for member in before.inventory.members}
        judged = replace(inventory, members=tuple(former.get(member.id, member) for member in inventory.members))
    serial = before.serial if before else 0
    record = as_stored(Record(serial=serial, inventory=inventory, unlock_digest=key_digest(key)))
    return Check(
        record,
        [
            *obstacles(survey, judged, datetime.now(UTC), prepared),
            *port_obstacles(machines, survey, inventory),
            *logins.obstacles,
            *foreseen_obstacles(record.inventory, survey.by_node),
        ],
        lines,
        logins.auths,
        all(host.facts.has_python for host in survey.hosts),
    )


def _image_of(service: MovedService) -> str:
    return service.spec["TaskTemplate"]["ContainerSpec"]["Image"]


def pause_docker_swarm(journal: Journal) -> tuple[Inventory, list[str]]:
    """Pauses Docker Swarm's nodes. Returns its inventory from then on, and the nodes and jobs that are in the way.

    The members in the result have their present availability, and not the one that is to be restored.
    """
    actions.pause(journal, journal.docker)
    survey = survey_docker_swarm(list(journal.machines.values()))
    now = as_stored(Record(inventory=make_inventory(survey, encrypted=False))).inventory
    before = journal.inventory
    if journal.record.has_reached(Step.STOP):
        services = merged_services(before.services, now.services)
        now = replace(now, services=services, attachments=merged_attachments(before.attachments, now.attachments))
    actions.hold_volumes(journal, now.services)
    return now, [*node_obstacles(survey), *endangered_containers(survey), *work_in_progress(survey)]


class TakingOver:
    """Takes the steps of a takeover. ``settings`` are those that ``swarm create`` gives a new swarm."""

    def __init__(self, journal: Journal, settings: SwarmSpec, auths: Mapping[str, str], unlock_key: str) -> None:
        self._journal = journal
        self._settings = settings
        self._auths = auths
        self._unlock_key = unlock_key

    def run(self, steps: Sequence[Step]) -> None:
        """Takes these steps on hosts that the journal has claimed. Raises CliError."""
        methods: dict[Step, Callable[[], None]] = {
            Step.FORM: self._form,
            Step.COPY: self._copy,
            Step.PAUSE: self._pause,
            Step.STOP: self._stop,
            Step.SAVE: self._save,
            Step.LEAVE: self._leave,
            Step.START: self._start,
            Step.CONFIRM: self._confirm,
        }
        journal = self._journal
        if lacks_baseline(journal.record):
            journal.record = with_baseline(journal.record, survey_objects(journal.swarm))
        journal.run(steps, methods)

    def _form(self) -> None:
        journal = self._journal
        first, *others = journal.inventory.members
        actions.leave_pyswarm(journal)
        secrets = {member.id: new_id() for member in others}
        journal.each(lambda m, _: m.swarm.post("/swarm/init", self._init_request(secrets)), [first])
        token = journal.swarm.get("/swarm")["JoinTokens"]["Worker"]

        def join(machine: Machine, member: Member) -> None:
            request = {
                **_addresses(member),
                "RemoteAddrs": [f"{first.addr}:{MANAGER_PORT}"],
                "JoinToken": with_secret(token, secrets[member.id]),
                "MovesIn": True,
            }
            machine.swarm.post("/swarm/join", request)

        # Each new manager changes the quorum.
        for member in journal.inventory.members:
            if member is not first:
                journal.each(join, [member])
            actions.change(journal, journal.swarm, f"/nodes/{member.id}", partial(_label, member=member))
            journal.each(lambda machine, member: machine.complete_join(journal.swarm, member.role), [member])
        journal.each(lambda machine, _: machine.run_doctor())
        health.check_overlay(journal.swarm)

    def _init_request(self, secrets: Mapping[str, str]) -> JsonObject:
        inventory = self._journal.inventory
        first, *others = inventory.members
        former = inventory.swarm["Spec"]
        labels = {**(former.get("Labels") or {}), **self._settings.get("Labels", {})}
        spec: SwarmSpec = {
            **self._settings,
            "Labels": {**labels, UNDO_UNTIL_LABEL: str(inventory.undo_until)},
            # Docker Swarm's routing mesh serves no IPv6 client.
            "Pyswarm": {**self._settings.get("Pyswarm", {}), "IPv6Ports": False},
            "Orchestration": former.get("Orchestration") or {},
            "TaskDefaults": former.get("TaskDefaults") or {},
            "CAConfig": {"NodeCertExpiry": (former.get("CAConfig") or {}).get("NodeCertExpiry", 0)},
        }
        return {
            **_addresses(first),
            "Spec": spec,
            "AutoLockManagers": inventory.has_autolock,
            "DefaultAddrPool": inventory.swarm.get("DefaultAddrPool") or [],
            "SubnetSize": inventory.swarm.get("SubnetSize", 0),
            "DataPathPort": inventory.data_path_port,
            "FormerSwarm": {
                "ClusterID": inventory.swarm["ID"],
                "NodeID": first.id,
                "UnlockKey": self._unlock_key,
                "OtherNodes": [
                    {"ID": member.id, "Role": member.role, "TokenDigest": secret_digest(secrets[member.id])}
                    for member in others
                ],
            },
        }

    def _copy(self) -> None:
        journal = self._journal
        swarm, inventory = journal.swarm, journal.inventory
        with ignoring_status(HTTPStatus.NOT_FOUND):
            swarm.delete("/networks/ingress")  # Docker Swarm's takes its place
        for network in inventory.networks:
            _naming(f"network {network['Name']}", swarm.post, "/networks/create", network)
        contents, ids = read_secrets(journal), {}
        for file in inventory.files:
            if file.kind == "secret":
                data = base64.b64encode(contents[file.id]).decode()
            else:
                data = journal.docker.get(f"/configs/{file.id}")["Spec"]["Data"]
            what, path = f"{file.kind} {file.spec['Name']}", f"/{file.kind}s/create"
            ids[file.id] = _naming(what, swarm.post, path, {**file.spec, "Data": data})["ID"]
        for service in inventory.services:
            body = {"Spec": _with_file_ids(service.spec, ids), "VirtualIPs": service.virtual_ips}
            auth = self._auths.get(_image_of(service), "")
            warn(_naming(f"service {service.name}", swarm.post, _path_of(service), body, registry_auth=auth))
        baseline = summary(survey_objects(journal.swarm), journal.inventory.services)
        journal.record = replace(journal.record, baseline=baseline)

    def _pause(self) -> None:
        journal = self._journal
        with self._starting_over_on_failure():
            now, problems = pause_docker_swarm(journal)
            if changed := differences(journal.inventory, now):
                kind = MustGoBack if journal.record.has_reached(Step.STOP) else CliError
                raise kind(f"Docker Swarm has changed since it was copied ({abridged(changed)})")
            if problems:
                raise CliError("; ".join(problems))
            if away := [node["ID"] for node in journal.swarm.get("/nodes") if node["Status"]["State"] != "ready"]:
                raise CliError(f"pyswarm is not ready on {abridged([*map(journal.inventory.hostname, away)])}")
            if not journal.record.has_reached(Step.STOP):
                journal.record = replace(journal.record, answering=answers.answering_ports(journal, now.services))
        inventory = replace(journal.inventory, services=now.services, attachments=now.attachments)
        journal.record = replace(journal.record, inventory=inventory)

    @contextmanager
    def _starting_over_on_failure(self) -> Iterator[None]:
        """After a failure while Docker Swarm still serves, activates its nodes again, and takes the record back to
        the preparation. So the next command copies the swarm anew.
        """
        journal = self._journal
        active = {node["ID"] for node in journal.docker.get("/nodes") if node["Spec"]["Availability"] == "active"}
        try:
            yield
        except CliError:
            if not journal.record.has_reached(Step.STOP):
                active |= {member.id for member in journal.inventory.members if member.availability == "active"}
                paused = (n["ID"] for n in journal.docker.get("/nodes") if n["Spec"]["Availability"] == "pause")
                actions.set_availabilities(journal, journal.docker, {k: "active" for k in paused if k in active})
                journal.record = replace(journal.record, reached=Step.COPY)
                journal.run([Step.COPY], {})
            raise

    def _stop(self) -> None:
        # The services still run, so this costs no downtime. A short task history would lose the containers below.
        save_logs(self._journal)
        actions.disconnect(self._journal, self._journal.inventory.attachments)
        actions.drain(self._journal, self._journal.docker, self._journal.inventory.services)

    def _save(self) -> None:
        save_logs(self._journal)
        self._journal.each(lambda machine, member: machine.save_state(member.data_root))

    def _leave(self) -> None:
        journal = self._journal
        self._record_local_connections()

        def leave(machine: Machine, member: Member) -> None:
            machine.leave_docker_swarm()
            _repair_standalone(journal, machine, member)
            _remove_overlay_networks(machine)

        journal.each(leave)
        actions.require_no_task(journal)

    def _record_local_connections(self) -> None:
        """Records the connections that the engines will cut. A host that has left keeps its recorded ones."""
        journal = self._journal
        recorded = journal.record.local_connections
        hosts = [host for host in journal.each(lambda machine, _: contents_of(machine)) if host.node_id]
        present = {host.node_id: local_connections(host) for host in hosts}
        if any(connections != recorded.get(node_id, ()) for node_id, connections in present.items()):
            journal.record = replace(journal.record, local_connections=recorded | present)
            journal.run([Step.LEAVE], {})

    def _start(self) -> None:
        journal = self._journal
        inventory, swarm = journal.inventory, journal.swarm
        journal.each(lambda machine, _: _require_outside_docker_swarm(machine))
        # A paused node has kept its tasks, so it is paused again only when they run.
        wanted = {m.id: "drain" if m.availability == "drain" else "active" for m in inventory.members}
        actions.set_availabilities(journal, swarm, wanted)
        # The containers come first, so that no task takes their addresses.
        actions.connect(journal, inventory.attachments, to_pyswarm=True)
        services = without_empty_volumes(inventory.services, journal.machines)
        # The services with data come first, so that no other task takes their room.
        for service in sorted(services, key=lambda service: not has_data(service)):
            start = {
                "Ports": json.loads(service.ports_json),
                "Paths": kept_paths(service, services),
                "Replicas": [_replica_json(replica, service, wanted) for replica in service.replicas],
            }
            body = {"Spec": service.spec, "Start": start}
            actions.retried(f"start service {service.name}", partial(self._start_service, service, body))

    def _start_service(self, service: MovedService, body: JsonObject) -> None:
        self._journal.require_owner()
        warn(self._journal.swarm.post(_path_of(service), body))

    def _confirm(self) -> None:
        journal = self._journal
        actions.wait_until_up(journal.swarm, journal.inventory.services)
        answers.require_mesh(journal)
        actions.restart_failed(journal, journal.inventory.attachments, in_pyswarm=True)
        answers.wait_until_answering(journal, journal.swarm, journal.record.answering, actions.UP_TIMEOUT_S)
        journal.each(self._warn_of_listeners)
        paused = (member.id for member in journal.inventory.members if member.availability == "pause")
        actions.set_availabilities(journal, journal.swarm, dict.fromkeys(paused, "pause"))
        journal.each(lambda machine, _: actions.remove_helpers(machine))

    def _warn_of_listeners(self, machine: Machine, _: Member) -> None:
        """Warns of the routing mesh's ports that an engine still holds, which only its restart ends."""
        ports = [port for service in self._journal.inventory.services for port in json.loads(service.ports_json)]
        meshed = (port for port in ports if port.get("PublishMode", "ingress") == "ingress")
        wanted = {f"{port.get('PublishedPort')}/{port.get('Protocol', 'tcp')}" for port in meshed}
        if held := sorted(wanted & machine.engine_listeners()) if wanted else []:
            text = f"the engine on {machine.hostname} still holds {abridged(held)} of Docker Swarm's routing mesh"
            warn(None, [f"{text}: run 'systemctl restart docker' there, which restarts its containers"])


def _addresses(member: Member) -> JsonObject:
    return {"ListenAddr": f"0.0.0.0:{MANAGER_PORT}", "AdvertiseAddr": member.addr, "Availability": "pause"}


def _label(spec: NodeSpec, member: Member) -> None:
    spec["Labels"] = {**(spec.get("Labels") or {}), **member.node["Spec"]["Labels"]}
    if name := member.node["Spec"].get("Name"):
        spec["Name"] = name


def _naming(what: str, post: Callable[..., JsonObject], path: str, body: object, **more: str) -> JsonObject:
    """Sends a request, and names its object in the error."""
    try:
        return post(path, body, **more)
    except DaemonError as exc:
        raise CliError(f"cannot create {what}: {exc}") from exc


def _path_of(service: MovedService) -> str:
    return f"/pyswarm/move-in/services/{service.id}"


def _with_file_ids(spec: ServiceSpec, ids: Mapping[str, object]) -> ServiceSpec:
    for (kind, _), reference in references_in(spec):
        key = REFERENCE_KEYS[kind].id
        reference[key] = str(ids[reference[key]])
    return spec


def _replica_json(replica: Replica, service: MovedService, availabilities: Mapping[str, str]) -> JsonObject:
    """Returns what the leader is told of a replica. One that has no data and fails may start anywhere."""
    is_tied = replica.state is ReplicaState.RUNS or (replica.state is ReplicaState.WAITS and has_data(service))
    has_ended = replica.state is ReplicaState.ENDED
    return {
        "Slot": replica.slot,
        "NodeID": replica.node_id,
        "IsWanted": has_ended or (is_tied and availabilities[replica.node_id] == "active"),
        "ExitCode": replica.exit_code if has_ended else None,
        "AnonymousVolumes": replica.anonymous,
    }


def _is_in_docker_swarm(machine: Machine) -> bool:
    return bool(machine.engine.get("/info")["Swarm"]["LocalNodeState"] != "inactive")


def _require_outside_docker_swarm(machine: Machine) -> None:
    if _is_in_docker_swarm(machine):
        raise CliError("its engine is in Docker Swarm again, and the two swarms must not share data")


def _repair_standalone(journal: Journal, machine: Machine, member: Member) -> None:
    warn(None, standalone.repair(machine, journal.record.local_connections.get(member.id, ())))


def complete_repairs(journal: Journal) -> None:
    """Repairs the standalone containers of the hosts that have left Docker Swarm for an interrupted command."""

    def repair(machine: Machine, member: Member) -> None:
        if not _is_in_docker_swarm(machine):
            _repair_standalone(journal, machine, member)

    if journal.record.reached is Step.LEAVE:
        journal.each(repair)


def _remove_overlay_networks(machine: Machine) -> None:
    """Removes what an engine that has left Docker Swarm sometimes keeps of the overlay networks."""
    engine = machine.engine
    leftovers = [network["Id"] for network in engine.get("/networks") if network["Driver"] == "overlay"]
    for ref in (*leftovers, EGRESS_NETWORK):
        endpoints = ((found(engine, f"/networks/{ref}") or {}).get("Containers") or {}).items()
        # Whatever stays is in the way only of a service that needs its name, and that service then says so.
        with suppress(DaemonError):
            for key, endpoint in endpoints:
                if key == "ingress-sbox" or ref != EGRESS_NETWORK:
                    engine.post(f"/networks/{ref}/disconnect", {"Container": endpoint["Name"], "Force": True})
            if ref != EGRESS_NETWORK:
                engine.delete(f"/networks/{ref}")

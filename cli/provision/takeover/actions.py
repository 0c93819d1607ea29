"""The actions that both directions take, on either swarm. Each can be repeated, and may raise CliError."""

import hashlib
import json
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from functools import partial
from http import HTTPStatus
from itertools import compress
from typing import Any

from msgspec.structs import replace

from pyswarm.cli.provision.health import wait_while
from pyswarm.cli.provision.takeover.inventory import EGRESS_NETWORK, HELPER, is_task_container
from pyswarm.cli.provision.takeover.journal import Journal
from pyswarm.cli.provision.takeover.machine import Api, Machine
from pyswarm.cli.provision.takeover.readiness import Readiness, is_hopeless
from pyswarm.cli.provision.takeover.record import Attachment, Member, MovedService
from pyswarm.cli.provision.takeover.rules import parsed
from pyswarm.cli.provision.takeover.survey import found
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon, ignoring_status
from pyswarm.cli.shared.output import note, warn
from pyswarm.cli.shared.pacing import rounds
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.errors import WrongMembership
from pyswarm.common.text import abridged

POLL_S = 0.05
#: How long a change is retried, which outlasts an election.
RETRY_S = 60.0
#: How long services may take to come up.
UP_TIMEOUT_S = 300.0
#: For how long the same tasks must run before their services count as up.
_STEADY_S = 5.0
#: For how long a wait prints nothing.
_QUIET_S = 10.0
#: How often a standalone container that fails after the switch is started.
_CONTAINER_STARTS = 3
_REPAIR = "Repair them, or scale them to 0"


def retried(what: str, action: Callable[[], object], timeout_s: float = RETRY_S) -> None:
    """Repeats an action while a daemon refuses it or does not answer. ``what`` is a verb and its object."""
    for _ in rounds(POLL_S, timeout_s):
        try:
            action()
        except (DaemonError, NoDaemon) as exc:
            failure = exc
        else:
            return
    raise CliError(f"cannot {what}: {failure}")


def change(journal: Journal | None, api: Api, path: str, edit: Callable[[Any], object]) -> None:
    """Lets ``edit`` change the spec of a node or service in place, and stores it. A missing object is skipped.
    With a journal, nothing is stored once another command has claimed its hosts.
    """

    def attempt() -> None:
        if (stored := found(api, path)) is not None:
            edit(edited := deepcopy(stored["Spec"]))
            if edited != stored["Spec"]:
                if journal is not None:
                    journal.require_owner()
                api.post(f"{path}/update", edited, version=str(stored["Version"]["Index"]))

    retried(f"update {path.lstrip('/')}", attempt)


def set_availabilities(journal: Journal, api: Api, wanted: Mapping[str, str]) -> None:
    """Gives nodes, by their IDs, these availabilities."""
    for node_id, availability in wanted.items():
        change(journal, api, f"/nodes/{node_id}", partial(dict.update, Availability=availability))


def pause(journal: Journal, api: Api) -> None:
    """Pauses the active nodes, so that no task changes its host."""
    active = (node["ID"] for node in api.get("/nodes") if node["Spec"]["Availability"] == "active")
    set_availabilities(journal, api, dict.fromkeys(active, "pause"))


def drain(journal: Journal, api: Api, services: Iterable[MovedService]) -> None:
    """Stops all tasks of a swarm, and waits until the engines show that."""
    pause(journal, api)  # or the tasks of the first node would start on the others
    set_availabilities(journal, api, dict.fromkeys(journal.machines, "drain"))
    grace_s = max((parsed(service).task_template.stop_grace_s for service in services), default=0.0)

    def wait(machine: Machine, _: Member) -> None:
        for _round in rounds(POLL_S, grace_s + RETRY_S):
            if not (names := running_tasks(machine)):
                return
        raise CliError(f"{abridged(names)} did not stop")

    journal.each(wait)


def running_tasks(machine: Machine) -> list[str]:
    """Returns the names of the containers that run on a host for either swarm."""
    return [c["Names"][0].lstrip("/") for c in machine.engine.get("/containers/json") if is_task_container(c)]


def require_no_task(journal: Journal) -> None:
    """Raises CliError if a task runs on a host."""

    def check(machine: Machine, _: Member) -> None:
        if names := running_tasks(machine):
            raise CliError(f"{abridged(names)} still runs, and must not share its data: stop it")

    journal.each(check)


def helper_image(machine: Machine) -> str:
    """Returns the ID of the image for the helping containers, which is made if the host lacks it."""
    if found(machine.engine, f"/images/{HELPER}/json") is None:
        machine.import_helper_image()
    return str(machine.engine.get(f"/images/{HELPER}/json")["Id"])


def hold_volumes(journal: Journal, services: Iterable[MovedService]) -> None:
    """Keeps the engines from deleting anonymous volumes with their tasks, by a container that never starts."""
    replicas = [replica for service in services for replica in service.replicas]

    def hold(machine: Machine, member: Member) -> None:
        wanted = {name for r in replicas if r.node_id == member.id for name in r.anonymous.values()}
        # A mount would make an empty volume in place of one that is gone.
        if not (names := sorted(name for name in wanted if found(machine.engine, f"/volumes/{name}"))):
            return
        mounts = [
            {"Type": "volume", "Source": name, "Target": f"/{name}", "VolumeOptions": {"NoCopy": True}}
            for name in names
        ]
        body = {
            "Image": helper_image(machine),
            "Cmd": ["/bin/sleep", "0"],
            "Labels": {HELPER: "true"},
            "HostConfig": {"NetworkMode": "none", "Mounts": mounts},
        }
        with ignoring_status(HTTPStatus.CONFLICT):
            digest = hashlib.sha256(" ".join(names).encode()).hexdigest()
            machine.engine.post("/containers/create", body, name=f"{HELPER}.{digest[:12]}")

    journal.each(hold)


def remove_containers(machine: Machine, label: str) -> None:
    """Removes a host's containers that have a label, which is ``KEY`` or ``KEY=VALUE``. The volumes stay."""
    for container in machine.engine.get("/containers/json", all="1", filters=json.dumps({"label": [label]})):
        with ignoring_status(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
            machine.engine.delete(f"/containers/{container['Id']}", force="1")


def remove_helpers(machine: Machine) -> None:
    """Removes the helping containers and their image from a host. The volumes stay."""
    remove_containers(machine, HELPER)
    with ignoring_status(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
        machine.engine.delete(f"/images/{HELPER}", force="1")


def _networks_of(machine: Machine, attached: Attachment) -> Mapping[str, Any] | None:
    """Returns the endpoints of a container by network, or None if the container is gone."""
    container = found(machine.engine, f"/containers/{attached.container_id}/json")
    return None if container is None else container["NetworkSettings"].get("Networks") or {}


def disconnect(journal: Journal, attachments: Sequence[Attachment]) -> None:
    """Disconnects standalone containers from their overlay networks, and from the egress network."""

    def work(machine: Machine, member: Member) -> None:
        for attached in (each for each in attachments if each.node_id == member.id):
            for network in {attached.network, EGRESS_NETWORK} & set(_networks_of(machine, attached) or ()):
                body = {"Container": attached.container_id, "Force": True}
                machine.engine.post(f"/networks/{network}/disconnect", body)

    journal.each(work)


def connect(journal: Journal, attachments: Sequence[Attachment], *, to_pyswarm: bool) -> None:
    """Connects standalone containers to their networks again, at their former addresses.

    If an address is taken, or a container cannot be connected, a warning says so, and the services start anyway.
    """

    def work(machine: Machine, member: Member) -> list[str]:
        warnings = []
        api: Api = machine.swarm if to_pyswarm else machine.engine
        for attached in (each for each in attachments if each.node_id == member.id):
            if (networks := _networks_of(machine, attached)) is None:
                continue
            if attached.network not in networks and (warning := _connect(api, attached)):
                warnings.append(f"container {attached.container_name} on {machine.hostname} {warning}")
            # Docker Swarm adds the way out by itself.
            if to_pyswarm and attached.has_egress and EGRESS_NETWORK not in networks:
                machine.engine.post(f"/networks/{EGRESS_NETWORK}/connect", {"Container": attached.container_id})
        return warnings

    warn(None, [warning for warnings in journal.each(work) for warning in warnings])


def _connect(api: Api, attached: Attachment) -> str:
    """Connects a container, and returns the end of a warning or an empty text."""

    def attempt(addr: str) -> str:
        endpoint = {"Aliases": attached.aliases, "IPAMConfig": {"IPv4Address": addr} if addr else None}
        try:
            body = {"Container": attached.container_id, "EndpointConfig": endpoint}
            api.post(f"/networks/{attached.network}/connect", body)
        except DaemonError as exc:
            return str(exc)
        return ""

    if not (failure := attempt(attached.addr)):
        return ""
    if attached.addr and not attempt(""):
        return f"has another address than {attached.addr} on {attached.network}: {failure}"
    return f"is not on {attached.network}: {failure}; connect it with 'network connect'"


def restart_failed(journal: Journal, attachments: Sequence[Attachment], *, in_pyswarm: bool) -> None:
    """Starts the standalone containers again that ran before the switch, and have failed for lack of their
    networks or of the services there. A restart policy does not see to that, as an engine gives up on a container
    whose network it once cannot attach. A warning names each container that keeps failing.
    """

    def work(machine: Machine, member: Member) -> list[str]:
        api: Api = machine.swarm if in_pyswarm else machine.engine
        own = [each for each in attachments if each.node_id == member.id and each.was_running]
        names = {each.container_id: each.container_name for each in own}
        warnings: dict[str, str] = {}

        def failed() -> list[str]:
            return [container_id for container_id in names if has_failed(machine, container_id)]

        for _ in range(_CONTAINER_STARTS):
            if not (container_ids := failed()):
                break
            for key in container_ids:
                warnings[key] = _restart(api, [a for a in own if a.container_id == key]) or warnings.get(key, "")
            wait_while(lambda: "" if failed() else "they may still fail", _STEADY_S)
        for key in failed():
            logs = quoted_command("docker logs", names[key])
            warnings[key] = warnings.get(key) or f"keeps failing: {logs} there says why"
        return [f"container {names[key]} on {machine.hostname} {text}" for key, text in warnings.items() if text]

    warn(None, [warning for warnings in journal.each(work) for warning in warnings])


def has_failed(machine: Machine, container_id: str) -> bool:
    """Returns whether a container waits for its restart, or has ended with an error."""
    if (container := found(machine.engine, f"/containers/{container_id}/json")) is None:
        return False
    state = container["State"]
    return bool(state["Restarting"] if state["Running"] else state["ExitCode"] or state["Error"])


def _restart(api: Api, attachments: Sequence[Attachment]) -> str:
    """Restarts the container that has these connections, and returns the end of a warning or an empty text."""
    container_id = attachments[0].container_id
    # Docker Swarm frees the address of a container only some time after the container has stopped.
    for _ in range(2):
        with suppress(DaemonError):
            api.post(f"/containers/{container_id}/stop")
            api.post(f"/containers/{container_id}/start")
            return ""
    try:
        # A task may have got the address while the container was down.
        for attached in attachments:
            api.post(f"/networks/{attached.network}/disconnect", {"Container": container_id, "Force": True})
            if warning := _connect(api, replace(attached, addr="")):
                return warning
        api.post(f"/containers/{container_id}/start")
    except DaemonError as exc:
        return f"does not start: {exc}"
    return f"has another address on {abridged([attached.network for attached in attachments])}"


def leave_pyswarm(journal: Journal) -> list[str]:
    """Makes all hosts leave the new swarm, which stops its tasks. Returns the warnings of the last manager."""

    def leave(machine: Machine, member: Member) -> list[str]:
        if machine.swarm.get("/info")["Swarm"]["NodeID"] not in ("", member.id):
            raise CliError("it is in another swarm of pyswarm: run 'pyswarm swarm leave' there")
        try:
            # A host that is in no swarm is asked too, as it may be about to join for an interrupted command.
            return list((machine.swarm.post("/swarm/leave", force="1") or {}).get("Warnings", ()))
        except DaemonError as exc:
            if exc.code != WrongMembership.code:
                raise
            return []

    def is_manager(machine: Machine, member: Member) -> bool:
        about = machine.swarm.get("/info")["Swarm"]
        # Roles may have changed, but a node that is locked or joining does not show its role.
        return bool(about["ControlAvailable"]) if about["LocalNodeState"] == "active" else member.role == "manager"

    members = journal.inventory.members
    managers = list(compress(members, journal.each(is_manager)))
    journal.each(leave, [member for member in members if member not in managers])
    warnings: list[str] = []
    for member in reversed(managers):
        (warnings,) = journal.each(leave, [member])
    return warnings


def unlock(journal: Journal, key: str) -> None:
    """Unlocks the managers of both swarms that have restarted. A daemon that does not answer is skipped."""

    def work(machine: Machine, _: Member) -> None:
        apis: tuple[Api, Api] = (machine.engine, machine.swarm)
        for api in apis:
            with suppress(NoDaemon):
                if api.get("/info")["Swarm"]["LocalNodeState"] == "locked":
                    api.post("/swarm/unlock", {"UnlockKey": key})

    if key:
        journal.each(work)


class WaitNotes:
    """Says what a wait is for, once the wait has become long, and again whenever a reason changes."""

    def __init__(self) -> None:
        self._quiet_until_s = time.monotonic() + _QUIET_S
        self._shown: dict[str, str] = {}

    def show(self, reasons: Mapping[str, str]) -> None:
        """Prints the ``reasons`` that are new. Their keys name what is waited for, such as a service."""
        if time.monotonic() < self._quiet_until_s:
            return
        for name, reason in reasons.items():
            if self._shown.get(name) != reason:
                self._shown[name] = reason
                note(f"Waiting for {name}: {reason}")


def wait_until_up(api: Api, services: Sequence[MovedService]) -> None:
    """Waits until as many replicas of each service run as before, or as the service is to have now. Raises
    CliError as soon as waiting cannot help.
    """
    readiness, progress = Readiness(services), WaitNotes()
    steady: frozenset[str] = frozenset()
    since_s = 0.0

    def problem() -> str:
        nonlocal steady, since_s
        asked_s = time.monotonic()
        nodes, present, tasks, now_s = api.get("/nodes"), api.get("/services"), api.get("/tasks"), time.monotonic()
        lacks = readiness.lacks(present, tasks, nodes, now_s)
        if lacks or readiness.up_ids != steady or not since_s:
            steady, since_s = readiness.up_ids, now_s
        if not lacks:
            # The answer may be as old as the request, if the client has stalled in between.
            return "" if max(asked_s - since_s, 0) >= _STEADY_S else "the services keep restarting"
        progress.show({lack.name: lack.reason for lack in lacks})
        reason = "these services do not come up: " + ", ".join(f"{lack.name} ({lack.reason})" for lack in lacks)
        if is_hopeless(lacks):
            raise CliError(f"{reason}. {_REPAIR}")
        return reason

    if reason := wait_while(problem, UP_TIMEOUT_S):
        raise CliError(f"{reason}. {_REPAIR}")

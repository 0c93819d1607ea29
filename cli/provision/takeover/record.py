"""The record of a takeover, of which each host has a copy, and the order of the steps. Pure.

1. A step is recorded on all hosts before it begins, and every step can be repeated. So the newest record says what
   may have happened, and any client can go on from there.
2. A preparation that was interrupted starts over, because Docker Swarm has gone on meanwhile.
3. While a swarm can still be activated by hand, a repeated command pauses it again, and looks where its tasks are.
4. The way back has only the steps that undo what the takeover has reached.
5. A command acts only on a record that it has decoded, so a later command can read whatever this one has written.
"""

import json
from collections.abc import Iterable
from datetime import date, datetime, timedelta
from enum import Enum
from typing import Literal, cast

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from pyswarm.cli.api.types.objects import FileSpec, NetworkSpec, Node, Swarm
from pyswarm.cli.api.types.specs import ServiceSpec
from pyswarm.cli.shared.errors import CliError

#: Docker Swarm still has port 2377 while the new swarm forms.
MANAGER_PORT = 2477
#: The first of these that Docker Swarm leaves free, with the next port for WireGuard, is the new data path's.
_DATA_PATH_PORTS = (4889, 4789)


class Step(Enum):
    """A step of the takeover or of its undo, by what a command prints when the step begins.

    The hosts' records store these texts, so no text may change.
    """

    FORM = "forming the new swarm"
    COPY = "copying networks, secrets, configs and services"
    PAUSE = "recording where each replica has its data"
    STOP = "stopping Docker Swarm's tasks"
    SAVE = "saving Docker Swarm's state"
    LEAVE = "leaving Docker Swarm"
    START = "starting the services"
    CONFIRM = "waiting for the services"
    MOVED = "moved in"

    FREEZE = "recording where each replica has its data now"
    HALT = "stopping pyswarm's tasks"
    QUIT = "leaving pyswarm"
    RESTORE = "restarting the engines with Docker Swarm's state"
    PLACE = "starting the services in Docker Swarm"
    RELEASE = "handing the nodes back to Docker Swarm"
    UNDONE = "undone"


WAY_IN = tuple(Step)[: tuple(Step).index(Step.MOVED) + 1]


class ReplicaState(Enum):
    """What a replica did when it was recorded."""

    RUNS = "runs"
    #: It is meant to run, but it fails or has no node.
    WAITS = "waits"
    #: It has ended, and its restart policy does not replace it.
    ENDED = "ended"
    #: Its service is scaled to 0 or stopped.
    IDLE = "idle"


class Replica(Struct, frozen=True, kw_only=True):
    """Where a replica has its data. The slot of a global service is 0."""

    slot: int
    node_id: str
    state: ReplicaState
    #: When the task was created that has shown this.
    created_at: datetime | None = None
    exit_code: int = 0
    #: The names of its anonymous volumes, by their paths in the container.
    anonymous: dict[str, str] = {}

    @property
    def key(self) -> int | str:
        """What tells the replica from the others of its service."""
        return self.slot or self.node_id


class MovedService(Struct, frozen=True, kw_only=True):
    """A service of Docker Swarm. Specs are kept as JSON, so that no field of a later engine gets lost."""

    id: str
    name: str
    #: Names the networks by their names.
    spec_json: str
    ports_json: str = "[]"
    #: Its addresses without their masks, by the names of their networks.
    virtual_ips: dict[str, str] = {}
    #: How many replicas it is to have; None unless it is a replicated service.
    count: int | None = None
    replicas: tuple[Replica, ...] = ()

    @property
    def spec(self) -> ServiceSpec:
        """A new copy of the spec."""
        return cast("ServiceSpec", json.loads(self.spec_json))

    @property
    def running(self) -> int:
        """How many of its replicas ran."""
        return sum(replica.state is ReplicaState.RUNS for replica in self.replicas)


class MovedFile(Struct, frozen=True):
    """A secret or config, without its content."""

    kind: Literal["secret", "config"]
    id: str
    spec: FileSpec


class Member(Struct, frozen=True, kw_only=True):
    """A node of Docker Swarm, as it was before the takeover paused it."""

    node: Node
    hostname: str
    addr: str
    #: The engine's data directory.
    data_root: str

    @property
    def id(self) -> str:
        return self.node["ID"]

    @property
    def role(self) -> str:
        return self.node["Spec"]["Role"]

    @property
    def availability(self) -> str:
        return self.node["Spec"]["Availability"]


class Attachment(Struct, frozen=True, kw_only=True):
    """A standalone container's connection to an overlay network."""

    node_id: str
    container_id: str
    container_name: str
    network: str
    #: Empty if any address will do.
    addr: str = ""
    is_static: bool = False
    aliases: tuple[str, ...] = ()
    #: Whether the container reaches the outside only because it is on this network.
    has_egress: bool = False
    was_running: bool = False


class LocalConnection(Struct, frozen=True, kw_only=True):
    """A running standalone container's connection to a local network that is attachable."""

    container_id: str
    container_name: str
    network: str
    addr: str = ""
    gateway: str = ""
    #: What the user has set for the connection, as the ``EndpointConfig`` of a request.
    settings_json: str = "{}"


class Inventory(Struct, frozen=True, kw_only=True):
    """All that moves, except for the content of secrets and configs."""

    #: Without the join tokens.
    swarm: Swarm
    #: The managers come first.
    members: tuple[Member, ...]
    networks: tuple[NetworkSpec, ...] = ()
    files: tuple[MovedFile, ...] = ()
    services: tuple[MovedService, ...] = ()
    attachments: tuple[Attachment, ...] = ()
    #: When the first certificate of a node expires, without which Docker Swarm cannot return.
    expires_at: datetime

    @property
    def has_autolock(self) -> bool:
        return bool((self.swarm["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers"))

    @property
    def data_path_port(self) -> int:
        """The new swarm's port for VXLAN. Both swarms use the same VNIs, so they cannot share a port."""
        taken = self.swarm.get("DataPathPort") or _DATA_PATH_PORTS[-1]
        return next(port for port in _DATA_PATH_PORTS if taken not in (port, port + 1))

    @property
    def undo_until(self) -> date:
        """The last whole day on which Docker Swarm's certificates are valid."""
        return (self.expires_at - timedelta(days=1)).date()

    def hostname(self, node_id: str) -> str:
        """Returns the hostname of a node, or the ID of an unknown node."""
        return next((member.hostname for member in self.members if member.id == node_id), node_id)


class TcpPort(Struct, frozen=True):
    """A published TCP port on one host. ``is_local`` says that its mode is ``host``."""

    service_id: str
    node_id: str
    number: int
    is_local: bool


class Returning(Struct, frozen=True, kw_only=True):
    """What an undo has found before it stops anything."""

    services: tuple[MovedService, ...] = ()
    attachments: tuple[Attachment, ...] = ()
    #: The IDs of the running standalone containers, the newest first, by the ID of their node.
    containers: dict[str, tuple[str, ...]] = {}
    #: The IDs of those that are paused.
    paused: dict[str, tuple[str, ...]] = {}
    #: The IDs of the stopped standalone containers that have the restart policy ``always``.
    stopped_always: dict[str, tuple[str, ...]] = {}


class Record(Struct, frozen=True, kw_only=True):
    """How far a takeover has come. ``step`` has begun, and ``reached`` is the furthest step of the way in."""

    serial: int = 0
    step: Step = Step.FORM
    reached: Step = Step.FORM
    inventory: Inventory
    #: The SHA-256 of Docker Swarm's unlock key; empty without autolock.
    unlock_digest: str = ""
    #: What the new swarm had before its first service started, as ``way_back.summary`` describes it.
    baseline: dict[str, dict[str, str]] = {}
    #: The ports that answered from another host right before the switch.
    answering: tuple[TcpPort, ...] = ()
    #: The connections that the engines cut when they leave Docker Swarm, by the ID of their node.
    local_connections: dict[str, tuple[LocalConnection, ...]] = {}
    returning: Returning | None = None

    @property
    def is_going_back(self) -> bool:
        """Whether an undo has begun."""
        return self.step not in set(WAY_IN)

    def has_reached(self, step: Step) -> bool:
        """Returns whether a step of the way in has begun."""
        return WAY_IN.index(self.reached) >= WAY_IN.index(step)

    def at(self, step: Step) -> "Record":
        """Returns the record with which a step begins."""
        is_further = step in WAY_IN and not self.has_reached(step)
        progress = {"serial": self.serial + 1, "step": step, "reached": step if is_further else self.reached}
        return replace(self, **progress)


#: Made before any thread runs: msgspec can crash the process if two threads use a type for the first time.
_DECODER = msgspec.json.Decoder(Record)


def decode_record(data: bytes) -> Record:
    """Returns the record in a host's file. Raises ``msgspec.DecodeError``.

    A null counts as a missing field, because an engine may report any empty list, map or object as null.
    """
    return _DECODER.decode(msgspec.json.encode(_without_nulls(msgspec.json.decode(data))))


def _without_nulls(value: object) -> object:
    if isinstance(value, dict):
        return {key: _without_nulls(inner) for key, inner in value.items() if inner is not None}
    if isinstance(value, list):
        return [_without_nulls(inner) for inner in value if inner is not None]
    return value


def as_stored(record: Record) -> Record:
    """Returns the record as a later command reads it from a host. Raises CliError if no command could read it."""
    try:
        return decode_record(msgspec.json.encode(record))
    except msgspec.DecodeError as exc:
        raise CliError(
            f"an undo could not read what Docker Swarm reports ({exc}): use a release of pyswarm that supports "
            "this engine"
        ) from exc


def newest(records: Iterable[Record | None]) -> Record | None:
    """Returns the latest of the hosts' records, or None if no host has one."""
    return max(filter(None, records), key=lambda record: record.serial, default=None)


def is_open(record: Record | None) -> bool:
    """Returns whether there is a takeover that has been neither undone nor finished."""
    return record is not None and record.step is not Step.UNDONE


def starts_over(record: Record | None) -> bool:
    """Returns whether a takeover has to begin with a new inventory, because Docker Swarm is untouched."""
    return record is None or not is_open(record) or not record.has_reached(Step.PAUSE)


def steps_in(record: Record) -> tuple[Step, ...]:
    """Returns the steps that complete the takeover. The record's own step must be one of the way in."""
    if not record.has_reached(Step.PAUSE):
        return WAY_IN
    first = record.step if record.has_reached(Step.LEAVE) else Step.PAUSE
    return WAY_IN[WAY_IN.index(first) :]


def steps_back(record: Record) -> tuple[Step, ...]:
    """Returns the steps that complete the undo."""
    needs = {
        Step.FREEZE: Step.STOP,
        Step.HALT: Step.START,
        Step.QUIT: Step.FORM,
        Step.RESTORE: Step.LEAVE,
        Step.PLACE: Step.STOP,
        Step.RELEASE: Step.FORM,
        Step.UNDONE: Step.FORM,
    }
    steps = tuple(step for step, cause in needs.items() if record.has_reached(cause))
    is_past_halt = record.is_going_back and record.step is not Step.HALT
    return steps[steps.index(record.step) :] if is_past_halt else steps

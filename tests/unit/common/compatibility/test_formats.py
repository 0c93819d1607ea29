"""The format of stored objects: earlier releases can read everything that uses nothing new."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, get_type_hints

import msgspec
import pytest
from msgspec.structs import replace
from support.state_objects import add, service
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.causes import DecisionCause, TaskCause
from pyswarm.common.compatibility.formats import NEWEST_FORMAT, decode_spec, encode_spec, format_of, is_marked
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import (
    EPOCH,
    Access,
    CASettings,
    Cluster,
    ClusterEvent,
    ClusterSpec,
    Config,
    ConfigSpec,
    DiscreteGenericResource,
    DomainTarget,
    Driver,
    GenericResource,
    GivenAuth,
    LeftBy,
    NamedGenericResource,
    NetworkAttachmentConfig,
    Node,
    NodeDescription,
    Object,
    RaftSettings,
    RegistryAuth,
    RegistryLogin,
    ResourceRequirements,
    Resources,
    RootRotation,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    Since,
    Task,
    TaskSpec,
    User,
)
from pyswarm.common.types.service import ServiceExtras
from pyswarm.common.types.task import PastFailure, TaskEvent, TaskStatus
from pyswarm.common.types.volume import TaskVolume
from pyswarm.manager.consensus.state import Store, entry
from pyswarm.manager.consensus.state.machine import Machine
from pyswarm.manager.consensus.state.tables import LiveTaskTable

GOLDEN = Path(__file__).parents[3] / "golden" / "state"
#: The kinds of objects that came after format 3.
KINDS_SINCE = {
    "zone": 5,
    "baseline": 4,
    "deployment": 5,
    "deployment-file": 5,
    "project-lock": 5,
    "project-drills": 7,
    "tag-record": 9,
    "rehearsal": 9,
}
GO = Driver(name="golang")
TEMPLATED = Config(id="con", spec=ConfigSpec(name="conf", data=b"{{.Node.Hostname}}", templating=GO))
SECOND_VERSION = Secret(
    id="s.2",
    number=2,
    deployed_with="shop",
    left=(LeftBy(service="s1", why="task x failed"),),
    spec=SecretSpec(name="tok@2", data=b"x"),
)
SETTINGS = Cluster(id="c1", spec=ClusterSpec(raft=RaftSettings(snapshot_interval=5000)))


def attached(options: dict[str, str]) -> Service:
    """A service on two networks."""
    networks = (NetworkAttachmentConfig(target="a"), NetworkAttachmentConfig(target="b", driver_opts=options))
    return Service(id="s1", spec=ServiceSpec(name="web", task_template=TaskSpec(networks=networks)))


ANY_GPU = GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="gpu", value=1))
GPU = GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value="GPU-1"))


def reserving(resource: GenericResource) -> TaskSpec:
    reserved = Resources(generic_resources=(resource,))
    return TaskSpec(resources=ResourceRequirements(reservations=reserved))


def structs_in(hint: Any) -> list[type[msgspec.Struct]]:
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return [hint]
    return [found for part in getattr(hint, "__args__", ()) for found in structs_in(part)]


def is_new(mark: object, number: int) -> bool:
    """Whether a whole field is marked as newer than that format, and not only some of its values."""
    return isinstance(mark, Since) and mark.when is None and mark.format > number


def fields_of_format(number: int) -> Iterator[tuple[str, set[str]]]:
    later = {kind for kind, since in KINDS_SINCE.items() if since > number}
    kinds = entry.FIRST_KINDS if number < 3 else entry.KINDS.keys() - later
    waiting: list[type[msgspec.Struct]] = [entry.KINDS[kind] for kind in kinds]
    seen = set(waiting)
    while waiting:
        kind = waiting.pop()
        hints = get_type_hints(kind, include_extras=True)
        first = {
            field.encode_name: structs_in(hints[field.name])
            for field in msgspec.structs.fields(kind)
            if not any(is_new(mark, number) for mark in getattr(hints[field.name], "__metadata__", ()))
        }
        yield kind.__name__, set(first)
        for found in {part for parts in first.values() for part in parts} - seen:
            seen.add(found)
            waiting.append(found)


def released_fields(number: int) -> dict[str, set[str]]:
    lines = (GOLDEN / f"fields_v{number}.txt").read_text().splitlines()
    return {name: set(fields.split()) for name, _, fields in (line.partition(":") for line in lines)}


def test_every_field_newer_than_the_first_release_is_marked_with_its_format() -> None:
    """Without ``Since`` earlier managers would silently drop the field, and store something else."""
    first_release = released_fields(1)
    # The first release refuses these, so nothing is stored with them.
    first_release["NetworkAttachmentConfig"].remove("DriverOpts")
    # The first release kept a service's credentials in the type of those of tasks.
    first_release["GivenAuth"] = first_release["RegistryAuth"]
    assert dict(fields_of_format(1)) == first_release


@pytest.mark.parametrize("number", [2, 3, 4, 5, 6, 7, 8])
def test_every_field_newer_than_a_later_release_is_marked_with_its_format(number: int) -> None:
    assert dict(fields_of_format(number)) == released_fields(number)


def test_new_fields_of_tasks_are_where_their_table_looks_for_them() -> None:
    """``LiveTaskTable`` looks only at spec and status, and at the fields that are named here."""
    hints = get_type_hints(Task, include_extras=True)
    del hints["spec"], hints["status"]
    for name in ("image_key", "replaces", "domain_port"):
        del hints[name]
        assert LiveTaskTable()._format_of(replace(Task(id="t"), **{name: "x"})) == 3
    for name in ("must_listen", "may_start_slowly"):
        del hints[name]
        assert LiveTaskTable()._format_of(replace(Task(id="t"), **{name: "x"})) == 8
    del hints["past_failures"], hints["noted_cause"], hints["noted_stop_cause"], hints["history"]
    assert LiveTaskTable()._format_of(Task(id="t", past_failures=(PastFailure(),))) == 8
    past = PastFailure(status=TaskStatus(noted_causes=(TaskCause.EVICTED,)))
    for causes in (
        {"past_failures": (past,)},
        {"noted_cause": DecisionCause.NODE_FITS},
        {"noted_stop_cause": DecisionCause.ENDED},
        {"history": (TaskEvent(noted_cause=DecisionCause.TAKES_ROOM),)},
    ):
        assert LiveTaskTable()._format_of(Task(id="t", **causes)) == 9
    assert [
        name
        for name, hint in get_type_hints(TaskEvent, include_extras=True).items()
        if hasattr(hint, "__metadata__")
    ] == ["noted_cause"]
    del hints["inherited_ports"]
    assert LiveTaskTable()._format_of(Task(id="t", inherited_ports=(80,))) == 9
    del hints["build_architecture"], hints["paths"]
    assert LiveTaskTable()._format_of(Task(id="t", paths=("/srv/a",))) == 5
    assert LiveTaskTable()._format_of(Task(id="t", build_architecture="arm64")) == 5
    del hints["domain_target"], hints["stop_grace_ns"], hints["network_container"], hints["volumes"]
    assert LiveTaskTable()._format_of(Task(id="t", volumes=(TaskVolume(name="v"),))) == 3
    assert LiveTaskTable()._format_of(Task(id="t", volumes=(TaskVolume(is_synchronous=True),))) == 4
    assert LiveTaskTable()._format_of(Task(id="t", network_container="vpn.1.t")) == 4
    assert LiveTaskTable()._format_of(Task(id="t", stop_grace_ns=0)) == 4
    for target in (DomainTarget(ports={"a.test": 1}), DomainTarget(is_h2c=True)):
        assert LiveTaskTable()._format_of(Task(id="t", domain_target=target)) == 4
    parts = {part for hint in hints.values() for part in structs_in(hint)}
    of_parts = (hint for part in parts for hint in get_type_hints(part, include_extras=True).values())
    for hint in (*hints.values(), *of_parts):
        assert not any(isinstance(mark, Since) for mark in getattr(hint, "__metadata__", ()))


@pytest.mark.parametrize(
    ("obj", "number"),
    [
        (service("s1", "web"), 1),
        (Cluster(id="c1"), 1),
        (Cluster(id="c1", spec=ClusterSpec(task_history_limit=7, raft=RaftSettings(snapshot_interval=10_000))), 1),
        (SETTINGS, 2),
        (Cluster(id="c1", encrypts_disks=True, manager_format=3), 3),
        (Cluster(id="c1", encrypts_disks=True, manager_format=NEWEST_FORMAT), NEWEST_FORMAT),
        (Cluster(id="c1", root_rotation=RootRotation(new_cert=b"x")), 2),
        (Cluster(id="c1", successors=(b"x",)), 2),
        (Cluster(id="c1", registries=(RegistryLogin(registry="r.example"),)), 2),
        (Cluster(id="c1", spec=ClusterSpec(ca=CASettings(force_rotate=1))), 2),
        (replace(TEMPLATED, spec=replace(TEMPLATED.spec, templating=None)), 1),
        (TEMPLATED, 2),
        (attached({}), 1),
        (attached({"a": "b"}), 2),
        (replace(attached({}), previous_spec=attached({"a": "b"}).spec), 2),
        (Service(id="s1", pull_auth=GivenAuth(value="e30=")), 1),
        (Service(id="s1", previous_pull_auth=GivenAuth(value="e30=", given_by="ann")), 2),
        (Task(id="t", spec=attached({"a": "b"}).spec.task_template), 2),
        (
            Task(
                id="t", spec=reserving(GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="gpu")))
            ),
            1,
        ),
        (Task(id="t", spec=reserving(GPU)), 2),
        # A node's own resources always had names.
        (Node(id="n", description=NodeDescription(resources=Resources(generic_resources=(GPU,)))), 1),
        (Secret(id="s", spec=SecretSpec(name="s", data=b"x", templating=GO)), 2),
        (SECOND_VERSION, 2),
    ],
)
def test_an_object_has_the_format_of_its_newest_field_with_a_value(obj: entry.Stored, number: int) -> None:
    assert format_of(obj) == number


def new_record() -> entry.TransactionRecord:
    return entry.TransactionRecord(
        "request-3",
        tuple(
            entry.ObjectChange("create", entry.kind_of(obj), obj.id, 0, entry.encode_object(obj))
            for obj in (TEMPLATED, SETTINGS)
        ),
    )


def test_the_encoding_of_entries_of_format_2_has_not_changed() -> None:
    golden = (GOLDEN / "entry_v2.hex").read_text().strip()
    assert entry.encode_entry([entry.encode_record(new_record())], 2).hex() == golden
    assert entry.schema_of(bytes.fromhex(golden)) == 2
    machine = Machine()
    machine.apply(1, bytes.fromhex(golden))
    assert machine.view.configs.find("conf").spec == TEMPLATED.spec
    assert machine.view.cluster is not None
    assert machine.view.cluster.spec == SETTINGS.spec


def test_the_encoding_of_users_and_of_notes_has_not_changed() -> None:
    ann = User(name="ann", role="operator", stacks=("shop",), allowed=("bind",), certificate="ab12")
    cluster = Cluster(id="c1", access=Access(users=(ann,), ca_cert=b"cert", ca_key=b"key"))
    event = ClusterEvent(
        type="user", action="create", id="", time_ns=7, attributes={"name": "ann", "who": "uid 0"}
    )
    note = msgspec.msgpack.encode(event)
    made = entry.ObjectChange("create", "cluster", "c1", 0, entry.encode_object(cluster))
    record = entry.TransactionRecord("request-4", (made,), (msgspec.Raw(note),))
    golden = (GOLDEN / "entry_users_v2.hex").read_text().strip()
    assert entry.encode_entry([entry.encode_record(record)], format_of(cluster)).hex() == golden
    machine = Machine()
    machine.apply(1, bytes.fromhex(golden))
    assert machine.view.cluster is not None
    assert machine.view.cluster.access == cluster.access
    assert list(machine.notes) == [note]


@pytest.mark.parametrize(("permission", "number"), [("registry-login", 2), ("exec", 3), ("host-port", 3)])
def test_a_permission_that_release_0_2_refuses_needs_format_3(permission: str, number: int) -> None:
    ann = User(name="ann", role="operator", allowed=(permission,))
    assert format_of(Cluster(id="c1", access=Access(users=(ann,)))) == number


def test_the_encoding_of_logins_at_registries_has_not_changed() -> None:
    login = RegistryLogin(
        registry="r.example", username="robot", auth=RegistryAuth(value="e30="), updated_at=EPOCH
    )
    cluster = Cluster(id="c1", registries=(login,))
    golden = (GOLDEN / "cluster_registries_v2.hex").read_text().strip()
    assert bytes(entry.encode_object(cluster)).hex() == golden
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden))) == cluster


def test_the_encoding_of_the_digest_of_a_deployed_file_has_not_changed() -> None:
    secret = Secret(id="s.2", spec=SecretSpec(name="tok@2", data=b"x"), number=2, deployed_digest=b"\x01\x02")
    golden = (GOLDEN / "secret_digest_v3.hex").read_text().strip()
    assert (bytes(entry.encode_object(secret)).hex(), format_of(secret)) == (golden, 3)
    assert entry.decode_object("secret", msgspec.Raw(bytes.fromhex(golden))) == secret


def test_the_encoding_of_the_build_of_an_image_has_not_changed() -> None:
    spec = ServiceSpec(pyswarm=ServiceExtras(image_key="ab", image_rebuilt=True))
    stored = (Service(id="s", spec=spec), Task(id="t", image_key="ab", replaces="u"))
    golden = (GOLDEN / "image_build_v3.hex").read_text().split()
    assert [(bytes(entry.encode_object(obj)).hex(), format_of(obj)) for obj in stored] == [(x, 3) for x in golden]


def test_the_encoding_of_versions_has_not_changed() -> None:
    """The secret comes first, as its second version needs it."""
    secret = Secret(id="s", spec=SecretSpec(name="tok", data=b"x"))
    record = entry.TransactionRecord(
        "request-4",
        tuple(
            entry.ObjectChange("create", entry.kind_of(obj), obj.id, 0, entry.encode_object(obj))
            for obj in (secret, SECOND_VERSION)
        ),
    )
    golden = (GOLDEN / "entry_versions_v2.hex").read_text().strip()
    assert entry.encode_entry([entry.encode_record(record)], 2).hex() == golden
    machine = Machine()
    machine.apply(1, bytes.fromhex(golden))
    assert [version.spec.name for version in machine.view.secrets.versions("s")] == ["tok", "tok@2"]
    assert machine.view.secrets.versions("s")[1].left == SECOND_VERSION.left
    machine.validate()


def test_a_snapshot_without_new_fields_equals_that_of_the_first_release() -> None:
    """The first release wrote the file from the same entry."""
    golden = bytes.fromhex((GOLDEN / "snapshot_v1.hex").read_text())
    machine, restored = Machine(), Machine()
    machine.apply(1, bytes.fromhex((GOLDEN / "entry_files_v1.hex").read_text()))
    assert machine.snapshot()() == golden
    restored.restore(golden, 1)
    assert restored.snapshot()() == golden
    assert restored.view.secrets.find("tok").spec.data == b"\x00\xff"


async def test_a_task_has_the_new_format_only_while_its_spec_has_new_fields() -> None:
    store, _ = local_store(VirtualClock())
    service = attached({"a": "b"})
    task = Task(id="t1", service_id="s1", spec=service.spec.task_template)
    await add(store, service, task)
    store.validate()
    await store.update(lambda tx: tx.delete(service))
    assert store.format == 2
    task = store.view.tasks.find("t1")
    await store.update(lambda tx: tx.update(replace(task, reason="x")))
    assert store.format == 2
    task = store.view.tasks.find("t1")
    await store.update(lambda tx: tx.update(replace(task, spec=TaskSpec())))
    assert store.format == 1
    store.validate()


async def test_only_entries_and_snapshots_with_new_fields_have_the_new_format() -> None:
    store, proposer = local_store(VirtualClock())
    await add(store, service("s1", "web"))
    await add(store, TEMPLATED)
    await add(store, service("s2", "db"))
    assert [entry.schema_of(command) for command in proposer.log] == [1, 2, 1]
    assert entry.schema_of(store.snapshot()()) == 2
    config = store.view.configs.find("conf")
    await store.update(lambda tx: tx.delete(config))
    assert [entry.schema_of(command) for command in proposer.log][3:] == [1]
    assert entry.schema_of(store.snapshot()()) == 1
    assert (store.format, store.log_format) == (1, 2)


async def test_a_manager_started_from_a_snapshot_knows_the_format_that_others_must_read() -> None:
    store, _ = local_store(VirtualClock())
    await add(store, TEMPLATED)
    other = Store(VirtualClock())
    assert other.log_format == 1
    other.restore(store.snapshot()(), 1)
    assert (other.format, other.log_format) == (2, 2)


def test_an_earlier_release_refuses_a_spec_with_fields_that_it_does_not_know() -> None:
    """The first release would decode the spec without noticing what it drops."""
    plain = ConfigSpec(name="conf", data=b"x")
    assert encode_spec(plain) == msgspec.msgpack.encode(plain)
    marked = encode_spec(TEMPLATED.spec)
    assert (is_marked(encode_spec(plain)), is_marked(marked)) == (False, True)
    for kind in (ConfigSpec, Object):
        with pytest.raises(msgspec.DecodeError):
            msgspec.msgpack.decode(marked, type=kind)
    assert decode_spec(marked, ConfigSpec, newest=2) == TEMPLATED.spec
    with pytest.raises(FailedPrecondition, match="upgrade it"):
        decode_spec(marked, ConfigSpec, newest=1)
    with pytest.raises(msgspec.DecodeError):
        decode_spec(marked[:1], ConfigSpec, newest=2)

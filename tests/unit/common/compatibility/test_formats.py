"""The format of stored objects: earlier releases can read everything that uses nothing new."""

from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, get_type_hints

import msgspec
import pytest
from msgspec.structs import replace
from support.encodings import is_encoded_as
from support.state_objects import add, service
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.causes import PortFault
from pyswarm.common.compatibility import previous_release
from pyswarm.common.compatibility.formats import NEWEST_FORMAT, decode_spec, encode_spec, format_of
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types import (
    EPOCH,
    Access,
    Cluster,
    ClusterEvent,
    ClusterSpec,
    Config,
    ConfigSpec,
    Driver,
    LeftBy,
    Object,
    RaftSettings,
    RegistryAuth,
    RegistryLogin,
    Secret,
    SecretSpec,
    Service,
    ServiceSpec,
    Since,
    Task,
    TaskStatus,
    User,
)
from pyswarm.common.types.backup import Backup, ForeignBackup, Snapshot
from pyswarm.common.types.backup_store import BackupStore, BackupStores
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.deployment import DeclaredNames
from pyswarm.common.types.service import Canaries, ServiceExtras
from pyswarm.manager.consensus.state import Store, entry
from pyswarm.manager.consensus.state.machine import Machine

GOLDEN = Path(__file__).parents[3] / "golden" / "state"
OLD, NEW = previous_release.FORMAT, previous_release.NEW_FORMAT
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


class NewPart(Object, frozen=True):
    """Stands for a stored type to which this release has added a field, and a new value of an old field."""

    added: Annotated[int, Since(NEW)] = 0
    mode: Annotated[str, Since(NEW, when=lambda mode: mode == "new")] = ""


class Whole(Object, frozen=True):
    one: NewPart | None = None
    several: tuple[NewPart, ...] = ()


def structs_in(hint: Any) -> list[type[msgspec.Struct]]:
    if isinstance(hint, type) and issubclass(hint, msgspec.Struct):
        return [hint]
    return [found for part in getattr(hint, "__args__", ()) for found in structs_in(part)]


def is_new(mark: object, number: int) -> bool:
    """Whether a whole field is marked as newer than that format, and not only some of its values."""
    return isinstance(mark, Since) and mark.when is None and mark.format > number


def fields_of_format(number: int) -> Iterator[tuple[str, set[str]]]:
    # Every stored object of these kinds has a value in a marked field, so the whole kind is new.
    new_kinds = (DeclaredNames, ForeignBackup)
    waiting: list[type[msgspec.Struct]] = [kind for kind in entry.KINDS.values() if kind not in new_kinds]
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


def test_every_field_that_the_previous_release_lacks_is_marked_with_the_new_format() -> None:
    """Without ``Since``, managers of that release would silently drop the field, and store something else."""
    assert dict(fields_of_format(OLD)) == released_fields(OLD)


@pytest.mark.parametrize(
    ("obj", "number"),
    [
        (TEMPLATED, OLD),
        (DeclaredNames(id="shop", names=("db",)), NEW),
        (ForeignBackup(id="old/b", backup=Backup(id="b", snapshot=Snapshot(id="0" * 64), is_foreign=True)), NEW),
        (Cluster(id="c1", backup_stores=BackupStores(read_only=(BackupStore(name="old"),))), NEW),
        (Cluster(id="c1", manager_format=OLD), OLD),
        (Cluster(id="c1", manager_format=NEWEST_FORMAT), NEWEST_FORMAT),
        (Whole(one=NewPart(mode="old"), several=(NewPart(),)), OLD),
        (Whole(one=NewPart(added=1)), NEW),
        (Whole(several=(NewPart(), NewPart(mode="new"))), NEW),
    ],
)
def test_an_object_has_the_format_of_its_newest_field_with_a_value(obj: Object, number: int) -> None:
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
    assert is_encoded_as(entry.encode_entry([entry.encode_record(new_record())], 2), golden)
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
    assert is_encoded_as(entry.encode_entry([entry.encode_record(record)], 2), golden)
    machine = Machine()
    machine.apply(1, bytes.fromhex(golden))
    assert machine.view.cluster is not None
    assert machine.view.cluster.access == cluster.access
    assert list(machine.notes) == [note]


def test_the_encoding_of_logins_at_registries_has_not_changed() -> None:
    login = RegistryLogin(
        registry="r.example", username="robot", auth=RegistryAuth(value="e30="), updated_at=EPOCH
    )
    cluster = Cluster(id="c1", registries=(login,))
    golden = (GOLDEN / "cluster_registries_v2.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(cluster), golden)
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden))) == cluster


def test_the_encoding_of_the_setting_for_saved_logs_has_not_changed() -> None:
    cluster = Cluster(id="c1", spec=ClusterSpec(pyswarm=ClusterExtras(saved_logs_s=0)))
    golden = (GOLDEN / "saved_logs_v10.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(cluster), golden)
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden))) == cluster


def test_the_encoding_of_a_shown_recovery_key_has_not_changed() -> None:
    cluster = Cluster(id="c1", backup_stores=BackupStores(recovery_key="key", was_key_shown=True))
    golden = (GOLDEN / "shown_key_v10.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(cluster), golden)
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden))) == cluster


def test_the_encoding_of_granted_secrets_and_configs_has_not_changed() -> None:
    cluster = Cluster(id="c1", access=Access(users=(User(name="ann", secrets=("key",), configs=("conf",)),)))
    golden = (GOLDEN / "granted_files_v10.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(cluster), golden)
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden))) == cluster


@pytest.mark.parametrize(
    ("canaries", "file"),
    [
        (
            Canaries(slots=("2",), stable_spec_version=7, stable_mesh_id="n", stable_domain_port=80),
            "canaries_v10.hex",
        ),
        (Canaries(keeps_stable=True), "canaries_v11.hex"),
    ],
)
def test_the_encoding_of_canaries_has_not_changed(canaries: Canaries, file: str) -> None:
    stored = Service(id="s", canaries=canaries)
    golden = (GOLDEN / file).read_text().strip()
    assert is_encoded_as(entry.encode_object(stored), golden)
    assert entry.decode_object("service", msgspec.Raw(bytes.fromhex(golden))) == stored


def test_the_encoding_of_the_faults_of_a_running_task_has_not_changed() -> None:
    status = TaskStatus(port_fault=PortFault.STALLED, memory_kills=3, memory_killed_at=(EPOCH,))
    stored, golden = Task(id="t", status=status), (GOLDEN / "task_faults_v11.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(stored), golden)
    assert entry.decode_object("task", msgspec.Raw(bytes.fromhex(golden))) == stored


def test_the_encoding_of_a_services_release_has_not_changed() -> None:
    stored = Service(id="s", release_index=7)
    golden = (GOLDEN / "service_release_v11.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(stored), golden)
    assert entry.decode_object("service", msgspec.Raw(bytes.fromhex(golden))) == stored


def test_the_encoding_of_the_digest_of_a_deployed_file_has_not_changed() -> None:
    secret = Secret(id="s.2", spec=SecretSpec(name="tok@2", data=b"x"), number=2, deployed_digest=b"\x01\x02")
    golden = (GOLDEN / "secret_digest_v3.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(secret), golden)
    assert entry.decode_object("secret", msgspec.Raw(bytes.fromhex(golden))) == secret


def test_the_encoding_of_the_build_of_an_image_has_not_changed() -> None:
    spec = ServiceSpec(pyswarm=ServiceExtras(image_key="ab", image_rebuilt=True))
    stored = (Service(id="s", spec=spec), Task(id="t", image_key="ab", replaces="u"))
    golden = (GOLDEN / "image_build_v3.hex").read_text().split()
    assert all(is_encoded_as(entry.encode_object(obj), each) for obj, each in zip(stored, golden, strict=True))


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


def test_a_snapshot_of_the_first_release_has_the_state_of_its_entry() -> None:
    """The first release wrote the file from the same entry."""
    machine, restored = Machine(), Machine()
    machine.apply(1, bytes.fromhex((GOLDEN / "entry_files_v1.hex").read_text()))
    restored.restore(bytes.fromhex((GOLDEN / "snapshot_v1.hex").read_text()), 1)
    assert restored.snapshot()() == machine.snapshot()()
    assert restored.view.secrets.find("tok").spec.data == b"\x00\xff"


async def test_only_entries_and_snapshots_with_new_fields_have_the_new_format() -> None:
    store, proposer = local_store(VirtualClock())
    await add(store, service("s1", "web"))
    await add(store, Cluster(id="c1", manager_format=NEW))
    await add(store, service("s2", "db"))
    assert [entry.schema_of(command) for command in proposer.log] == [OLD, NEW, OLD]
    assert entry.schema_of(store.snapshot()()) == NEW
    await store.update(lambda tx: tx.update(replace(tx.view.cluster, manager_format=OLD)))
    assert entry.schema_of(proposer.log[-1]) == entry.schema_of(store.snapshot()()) == OLD
    assert (store.format, store.log_format) == (OLD, NEW)


async def test_a_manager_started_from_a_snapshot_knows_the_format_that_others_must_read() -> None:
    store, _ = local_store(VirtualClock())
    await add(store, Cluster(id="c1", manager_format=NEW))
    other = Store(VirtualClock())
    assert other.log_format == OLD
    other.restore(store.snapshot()(), 1)
    assert (other.format, other.log_format) == (NEW, NEW)


def test_the_previous_release_refuses_only_a_spec_with_fields_that_it_does_not_know() -> None:
    assert decode_spec(encode_spec(TEMPLATED.spec), ConfigSpec, newest=OLD) == TEMPLATED.spec
    new = NewPart(added=1)
    assert decode_spec(encode_spec(new), NewPart, newest=NEW) == new
    with pytest.raises(FailedPrecondition, match="upgrade it"):
        decode_spec(encode_spec(new), NewPart, newest=OLD)
    with pytest.raises(msgspec.DecodeError):
        decode_spec(encode_spec(new)[:1], NewPart, newest=NEW)


def test_a_spec_that_the_previous_release_has_marked_is_read() -> None:
    marked = b"\xc1\x02" + msgspec.msgpack.encode(TEMPLATED.spec)
    assert decode_spec(marked, ConfigSpec, newest=NEW) == TEMPLATED.spec

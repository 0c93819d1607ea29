"""Applying entries gives the same state everywhere; what a snapshot keeps of it, and how both are encoded."""

import asyncio
from pathlib import Path

import msgspec
import pytest
from support.encodings import is_encoded_as
from support.state_objects import add, network, service
from support.store import LocalProposer, local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import NewerRelease
from pyswarm.common.types import (
    Cluster,
    Config,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    FileTarget,
    Secret,
    SecretReference,
    SecretSpec,
    Service,
    ServiceSpec,
    Task,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
    Version,
    timestamp,
)
from pyswarm.manager.consensus.state import CorruptStateError, Event, Store, entry
from pyswarm.manager.consensus.state.machine import DEDUPE_WINDOW, Machine

GOLDEN = Path(__file__).parents[4] / "golden" / "state"


@pytest.fixture
def clock() -> VirtualClock:
    return VirtualClock()


async def test_snapshot_restores_state_and_window(clock: VirtualClock) -> None:
    store, proposer = local_store(clock)
    await add(store, service("s1", "web"), Cluster(id="c1"), network("net", "app", "10.0.1.0/24", 4097))
    capture = store.snapshot()
    await add(store, service("s2", "later"))
    data = await asyncio.to_thread(capture)
    other = Store(clock)
    other.restore(data, 1)
    other.validate()
    assert other.view.index == 1
    assert other.view.services.by_name("later") is None
    assert other.view.services.find("web") == store.view.services.find("web")
    assert other.view.cluster == store.view.cluster
    for index, command in enumerate(proposer.log[:2], start=2):
        other.apply(index, command)
    assert other.view.services.find("web").version.index == 1, "the first request was answered before"
    with pytest.raises(CorruptStateError):
        other.restore(data[:-7], 1)
    assert other.view.services.by_name("web") is not None


def test_a_large_snapshot_is_encoded_in_bounded_pieces() -> None:
    """One call of the encoder holds every thread of the process, so none may grow with the state."""
    machine = Machine()
    machine.view.tables["service"].put(msgspec.structs.replace(service("s1", "web"), version=Version(index=1)))
    tasks = {f"t{i}": Task(id=f"t{i}", version=Version(index=1), reason="x" * 900) for i in range(1000)}
    answers = [(f"r{i}", entry.TransactionOutcome("ok", i)) for i in range(1000)]
    services = {obj.id: obj for obj in machine.view.services.values()}
    pieces = list(entry.snapshot_pieces(9, {"service": services, "task": tasks, "node": {}}, answers))
    largest_object = max(len(entry.encode_object(task)) for task in tasks.values())
    assert max(len(piece) for piece in pieces) <= entry.SNAPSHOT_SLICE * largest_object
    body = entry.decode_snapshot(b"".join(pieces))
    assert body.index == 9
    assert body.recent == answers
    assert body.objects["node"] == []
    assert {o.id: o for o in (entry.decode_object("task", raw) for raw in body.objects["task"])} == tasks
    assert [entry.decode_object("service", raw) for raw in body.objects["service"]] == list(services.values())


def test_restored_tasks_share_the_specs_of_their_services() -> None:
    web = msgspec.structs.replace(service("s1", "web"), version=Version(index=1))
    task = Task(id="t1", version=Version(index=2), service_id="s1", spec=web.spec.task_template)
    machine = Machine()
    machine.view.services.put(web)
    machine.view.tasks.put(task)
    machine.view.applied = 3
    data = machine.snapshot()()
    machine = Machine()
    machine.restore(data, 3)
    machine.validate()
    restored = machine.view.tasks.get("t1")
    assert restored == task
    assert restored is not None
    assert restored.spec is machine.view.services.find("web").spec.task_template


def record(request_id: str, *changes: entry.ObjectChange) -> bytes:
    return entry.encode_record(entry.TransactionRecord(request_id, changes))


def test_apply_never_raises_and_keeps_nothing_of_a_bad_transaction() -> None:
    machine = Machine()
    raw = entry.encode_object(service("s1", "web"))
    bad = [
        record(
            "r1",
            entry.ObjectChange("create", "service", "s1", 0, raw),
            entry.ObjectChange("create", "moon", "m", 0, raw),
        ),
        record("r2", entry.ObjectChange("create", "task", "s1", 0, msgspec.Raw(b"\x91\x01"))),
        record("r3", entry.ObjectChange("update", "service", "s1", 7, raw)),
        record("r4", entry.ObjectChange("create", "service", "s1", 0, raw)),
    ]
    data, events = machine.apply(1, entry.encode_entry(bad))
    assert [o.status for o in entry.decode_outcomes(data)] == ["error", "error", "conflict", "ok"]
    assert [e.action for e in events] == ["create"]
    for index, junk in enumerate((b"", b"\xc1", b"\x93\x01\x02\x03", entry.encode_entry(bad)[:-3]), start=2):
        data, events = machine.apply(index, junk)
        assert [o.status for o in entry.decode_outcomes(data)] == ["error"]
        assert events == ()
    machine.validate()


def test_entries_and_snapshots_of_a_newer_release_are_refused_completely() -> None:
    machine = Machine()
    create = record(
        "r1", entry.ObjectChange("create", "service", "s1", 0, entry.encode_object(service("s1", "web")))
    )
    machine.apply(1, entry.encode_entry([create]))
    before = machine.snapshot()()
    newer = msgspec.msgpack.encode(entry.Envelope(entry.SCHEMA + 1, msgspec.Raw(b"\x80")))
    said = f"has format {entry.SCHEMA + 1}, written by a newer release of pyswarm; upgrade this"
    with pytest.raises(NewerRelease, match=said):
        machine.apply(2, newer)
    with pytest.raises(NewerRelease):
        machine.restore(newer, 2)
    assert machine.snapshot()() == before


def test_a_transaction_that_meets_a_conflict_half_way_leaves_nothing() -> None:
    machine = Machine()

    def change(op: str, obj: Service, replaces: int) -> entry.ObjectChange:
        return entry.ObjectChange(op, "service", obj.id, replaces, entry.encode_object(obj))

    machine.apply(1, entry.encode_entry([record("r1", change("create", service("s1", "web"), 0))]))
    before = machine.snapshot()()
    changes = (
        entry.ObjectChange("delete", "service", "s1", 1),
        change("create", service("s2", "other"), 0),
        change("update", service("s3", "third"), 5),
    )
    data, events = machine.apply(1, entry.encode_entry([record("r2", *changes)]))
    assert entry.decode_outcomes(data)[0].status == "conflict"
    assert events == ()
    assert [s.id for s in machine.view.services.values()] == ["s1"]
    assert entry.decode_snapshot(machine.snapshot()()).objects == entry.decode_snapshot(before).objects
    machine.validate()


def test_the_window_of_request_ids_is_bounded_and_answers_repeats() -> None:
    machine = Machine()
    create = record(
        "same", entry.ObjectChange("create", "service", "s1", 0, entry.encode_object(service("s1", "web")))
    )
    first, _ = machine.apply(1, entry.encode_entry([create]))
    again, events = machine.apply(2, entry.encode_entry([create]))
    assert first == again
    assert events == ()
    for i in range(DEDUPE_WINDOW):
        machine.apply(3 + i, entry.encode_entry([record(f"r{i}", entry.ObjectChange("delete", "task", "none"))]))
    late, _ = machine.apply(9999, entry.encode_entry([create]))
    assert entry.decode_outcomes(late)[0].status == "conflict"
    machine.validate()


def test_a_request_answered_before_the_snapshot_is_not_carried_out_after_it() -> None:
    machine = Machine()
    create = record(
        "same", entry.ObjectChange("create", "service", "s1", 0, entry.encode_object(service("s1", "web")))
    )
    first, _ = machine.apply(1, entry.encode_entry([create]))
    machine.apply(2, entry.encode_entry([record("other", entry.ObjectChange("delete", "service", "s1", 1))]))
    restored = Machine()
    restored.restore(machine.snapshot()(), 2)
    again, events = restored.apply(3, entry.encode_entry([create]))
    assert again == first
    assert events == ()
    assert restored.view.services.get("s1") is None


async def test_managers_that_apply_the_same_log_agree(clock: VirtualClock) -> None:
    leader, follower = Store(clock), Store(VirtualClock(start_s=0))
    proposer = LocalProposer(leader, follower)
    leader.bind(proposer.propose)
    await asyncio.gather(*(add(leader, service(f"s{i}", f"n{i % 7}")) for i in range(20)), return_exceptions=True)
    assert len(leader.view.services) == 7
    assert leader.snapshot()() == follower.snapshot()()


def golden_record() -> entry.TransactionRecord:
    task = Task(
        id="t1", service_id="s1", service_name="web", slot=3, node_id="n1",
        spec=TaskSpec(container_spec=ContainerSpec(image="busybox:latest", args=("httpd", "-f"))),
        status=TaskStatus(timestamp=timestamp(1_700_000_000), state=TaskState.RUNNING, message="started"),
        networks=(TaskNetwork(network_id="net", addr="10.0.1.3/24", mac="02:42:0a:00:01:03"),),
    )  # fmt: skip
    return entry.TransactionRecord(
        "request-1",
        (
            entry.ObjectChange("delete", "network", "old", 4),
            entry.ObjectChange("create", "service", "s1", 0, entry.encode_object(service("s1", "web"))),
            entry.ObjectChange("update", "task", "t1", 7, entry.encode_object(task)),
        ),
    )


def test_entries_of_version_1_can_still_be_read() -> None:
    """Later releases read the log that earlier ones stored, so this file must always decode to these values."""
    stored = bytes.fromhex((GOLDEN / "entry_v1.hex").read_text())
    (decoded,) = entry.decode_entry(stored)
    wanted = golden_record()
    assert [(a.op, a.kind, a.id, a.replaces) for a in decoded.changes] == [
        (a.op, a.kind, a.id, a.replaces) for a in wanted.changes
    ]
    for mine, theirs in zip(wanted.changes[1:], decoded.changes[1:], strict=True):
        assert entry.decode_object(mine.kind, mine.obj) == entry.decode_object(theirs.kind, theirs.obj)
    task = entry.decode_object("task", decoded.changes[2].obj)
    assert isinstance(task, Task)
    assert (task.name, task.networks[0].addr) == ("web.3", "10.0.1.3/24")
    assert task.status.state is TaskState.RUNNING
    assert decoded.changes[0] == entry.ObjectChange("delete", "network", "old", 4)


def test_entries_are_written_as_version_1() -> None:
    """Fails when the written form changes: then SCHEMA must change, too, or older managers misread it."""
    golden = (GOLDEN / "entry_v1b.hex").read_text().strip()
    assert is_encoded_as(entry.encode_entry([entry.encode_record(golden_record())]), golden)


def files_record() -> entry.TransactionRecord:
    secret = Secret(id="sec", spec=SecretSpec(name="tok", labels={"a": "b"}, data=b"\x00\xff"))
    config = Config(id="con", spec=ConfigSpec(name="conf", data=b"x=1"))
    container = ContainerSpec(
        image="busybox",
        secrets=(
            SecretReference(file=FileTarget(name="tok", uid="7", mode=0o400), secret_id="sec", secret_name="tok"),
        ),
        configs=(ConfigReference(file=FileTarget(name="/conf"), config_id="con", config_name="conf"),),
    )
    web = Service(id="s1", spec=ServiceSpec(name="web", task_template=TaskSpec(container_spec=container)))
    kinds = (("secret", secret), ("config", config), ("service", web))
    return entry.TransactionRecord(
        "request-2",
        tuple(entry.ObjectChange("create", kind, obj.id, 0, entry.encode_object(obj)) for kind, obj in kinds),
    )


def test_the_encoding_of_secrets_and_configs_has_not_changed() -> None:
    golden = (GOLDEN / "entry_files_v1.hex").read_text().strip()
    assert is_encoded_as(entry.encode_entry([entry.encode_record(files_record())]), golden)
    machine = Machine()
    machine.apply(1, bytes.fromhex(golden))
    assert machine.view.secrets.find("tok").spec.data == b"\x00\xff"
    assert machine.view.configs.find("conf").spec.data == b"x=1"
    (reference,) = machine.view.services.find("web").spec.task_template.container_spec.secrets
    assert (reference.secret_id, reference.file.uid, reference.file.mode) == ("sec", "7", 0o400)
    machine.validate()


def test_an_event_has_the_object_that_changed() -> None:
    web = service("s1", "web")
    assert Event("remove", web, None).obj is web
    assert Event("create", None, web).obj is web


@pytest.mark.parametrize("error", [MemoryError, OSError])
async def test_an_error_that_other_managers_may_not_have_is_no_refusal(
    clock: VirtualClock, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    store, proposer = local_store(clock)
    await add(store, service("s1", "web"))

    def fail(*_args: object) -> None:
        raise error

    monkeypatch.setattr(entry, "decode_object", fail)
    with pytest.raises(error):
        Machine().apply(1, proposer.log[0])

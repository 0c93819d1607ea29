"""The audit trail: who changed what, also when it was refused, and on every manager."""

import os
import pwd
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace
from support.control import service_spec, with_replicas
from support.gateway_fakes import run, running_gateway
from support.managers import TestCluster, eventually, running_cluster
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.errors import AlreadyExists, NotFound, OutcomeUnknown, PyswarmError
from pyswarm.common.nodes.control import InitOptions
from pyswarm.common.runtime.clock import SystemClock
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import (
    ClusterEvent,
    ContainerSpec,
    ReplicatedJob,
    SecretSpec,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
    UpdateConfig,
)
from pyswarm.manager.access.audit import Auditor, AuditTrail
from pyswarm.manager.access.audit.request import MAX_NAME_CHARS
from pyswarm.manager.access.audit.trail import MAX_WAITING
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.consensus.state.notes import MAX_NOTES
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.v1 import control_pb2

ANN = Origin("user ann", "192.0.2.7")


@pytest.fixture
async def two() -> AsyncIterator[TestCluster]:
    async with running_cluster(managers=2) as running:
        yield running


async def trail(client: ControlClient, **filters: str) -> list[tuple[str, ...]]:
    """Returns the notes of what passes the filters, with the parts that do not differ from run to run."""
    events = await client.read_audit({name: [value] for name, value in filters.items()})
    parts = ("name", "who", "from", "manager", "result", "count")
    return [(e.type, e.action, *(e.attributes[part] for part in parts if part in e.attributes)) for e in events]


def entry(number: int, who: str, result: str) -> ClusterEvent:
    attributes = {"who": who, "result": result}
    return ClusterEvent(type="service", action="remove", id=str(number), time_ns=number, attributes=attributes)


async def test_changes_and_refusals_are_noted_with_who_asked_for_them(two: TestCluster) -> None:
    here, elsewhere = two.client(), two.client(manager=1)
    ORIGIN.set(ANN)
    service = await here.create_service(service_spec())
    await elsewhere.create_secret(SecretSpec(name="key", data=b"hush-hush"))
    for _ in range(3):
        with pytest.raises(AlreadyExists):
            await elsewhere.create_service(service_spec())
    ORIGIN.set(None)
    with pytest.raises(NotFound):
        await here.remove_service("nothing")
    await here.get_service("web")
    await here.remove_service(service.id)

    whole = [
        ("service", "create", "web", "user ann", "192.0.2.7", "m1", "ok"),
        ("secret", "create", "key", "user ann", "192.0.2.7", "m2", "ok"),
        ("service", "remove", "web", "node m1", "m1", "ok"),
        ("service", "create", "web", "user ann", "192.0.2.7", "m2", "already_exists", "3"),
        ("service", "remove", "nothing", "node m1", "m1", "not_found"),
    ]
    assert await trail(elsewhere) == whole
    assert await trail(here, who="ann", type="service") == [whole[0], whole[3]]
    assert await trail(here, id=service.id) == [whole[0], whole[2]]
    assert await trail(here, until="1") == []
    for manager in two.managers:
        notes = b"".join(manager.store.notes)
        assert len(manager.store.notes) == len(whole)
        assert b"hush-hush" not in notes


async def test_a_refusal_is_stored_without_being_asked_for(two: TestCluster) -> None:
    with pytest.raises(NotFound):
        await two.client().remove_service("nothing")
    await eventually(lambda: two.managers[1].store.notes, "the refusal is noted")


async def test_whoever_is_refused_again_and_again_does_not_fill_the_trail() -> None:
    clock = VirtualClock()
    store, _ = local_store(clock)
    kept = AuditTrail(store, clock)
    for number in range(3 * MAX_WAITING):
        kept.add(entry(number, "user ann", "permission_denied"))
    kept.add(entry(0, "user bob", "permission_denied"))
    kept.add(entry(0, "user ann", "ok"))
    events = [msgspec.msgpack.decode(note, type=ClusterEvent) for note in await kept.read({})]
    assert [event.attributes for event in events[MAX_WAITING:]] == [
        {"who": "user ann", "result": "permission_denied", "count": str(2 * MAX_WAITING)},
        {"who": "user bob", "result": "permission_denied"},
        {"who": "user ann", "result": "ok"},
    ]
    await kept.close()


async def test_refusals_never_push_a_change_out_of_the_trail() -> None:
    store, _ = local_store(VirtualClock())
    first, last = (msgspec.msgpack.encode(entry(number, "user bob", "ok")) for number in range(2))
    refusals = [msgspec.msgpack.encode(entry(n, "user ann", "permission_denied")) for n in range(MAX_NOTES + 5)]
    await store.note([first])
    for start in range(0, len(refusals), 1000):
        await store.note(refusals[start : start + 1000])
    await store.note([last])
    assert store.notes == (first, *refusals[5:], last)
    other = Store(SystemClock())
    other.restore(store.snapshot()(), store.view.index)
    assert other.notes == store.notes


async def test_a_change_of_unknown_outcome_is_not_noted_as_refused_and_names_are_cut() -> None:
    """If it was stored, its note was too."""
    clock = VirtualClock()
    store, _ = local_store(clock)
    kept = AuditTrail(store, clock)
    auditor = Auditor(kept, store, "m1", clock)
    ORIGIN.set(ANN)
    for error in (OutcomeUnknown("it may have been stored"), NotFound("nothing")):

        async def act(error: PyswarmError = error) -> None:
            raise error

        with pytest.raises(type(error)):
            await auditor.run("RemoveService", control_pb2.RemoveRequest(ref="x" * 5000), None, act, entered="m1")
    ORIGIN.set(None)
    (note,) = await kept.read({})
    noted = msgspec.msgpack.decode(note, type=ClusterEvent).attributes
    assert (noted["result"], noted["name"]) == ("not_found", "x" * MAX_NAME_CHARS)
    await kept.close()


async def test_the_trail_is_part_of_snapshots_and_has_a_limit() -> None:
    store = Store(SystemClock())
    index = 0

    async def propose(command: bytes) -> bytes:
        nonlocal index
        index += 1
        return store.apply(index, command)

    store.bind(propose)
    without = store.snapshot()()
    notes = [msgspec.msgpack.encode(ClusterEvent(type="x", action="y", id=str(n), time_ns=n)) for n in range(30)]
    for _ in range(MAX_NOTES // 30 + 1):
        await store.note(notes)
    assert len(store.notes) == MAX_NOTES
    assert store.notes[-30:] == tuple(notes)
    other = Store(SystemClock())
    other.restore(store.snapshot()(), index)
    assert other.notes == store.notes
    other.restore(without, 1)
    assert other.notes == ()
    await store.close()


async def test_the_trail_is_shown_by_the_command_and_names_users_of_the_host(tmp_path: Path) -> None:
    noted = ClusterEvent(
        type="service", action="create", id="s1", time_ns=1_700_000_000_000_000_007, attributes={"name": "web"}
    )
    who = f"uid {os.getuid()} ({pwd.getpwuid(os.getuid()).pw_name})"
    async with running_gateway(tmp_path) as rig:
        await rig.node.init(InitOptions())
        rig.control.audit = [noted]
        env = {"PYSWARM_HOST": f"unix://{rig.socket}", "TZ": "UTC"}
        code, out, err = await run("pyswarm", "events", "--audit", "--since", "5", "-f", "result=ok", **env)
        assert (code, err) == (0, "")
        assert out.splitlines() == [
            "2023-11-14T22:13:20.000000007Z service create s1 (name=web)",
            "1970-01-01T00:00:00.000000001Z audit read "
            f"(from={rig.socket}, result=ok, since=5000000000, who={who})",
        ]
        code, out, _ = await run("pyswarm", "events", "--audit", "--format", "{{.Type}} {{.Actor.ID}}", **env)
        assert out.splitlines()[0] == "service s1"
        code, _, err = await run("pyswarm", "events", "--audit", "--filter", "moon=full", **env)
        assert (code, err) == (1, "Error response from daemon: invalid filter 'moon'\n")


async def changes(client: ControlClient, **filters: str) -> list[tuple[str, str, str]]:
    """Returns the action, the name and the changes of each note that passes the filters."""
    events = await client.read_audit({name: [value] for name, value in filters.items()})
    return [(event.action, event.attributes["name"], event.attributes.get("changes", "")) for event in events]


async def test_the_trail_says_what_has_changed_in_a_service_but_no_secret_value(two: TestCluster) -> None:
    client = two.client()

    async def update(spec: ServiceSpec) -> None:
        await client.update_service("web", (await client.get_service("web")).version.index, spec)

    def spec_with(replicas: int, **container: Any) -> ServiceSpec:
        template = TaskSpec(container_spec=ContainerSpec(**container))
        return with_replicas(ServiceSpec(name="web", task_template=template), replicas)

    await client.create_service(spec_with(1, image="web:1", env=("PASSWORD=hush-1", "OLD=1", "SAME=1")))
    second = spec_with(
        1, image="web:2", env=("PASSWORD=hush-2", "NEW=hush", "SAME=1"), args=("hush",), labels={"key": "hush"}
    )
    await update(second)
    await update(second)
    await update(replace(second, update_config=UpdateConfig()))
    await update(with_replicas(second, 3))
    assert await changes(client) == [
        ("create", "web", "image web:1; replicas 1"),
        ("update", "web", "image web:1 -> web:2; args; env +NEW, -OLD, PASSWORD; labels +key"),
        ("update", "web", "replicas 1 -> 3"),
    ]
    assert b"hush" not in b"".join(two.store.notes)


async def test_an_equal_spec_is_noted_if_it_runs_a_job_again(two: TestCluster) -> None:
    client, spec = two.client(), replace(service_spec("job"), mode=ServiceMode(replicated_job=ReplicatedJob()))
    job = await client.create_service(spec)
    await client.update_service("job", job.version.index, spec)
    assert await changes(client, event="update") == [("update", "job", "new run")]


async def test_a_name_finds_all_versions_of_a_secret_and_equal_content_is_not_noted(two: TestCluster) -> None:
    client = two.client()
    secret = await client.create_secret(SecretSpec(name="key", data=b"one"))
    await client.create_secret(SecretSpec(name="key2", data=b"other"))
    for data in (b"one", b"two", b"two"):
        version = (await client.get_secret("key")).version.index
        await client.update_secret("key", version, SecretSpec(name="key", data=data))
    await client.remove_secret("key")
    whole = [("create", "key", ""), ("update", "key@2", "content"), ("remove", "key", "")]
    assert await changes(client, name="key") == await changes(client, id=secret.id) == whole
    assert await changes(client, name="key@2") == [whole[1]]

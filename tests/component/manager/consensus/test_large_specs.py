"""Services whose specs and records nearly fill a transaction, or do not fit into one."""

import msgspec
import pytest
from support.swarm import SETTLE_S, Swarm, service_spec

from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    Mount,
    RestartPolicy,
    Service,
    TaskSpec,
    TaskState,
    UpdateConfig,
    VolumeOptions,
)
from pyswarm.common.types.container import Driver
from pyswarm.manager.consensus.state import ChangeTooLarge, Stored, Transaction, transaction
from pyswarm.manager.consensus.state.entry import encode_object
from pyswarm.manager.tasks.scheduler.scheduler import TOO_LARGE


async def test_large_specs_take_several_transactions(swarm: Swarm) -> None:
    swarm.agents.cut |= {node.id for node in swarm.store.view.nodes.values()}
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", env=("A=" + "x" * 20_000,)))
    spec = msgspec.structs.replace(service_spec("web", 120), task_template=template)
    web = Service(id="svc-web", spec=spec)
    await swarm.store.update(lambda tx: tx.create(web))
    await swarm.clock.advance(SETTLE_S)
    assert [t.status.state for t in swarm.tasks(web)] == [TaskState.ASSIGNED] * 120

    def too_much(tx: Transaction) -> None:
        for task in tx.view.tasks.by_service(web.id):
            tx.update(msgspec.structs.replace(task, stop_reason="all at once"))

    with pytest.raises(ChangeTooLarge, match="this change is too large"):
        await swarm.store.update(too_much)


async def test_a_change_that_is_too_large_is_not_encoded_to_its_end(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    encoded: list[str] = []

    def counted(obj: Stored) -> bytes:
        encoded.append(obj.id)
        return encode_object(obj)

    def create_many(tx: Transaction) -> None:
        for number in range(200):
            tx.create(Service(id=f"svc-{number}", spec=service_spec(f"web{number}", 0, "x" * 600_000)))

    monkeypatch.setattr(transaction, "encode_object", counted)
    with pytest.raises(ChangeTooLarge, match="at most 1500000 bytes are allowed"):
        await swarm.store.update(create_many)
    assert len(encoded) == 3


@pytest.mark.parametrize(("records", "image_bytes"), [(5, 300 * 1024), (3, 600 * 1024)])
async def test_slots_with_large_records_are_removed(swarm: Swarm, records: int, image_bytes: int) -> None:
    policy = RestartPolicy(delay_ns=SECOND_NS)
    web = await swarm.create("web", 1, "x" * image_bytes, restart_policy=policy)
    for _ in range(records - 1):
        await swarm.clock.advance(2)
        await swarm.agents.fail(swarm.running(web)[0].id)
    await swarm.clock.advance(2)
    assert len(swarm.tasks(web)) == records
    await swarm.update(web, replicas=0, image="x" * image_bytes, restart_policy=policy)
    other = await swarm.create("other", 1)
    await swarm.clock.advance(SETTLE_S)
    assert swarm.tasks(web) == []
    assert len(swarm.running(other)) == 1


async def test_a_task_takes_the_place_of_two_with_large_specs(swarm: Swarm) -> None:
    web = await swarm.create("web", 1, "1" * 600_000)
    await swarm.clock.advance(SETTLE_S)
    swarm.agents.start_s = 60
    await swarm.update(web, image="2" * 600_000, update_config=UpdateConfig(order="start-first"))
    await swarm.clock.advance(SETTLE_S)
    assert len([t for t in swarm.tasks(web) if t.is_wanted]) == 2
    await swarm.update(web, image="3" * 600_000)
    await swarm.clock.advance(61)
    assert [t.spec.container_spec.image[0] for t in swarm.running(web)] == ["3"]


async def test_what_can_never_be_stored_holds_up_no_other_service(
    swarm: Swarm, capsys: pytest.CaptureFixture[str]
) -> None:
    """A swarm's log driver is in each task, and the volumes that a task claims are stored with its placement."""
    driver = Driver(name="local", options={"tag": "x" * 500_000})
    labels = VolumeOptions(labels={"about": "x" * 600_000})
    mount = Mount(type="volume", source="data", target="/data", volume_options=labels)
    spec = service_spec("claims", 1)
    template = msgspec.structs.replace(
        spec.task_template, container_spec=ContainerSpec(image="busybox", mounts=(mount,))
    )
    claims = Service(id="svc-claims", spec=msgspec.structs.replace(spec, task_template=template))

    def set_up(tx: Transaction) -> None:
        cluster = tx.view.cluster
        assert cluster is not None
        tx.update(msgspec.structs.replace(cluster, spec=msgspec.structs.replace(cluster.spec, log_driver=driver)))
        tx.create(claims)

    await swarm.store.update(set_up)
    huge = await swarm.create("huge", 1, "x" * 1_100_000)
    for name in ("web", "other"):
        running = await swarm.create(name, 2)
        await swarm.clock.advance(SETTLE_S)
        assert len(swarm.running(running)) == 2
        assert [t.status.err for t in swarm.tasks(claims)] == [TOO_LARGE]
    assert swarm.tasks(huge) == []
    said = [line for line in capsys.readouterr().out.splitlines() if "skipping a change" in line]
    assert len(said) == 2
    assert "huge" in said[0] + said[1]

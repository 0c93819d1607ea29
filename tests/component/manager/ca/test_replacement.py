"""The leader's loop goes on when a manager works again, or cannot."""

import asyncio
from collections.abc import AsyncIterator

import pytest
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.security.credentials import Credentials, with_credentials
from pyswarm.common.security.roots import root_ids
from pyswarm.common.types import (
    Cluster,
    ManagerStatus,
    Node,
    NodeDescription,
    NodeState,
    NodeStatus,
    RotationStage,
)
from pyswarm.manager.ca.authority import create_root
from pyswarm.manager.ca.replacement import POLL_INTERVAL_S, STEP_TIMEOUT_S, RootReplacement
from pyswarm.manager.ca.rotation import begin
from pyswarm.manager.consensus.state import Transaction

OLD, OLD_KEY = create_root("c")
NEW, NEW_KEY = create_root("c", serial="second")
LATER_S = 4_000_000_000


class Rig:
    """The managers m1 and m2, which both trust the new root already; m2 leads."""

    def __init__(self) -> None:
        self.clock = VirtualClock()
        self.store, _ = local_store(self.clock)
        self.reachable = {"m1", "m2"}
        self.etcd_healthy_at_s = {"m1": float("-inf"), "m2": float("inf")}
        self.loop = RootReplacement(
            self.store,
            "m2",
            self.clock,
            is_reachable=lambda node_id: node_id in self.reachable,
            etcd_healthy_at_s=self.etcd_healthy_at_s.__getitem__,
        )

    def found(self, tx: Transaction) -> None:
        ids = (*root_ids(OLD), *root_ids(NEW))
        description = with_credentials(NodeDescription(hostname="h"), Credentials("key", ids[0], ids, LATER_S))
        for node_id in ("m1", "m2"):
            tx.create(
                Node(
                    id=node_id,
                    description=description,
                    status=NodeStatus(state=NodeState.READY),
                    manager_status=ManagerStatus(addr=f"{node_id}:2377"),
                )
            )
        cluster = Cluster(id="c", root_ca_cert=OLD, root_ca_key=OLD_KEY)
        tx.create(begin(cluster, tx.view.nodes.values(), NEW, NEW_KEY, tx.now))

    @property
    def stage(self) -> RotationStage:
        cluster = self.store.view.cluster
        assert cluster is not None
        assert cluster.root_rotation is not None
        return cluster.root_rotation.stage


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    rig = Rig()
    await rig.store.update(rig.found)
    running = asyncio.ensure_future(rig.loop.run())
    await rig.clock.settle()
    yield rig
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)


async def test_the_next_manager_follows_when_etcd_is_healthy_again_on_the_one_before(rig: Rig) -> None:
    await rig.clock.advance(STEP_TIMEOUT_S / 2)
    assert rig.stage is RotationStage.TRUST
    rig.etcd_healthy_at_s["m1"] = rig.clock.monotonic()
    await rig.clock.advance(2 * POLL_INTERVAL_S)
    assert rig.stage is RotationStage.RENEW


async def test_a_manager_that_does_not_work_again_is_not_waited_for_for_ever(rig: Rig) -> None:
    rig.reachable = {"m2"}
    rig.etcd_healthy_at_s["m1"] = float("inf")
    await rig.clock.advance(STEP_TIMEOUT_S - 1)
    assert rig.stage is RotationStage.TRUST
    await rig.clock.advance(2)
    assert rig.stage is RotationStage.RENEW

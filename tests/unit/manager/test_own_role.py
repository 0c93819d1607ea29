"""The role that a manager gives its own host, and other hosts, while its store catches up for the first time."""

from pathlib import Path
from unittest import mock

import pytest
from prometheus_client import CollectorRegistry
from support.pki import Pki
from support.status_world import node, view_of

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.manager.manager import Manager, ManagerConfig


async def test_a_promoted_manager_trusts_its_certificate_until_it_is_a_member(tmp_path: Path) -> None:
    identity, addr = Pki().identity("manager"), "127.0.0.1:2377"
    config = ManagerConfig(
        data_dir=tmp_path, listen=addr, advertise=addr, peers=(), certs_dir=tmp_path, run_dir=tmp_path
    )
    manager = Manager(
        config, identity=identity, clock=SystemClock(), collectors=CollectorRegistry(), on_failure=pytest.fail
    )
    node_ids = (identity.node_id, "other")
    assert list(map(manager._role_of, node_ids)) == ["manager", None]
    manager._store = mock.Mock(view=view_of(*map(node, node_ids)))
    assert list(map(manager._role_of, node_ids)) == ["manager", "worker"]
    await manager._membership.confirm(())
    # A member whose own node is a worker was demoted.
    assert list(map(manager._role_of, node_ids)) == ["worker", "worker"]

"""Which primaries the dispatcher need not wait for."""

import pytest
from support.status_world import view_of

from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.synchronous import DrbdConnection, DrbdCopy, Roles, Stage, Synchronous, SyncReport
from pyswarm.manager.volume_data.synchronous.reports import NodeReports


@pytest.mark.parametrize(
    ("connection", "is_current", "lost"),
    [
        (DrbdConnection.CONNECTING, True, {"h1"}),
        (DrbdConnection.CONNECTED, True, set()),
        (DrbdConnection.CONNECTING, False, set()),
        (None, True, set()),
    ],
)
def test_a_primary_is_lost_only_to_a_standby_that_could_take_over(
    connection: DrbdConnection | None, is_current: bool, lost: set[str]
) -> None:
    state = Synchronous(roles=Roles(stage=Stage.PAIRED, primary_id="h1", standby_id="h2"), is_current=is_current)
    volume = Volume(id="data", uid="u", node_id="h1", replication=Replication(synchronous=state))
    reports = NodeReports()
    if connection is not None:
        reports.put("h2", [SyncReport(uid="u", copy=DrbdCopy(connection=connection))], 0.0)
    assert reports.lost_primaries(view_of(volume)) == lost

"""Which primaries the dispatcher need not wait for."""

import pytest
from support.status_world import view_of

from pyswarm.common.types import Volume
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.synchronous import Connection, Copy, Roles, Stage, Synchronous, SyncReport
from pyswarm.manager.volume_data.synchronous.reports import Reports


@pytest.mark.parametrize(
    ("connection", "is_current", "lost"),
    [
        (Connection.CONNECTING, True, {"h1"}),
        (Connection.CONNECTED, True, set()),
        (Connection.CONNECTING, False, set()),
        (None, True, set()),
    ],
)
def test_a_primary_is_lost_only_to_a_standby_that_could_take_over(
    connection: Connection | None, is_current: bool, lost: set[str]
) -> None:
    state = Synchronous(roles=Roles(stage=Stage.PAIRED, primary_id="h1", standby_id="h2"), is_current=is_current)
    volume = Volume(id="data", uid="u", node_id="h1", replication=Replication(synchronous=state))
    reports = Reports()
    if connection is not None:
        reports.put("h2", [SyncReport(uid="u", copy=Copy(connection=connection))], 0.0)
    assert reports.lost_primaries(view_of(volume)) == lost

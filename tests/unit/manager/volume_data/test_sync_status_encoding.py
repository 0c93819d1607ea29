"""What is stored beside the record of a synchronous standby opens in every later release."""

from pathlib import Path

import msgspec
import pytest

from pyswarm.common.types import Cluster, Task, Volume
from pyswarm.common.types.base import EPOCH
from pyswarm.common.types.replication import Replication
from pyswarm.common.types.sync_status import Condition, SyncStatus
from pyswarm.common.types.synchronous import Synchronous
from pyswarm.common.types.volume import RemovedStandby, TaskVolume, VolumeSettings
from pyswarm.manager.consensus.state import entry

RECORDS = {
    "cluster": Cluster(id="c", removed_standbys=(RemovedStandby("u", "data", "n", Synchronous(counter=1)),)),
    "task": Task(id="t", volumes=(TaskVolume(name="data", is_synchronous=True),)),
    "volume": Volume(
        id="v",
        settings=VolumeSettings(standby=1, is_synchronous=True),
        replication=Replication(sync_status=SyncStatus(Condition.NO_HOST, EPOCH, "why", 1)),
    ),
}


@pytest.mark.parametrize("kind", RECORDS)
def test_the_encoding_has_not_changed(kind: str) -> None:
    golden = Path(__file__).parents[3] / "golden" / "state" / f"sync_status_{kind}_v4.hex"
    assert entry.decode_object(kind, msgspec.Raw(bytes.fromhex(golden.read_text()))) == RECORDS[kind]

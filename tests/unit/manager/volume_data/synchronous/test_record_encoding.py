"""The record of a synchronous standby opens in every later release."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec

from pyswarm.common.types.replication import Replication
from pyswarm.common.types.synchronous import Intent, Roles, Stage, Synchronous
from pyswarm.common.types.volume import Volume
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "synchronous_volume_v4.hex"
RECORD = Synchronous(
    roles=Roles(
        generation=3, stage=Stage.PAIRED, resource=7, primary_id="a", standby_id="b", full_sync_generation=2
    ),
    counter=9,
    is_current=True,
    intent=Intent.PROMOTE,
    is_restored=True,
    move_target_id="c",
    outdated_at=datetime(2026, 1, 1, tzinfo=UTC),
)
VOLUME = Volume(id="v", replication=Replication(synchronous=RECORD))


def test_the_encoding_of_the_record_has_not_changed() -> None:
    assert entry.decode_object("volume", msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == VOLUME

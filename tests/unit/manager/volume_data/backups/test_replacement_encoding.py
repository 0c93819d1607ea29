"""A volume whose data was replaced opens in every later release."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec

from pyswarm.common.types.volume import Replacement, Volume
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "replaced_volume_v4.hex"
VOLUME = Volume(id="v", replacement=Replacement(at=datetime(2026, 1, 1, tzinfo=UTC), backup_id="b"))


def test_the_encoding_of_a_replacement_has_not_changed() -> None:
    assert entry.decode_object("volume", msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == VOLUME

"""The fields by which a volume's record names entries of the trash keep their encoding."""

from pathlib import Path

import msgspec

from pyswarm.common.types import Volume
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[3] / "golden/state/trash_entries_v7.hex"
STORED = Volume(id="v", trash_entry_id="e1", found_in_trash="e2")


def test_the_encoding_has_not_changed() -> None:
    assert entry.decode_object(entry.kind_of(STORED), msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == STORED

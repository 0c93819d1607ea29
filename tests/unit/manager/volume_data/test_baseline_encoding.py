"""How a baseline is stored."""

from pathlib import Path

import msgspec

from pyswarm.common.types.baseline import Baseline
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[3] / "golden" / "state" / "baseline_v4.hex"
BASELINE = Baseline(id="uid", content=b"files")


def test_the_encoding_of_a_baseline_has_not_changed() -> None:
    assert entry.decode_object("baseline", msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == BASELINE

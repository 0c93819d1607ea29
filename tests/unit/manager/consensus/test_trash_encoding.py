"""The fields by which volumes and nodes refer to the trash keep their encoding."""

from pathlib import Path

import msgspec

from pyswarm.common.types import Node, NodeDescription, Volume, timestamp
from pyswarm.common.types.node import TrashLoss, VolumeSpace
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[3] / "golden/state/trash_entries_v7.hex"
STORED = Volume(id="v", trash_entry_id="e1", found_in_trash="e2")


def test_the_encoding_has_not_changed() -> None:
    assert entry.decode_object(entry.kind_of(STORED), msgspec.Raw(bytes.fromhex(GOLDEN.read_text()))) == STORED


def test_the_encoding_of_a_nodes_report_has_not_changed() -> None:
    space = VolumeSpace(trash_margin_bytes=-1, trash_losses=(TrashLoss("e", "data", 2, timestamp(3)),))
    node = Node(id="n", description=NodeDescription(volume_space=space))
    encoded = bytes.fromhex(GOLDEN.with_name("trash_reports_v8.hex").read_text())
    assert entry.decode_object(entry.kind_of(node), msgspec.Raw(encoded)) == node

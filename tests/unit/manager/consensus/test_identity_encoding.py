"""What a swarm knows about the identity and the recovery of its data opens in every later release."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest

from pyswarm.common.types import Cluster, ClusterSpec, Service, Volume
from pyswarm.common.types.cluster import ClusterExtras
from pyswarm.common.types.copies import Predecessor, Provenance, SetAside, SetAsideReason
from pyswarm.common.types.service import ServiceRecovery
from pyswarm.common.types.volume import OutdatedCopy, RemovedVolume, VolumeSpec
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[3] / "golden" / "state"
ENDED = datetime(2026, 3, 14, 9, 30, tzinfo=UTC)
SPEC = VolumeSpec(name="shop_data")
MARKS = [SetAside(reason=reason, at=ENDED, operation_id="op", uid="u1", name="data") for reason in SetAsideReason]
PROVENANCE = Provenance(made_for="shop", is_external=True)
PREDECESSOR = Predecessor(uid="u0", name="shop_data", removed_at=ENDED)
REMOVED = RemovedVolume(
    uid="u1", name="shop_data", record=Volume(id="v", spec=SPEC, uid="u1"), removed_at=ENDED, is_moved_out=True
)
#: By the name of the golden file, the objects whose encodings are its lines.
STORED: dict[str, list[entry.Stored]] = {
    "set_aside": [
        *(Volume(id="v", spec=SPEC, set_aside=mark) for mark in MARKS),
        Volume(id="v", spec=SPEC, outdated=(OutdatedCopy(node_id="n", set_aside=MARKS[0]),)),
        Cluster(id="c", has_marked_copies=True),
    ],
    "provenance": [Volume(id="v", spec=SPEC, provenance=known) for known in (PROVENANCE, Provenance())],
    "predecessors": [Volume(id="v", spec=SPEC, predecessors=(PREDECESSOR,))],
    "removed_volume": [Cluster(id="c", removed_volumes=(REMOVED,))],
    "returned_copy": [Volume(id="v", spec=SPEC, set_aside=SetAside(is_returned=True))],
    "trash_entry": [Volume(id="v", spec=SPEC, trash_entry_id="e1")],
    "service_recovery": [Service(id="s", recovery=ServiceRecovery(at=ENDED, is_waiting=True))],
    "volume_trash": [
        Cluster(id="c", spec=ClusterSpec(pyswarm=ClusterExtras(volume_trash_s=seconds))) for seconds in (3600, 0)
    ],
}


@pytest.mark.parametrize("name", STORED)
def test_the_encoding_has_not_changed(name: str) -> None:
    lines = (GOLDEN / f"{name}_v7.hex").read_text().split()
    for stored, line in zip(STORED[name], lines, strict=True):
        assert entry.decode_object(entry.kind_of(stored), msgspec.Raw(bytes.fromhex(line))) == stored

"""The closed paths of a swarm open in every later release."""

from pathlib import Path

import msgspec

from pyswarm.common.types import ClosedPath, Cluster, Domain
from pyswarm.manager.consensus.state import entry

CLUSTER = Cluster(id="c", closed_paths=(ClosedPath(Domain("a.test", "/admin"), "shop_adm", "shop"),))


def test_the_encoding_has_not_changed() -> None:
    golden = Path(__file__).parents[3] / "golden" / "state" / "closed_paths_v5.hex"
    assert entry.decode_object("cluster", msgspec.Raw(bytes.fromhex(golden.read_text()))) == CLUSTER

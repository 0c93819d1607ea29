"""What is stored about the paths of hosts opens in every later release."""

from pathlib import Path

import msgspec
import pytest

from pyswarm.common.types import Node, NodeDescription, Object, Service, Task, Volume, VolumeSpec
from pyswarm.common.types.volume import TaskVolume
from pyswarm.manager.consensus.state import entry

OBJECTS = {
    "volume": Volume(id="v", spec=VolumeSpec(name="/srv/a"), mount_point="/srv"),
    "service": Service(id="s", paths=("/srv/a",)),
    "task": Task(id="t", paths=("/srv/a",), volumes=(TaskVolume(name="/srv/a", mount_point="/srv"),)),
    "node": Node(id="n", description=NodeDescription(shares={"/mnt/nas": "nas:/export"})),
}


@pytest.mark.parametrize(("kind", "stored"), OBJECTS.items())
def test_the_encoding_has_not_changed(kind: str, stored: Object) -> None:
    golden = Path(__file__).parents[3] / "golden" / "state" / f"paths_{kind}_v5.hex"
    assert entry.decode_object(kind, msgspec.Raw(bytes.fromhex(golden.read_text()))) == stored

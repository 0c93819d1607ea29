"""What is stored of a stopped service."""

from pathlib import Path

import msgspec
from support.encodings import is_encoded_as

from pyswarm.common.types import Service, Task, timestamp
from pyswarm.common.types.service import ServiceStop
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[4] / "golden" / "state" / "stopped_service_v4.hex"
STORED = (
    Service(id="s", stopped=ServiceStop(at=timestamp(1e9), grace_ns=0)),
    Service(id="s", pulled_image="web:1@sha256:ab"),
    Task(id="t", stop_grace_ns=0),
)


def test_the_encoding_has_not_changed() -> None:
    for obj, golden in zip(STORED, GOLDEN.read_text().split(), strict=True):
        assert is_encoded_as(entry.encode_object(obj), golden)
        assert entry.decode_object(entry.kind_of(obj), msgspec.Raw(bytes.fromhex(golden))) == obj

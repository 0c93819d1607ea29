"""The stored form of what a node reports."""

from pathlib import Path

import msgspec
from support.encodings import is_encoded_as

from pyswarm.common.compatibility.formats import format_of
from pyswarm.common.types import Node, NodeDescription
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[3] / "golden" / "state"


def test_the_encoding_of_the_addresses_of_listening_ports_has_not_changed() -> None:
    node = Node(id="n", description=NodeDescription(listening_addrs={"udp/53": ("127.0.0.53",)}))
    golden = (GOLDEN / "listening_addrs_v11.hex").read_text().strip()
    assert is_encoded_as(entry.encode_object(node), golden)
    assert entry.decode_object("node", msgspec.Raw(bytes.fromhex(golden))) == node
    assert format_of(node) == 11

"""Compares what this release encodes with the encodings in ``tests/golden/state``."""

import msgspec


def is_encoded_as(encoded: bytes | msgspec.Raw, golden_hex: str) -> bool:
    """Returns whether two MessagePack encodings have the same keys and values. Their bytes may differ, because
    msgspec chooses the header of a map by the number of fields that the type has in that release.
    """
    return bool(msgspec.msgpack.decode(encoded) == msgspec.msgpack.decode(bytes.fromhex(golden_hex)))

"""Decodes the objects in clients' requests."""

from typing import TypeVar

from pyswarm.common.causes import ErrorCause
from pyswarm.common.compatibility.formats import decode_spec
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import Object
from pyswarm.manager.consensus.state.entry import SCHEMA

S = TypeVar("S", bound=Object)


def decoded(data: bytes, kind: type[S]) -> S:
    """Decodes an object of the type ``kind`` from the bytes in a request. Raises InvalidArgument for data that
    this release cannot read.
    """
    try:
        return decode_spec(data, kind, SCHEMA)
    except UNREADABLE_DATA as exc:
        raise InvalidArgument(f"the spec cannot be read: {exc}", ErrorCause.UNREADABLE_SPEC) from exc

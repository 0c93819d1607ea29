"""Says who has made an API request, and from which address. The gateway sends this origin with the control calls
that it makes to the managers for the request.

An origin is believed only from managers, as only they may make these calls (``proto.roles``).
"""

import base64
from collections.abc import Iterable
from contextvars import ContextVar

import msgspec

#: The metadata key with which an origin travels.
ORIGIN_KEY = "pyswarm-origin"


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """Says who has made an API request, and from where."""

    #: The caller's name for people, such as ``uid 0 (root)`` or ``user ann``.
    who: str
    #: The client's address, or the socket that it used.
    source: str = ""
    #: For a user of the swarm, whose rights may be limited, the fingerprint of the user's certificate; otherwise
    #: empty.
    certificate: str = ""


#: Whose request is being answered; None outside requests.
ORIGIN: ContextVar[Origin | None] = ContextVar("origin", default=None)


def origin_metadata() -> tuple[tuple[str, str], ...]:
    """Returns gRPC metadata that says who has made the API request that is being answered, and from where. Empty
    outside a request.
    """
    origin = ORIGIN.get()
    if origin is None:
        return ()
    # Metadata of gRPC is ASCII, and names of users of the host need not be.
    return ((ORIGIN_KEY, base64.b64encode(msgspec.msgpack.encode(origin)).decode()),)


def origin_in(metadata: Iterable[tuple[str, str]]) -> Origin | None:
    """Decodes from a gRPC call's metadata who has made the original API request, and from where. Returns None if
    the gRPC caller has not sent that.
    """
    text = next((value for key, value in metadata if key == ORIGIN_KEY), "")
    return msgspec.msgpack.decode(base64.b64decode(text), type=Origin) if text else None

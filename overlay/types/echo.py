"""The answer to an ICMP echo request. Pure."""

import msgspec


class Echo(msgspec.Struct, frozen=True):
    """The result of pinging one address: the round-trip time, or in ``error`` the reason why no answer came."""

    rtt_s: float = 0.0
    error: str = ""
    #: The largest packet that was answered, if several sizes were tried, or else 0.
    size_bytes: int = 0

"""The answer to an ICMP echo request. Pure."""

import msgspec


class Echo(msgspec.Struct, frozen=True):
    """How one address answered: after ``rtt_s`` seconds, or not at all and why."""

    rtt_s: float = 0.0
    error: str = ""

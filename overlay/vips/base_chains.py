"""Chooses the chains through which packets enter a container's nftables table of virtual IPs."""

import os
import re

#: The chain for the container's own flows, and that for clients behind the container, as behind a VPN server.
OUT, FORWARDED = "out", "forwarded"
#: The priority of the chains. They run before the engine's own rules, which do not know virtual IPs.
PRIORITY = -105
#: Earlier kernels refuse a table that can reject packets at the hook prerouting.
_FIRST_KERNEL_FOR_FORWARDED = (5, 9)


def base_chains(kernel_release: str) -> tuple[str, ...]:
    """Returns the names of the chains that a kernel of this release accepts."""
    version = tuple(int(number) for number in re.findall(r"\d+", kernel_release)[:2])
    return (OUT,) if version < _FIRST_KERNEL_FOR_FORWARDED else (OUT, FORWARDED)


BASE_CHAINS = base_chains(os.uname().release)

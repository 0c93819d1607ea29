"""Chooses the chains through which packets enter a container's nftables table of virtual IPs."""

import os
import re

from pyswarm.overlay.linux.nftmessages import NatHook

#: The priority of the chains. They run before the engine's own rules, which do not know virtual IPs.
PRIORITY = -105
#: Earlier kernels refuse a table that can reject packets at the hook prerouting.
_FIRST_KERNEL_FOR_FORWARDED = (5, 9)


def base_chains(kernel_release: str) -> dict[str, NatHook]:
    """Returns the hook of each chain: ``out`` is for the container's own flows, and ``forwarded`` for the flows of
    clients behind the container, such as those of a VPN server.
    """
    version = tuple(int(number) for number in re.findall(r"\d+", kernel_release)[:2])
    if version < _FIRST_KERNEL_FOR_FORWARDED:
        return {"out": NatHook.OUTPUT}
    return {"out": NatHook.OUTPUT, "forwarded": NatHook.PREROUTING}


BASE_CHAINS = base_chains(os.uname().release)

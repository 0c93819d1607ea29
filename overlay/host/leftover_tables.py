"""Removes pyswarm's nftables tables when the network devices that they were made for no longer exist."""

import socket

from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.types import names
from pyswarm.overlay.types.network import is_vxlan_device

_PREFIX = "pyswarm_"


def remove_leftover_tables(kept_prefixes: tuple[str, ...] = ()) -> None:
    """Removes all of pyswarm's nftables tables if the host has none of pyswarm's tunnel devices, as when a saved
    ruleset was loaded at boot. Tables whose names begin with one of the ``kept_prefixes`` stay.

    Until the cluster's state arrives, such tables would forward connections to the tasks that ran when the ruleset
    was saved. Blocking. Raises OverlayError.
    """
    devices = (*names.DEVICES, names.REPLICATION_DEVICE)
    if any(is_vxlan_device(name) or name in devices for _, name in socket.if_nameindex()):
        return
    with Nft() as nft:
        ours = [
            f"delete table {family} {name}"
            for family, name in nft.tables()
            if name.startswith(_PREFIX) and not name.startswith(kept_prefixes)
        ]
        if ours:
            nft.run("\n".join(ours))

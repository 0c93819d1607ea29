"""The nftables rules of a masquerading router, which puts a host behind NAT as in a home network."""

from .errors import LabError

#: Every router has the same network behind it, as home routers of one make do.
GATEWAY_ADDRESS = "192.168.1.1"
PRIVATE_ADDRESS = "192.168.1.2"

# For each kind: the verdict on packets for the router itself, and the flags of the masquerading. A router that
# accepts a peer's packet tracks it, and then gives the host's own packets to that peer another port.
_KINDS = {"filtering": ("drop", ""), "open": ("accept", ""), "random": ("drop", "fully-random")}


def ruleset(kind: str) -> str:
    """Returns the input for ``nft -f``. Raises LabError for an unknown kind."""
    if kind not in _KINDS:
        raise LabError(f"no kind of router {kind!r}: choose one of {', '.join(_KINDS)}")
    verdict, flags = _KINDS[kind]
    return f"""
flush ruleset
table ip router {{
    chain input {{ type filter hook input priority filter; iifname wan {verdict}; }}
    chain forward {{ type filter hook forward priority filter; iifname wan ct state new,invalid drop; }}
    chain postrouting {{ type nat hook postrouting priority srcnat; oifname wan masquerade {flags}; }}
}}
"""

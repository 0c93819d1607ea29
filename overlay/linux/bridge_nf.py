"""Keeps the frames of overlay bridges out of iptables, which would cost a third of their throughput.

A bridge's frames pass iptables if either the host's setting (``bridge-nf-call-iptables``) or the bridge's own flag
is on. The Docker Engine turns the host's setting on when it starts, and for some networks that it makes. So every
bridge that is no overlay bridge first gets its own flag, and only then is the host's setting turned off. Between
the engine's change and the overlay's next reconciliation, overlay frames pass iptables, which is only slower.

The egress bridge, which connects containers to the outside, always has the flag, as the overlay's firewall table
needs it to keep containers of different networks apart there. The engine sets it unless it was told not to use
iptables.
"""

from collections.abc import Iterable
from pathlib import Path

from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.linkchanges import LinkChanges
from pyswarm.overlay.types.names import EGRESS_BRIDGES
from pyswarm.overlay.types.network import NF_TABLES, BridgeLink, is_overlay_bridge

# Under /proc/sys/net each process sees its own network namespace's settings.
_SETTINGS = {table: Path(f"/proc/sys/net/bridge/bridge-nf-call-{table}") for table in NF_TABLES}

_ENGINE_BRIDGE = "docker0"
_GUARDED = "iptables"


def spare_overlay_bridges(changes: LinkChanges, bridges: Iterable[BridgeLink]) -> bool:
    """Keeps the frames of overlay bridges out of iptables and ip6tables: sets the netfilter flag on each other
    bridge, and then turns the host-wide settings such as ``bridge-nf-call-iptables`` off. Returns whether anything
    was changed.

    Nothing is done if the kernel lacks these settings because its module is not loaded. If the host-wide setting
    is off, and docker0 has no flag to show that it was on, only the egress bridge gets the flag. That bridge
    connects containers to the outside.
    """
    others = [b for b in bridges if not is_overlay_bridge(b.name)]
    values = {table: _read(path) for table, path in _SETTINGS.items()}
    host_wide = {table for table, value in values.items() if value == "1"}
    # Bridges that are made later need the flag too, though the host's setting is off by then. The flag of the
    # engine's first bridge shows that it was on, also to the next process.
    moved = {table for table in _engine_bridge_flags(others) if values[table]}
    changed = False
    for bridge in others:
        always = {_GUARDED} if bridge.name in EGRESS_BRIDGES and values[_GUARDED] else set()
        if lacking := (host_wide | moved | always) - bridge.nf_call:
            changes.set_bridge_nf(bridge, lacking, True)
            changed = True
    for table in host_wide:
        _write(_SETTINGS[table], "0")
        changed = True
    return changed


def give_back(changes: LinkChanges, bridges: Iterable[BridgeLink]) -> None:
    """Restores the bridge netfilter settings of a host that leaves the swarm. If the host-wide
    ``bridge-nf-call-iptables`` is off and docker0 has its own flag, as `spare_overlay_bridges` leaves them, turns
    the setting on again and clears that flag on all bridges but the overlay's. Does the same for ip6tables. Raises
    OverlayError.
    """
    others = [b for b in bridges if not is_overlay_bridge(b.name)]
    moved = {table for table in _engine_bridge_flags(others) if _read(_SETTINGS[table]) == "0"}
    for table in moved:
        _write(_SETTINGS[table], "1")
    for bridge in others:
        if own := moved & bridge.nf_call:
            changes.set_bridge_nf(bridge, own, False)


def _engine_bridge_flags(bridges: Iterable[BridgeLink]) -> frozenset[str]:
    """Returns the firewalls, such as ``iptables`` and ``ip6tables``, for which the bridge docker0 has its own
    netfilter flag (``nf_call_*``) set.
    """
    return next((bridge.nf_call for bridge in bridges if bridge.name == _ENGINE_BRIDGE), frozenset())


def _write(path: Path, value: str) -> None:
    try:
        path.write_text(value)
    except OSError as exc:
        raise OverlayError(f"cannot write {path}: {exc.strerror}") from exc


def _read(path: Path) -> str:
    try:
        return path.read_text().strip()
    except OSError:
        return ""

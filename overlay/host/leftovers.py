"""Removes what an earlier membership in a swarm left on this host."""

import asyncio
import contextlib
from pathlib import Path

from pyswarm.common.runtime.clock import SystemClock
from pyswarm.overlay.enginerules.closed_bridges import PROGRAMS, ClosedBridges
from pyswarm.overlay.enginerules.saved import make_readable
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.firewall.enginetable import let_pass
from pyswarm.overlay.firewall.host import change_firewalls
from pyswarm.overlay.firewall.plan import removals
from pyswarm.overlay.forwarding.reconcile import Reconciler
from pyswarm.overlay.host.leftover_tables import remove_leftover_tables
from pyswarm.overlay.ipv6.process import RelayProcesses
from pyswarm.overlay.linux.address import remove_local_addr
from pyswarm.overlay.linux.linkchanges import netlink
from pyswarm.overlay.linux.networks import Kernel
from pyswarm.overlay.mesh.reconcile import MeshReconciler
from pyswarm.overlay.proxy.process import HaproxyProcess
from pyswarm.overlay.replication.reconcile import PathReconciler
from pyswarm.overlay.shaping.service import bring_all
from pyswarm.overlay.transport.choice import Transports
from pyswarm.overlay.transport.vxlan import Vxlan
from pyswarm.overlay.types.network import ALIAS_PREFIX, EGRESS_DEVICE, RESOLVER_ADDR, DeleteLink, is_overlay_bridge
from pyswarm.overlay.types.tap import TapParams
from pyswarm.overlay.wireguard.device import Device


def _any_transports() -> Transports:
    """Returns plain VXLAN as the only way to carry packets between hosts, for a reconciler that only removes
    devices. Any way will do, as devices are removed by their names and interface aliases.
    """
    return Transports(Vxlan())


async def remove_leftover_devices() -> list[str]:
    """Removes pyswarm's VXLAN devices, routing rules and nftables tables, and the address of its DNS resolver,
    from a host that is in no swarm. Returns the names of the removed devices of networks.

    A device that stayed would hold the UDP port that a new overlay needs.
    """
    await asyncio.to_thread(remove_local_addr, RESOLVER_ADDR)
    await asyncio.to_thread(MeshReconciler("", "", _any_transports).remove)
    await asyncio.to_thread(PathReconciler().remove)
    devices = await asyncio.to_thread(lambda: Reconciler("", "", _any_transports).prune((), ()))
    await asyncio.to_thread(remove_leftover_tables)
    return devices


async def remove_saved_rules() -> None:
    """Cleans up after a saved nftables ruleset was loaded, as at boot.

    Removes pyswarm's nftables tables, unless the host has one of pyswarm's tunnel devices, and the stale copies of
    Docker's rules. Moves the admin's rules that iptables cannot read to a table of their own. Raises OverlayError.
    """
    await asyncio.to_thread(remove_leftover_tables)
    await asyncio.to_thread(make_readable)


def remove_devices_of_other_transport(*, userspace: bool) -> None:
    """Removes pyswarm's kernel VXLAN devices if this host does VXLAN in a userspace forwarder (``userspace``), and
    otherwise that forwarder's TAP devices. Errors are ignored. Blocking.

    Both kinds need the same UDP port, so a reconciliation that replaces them one by one would fail until the last
    is gone.
    """
    # After an error, the passes report its cause and replace the devices on retries.
    with contextlib.suppress(OverlayError), netlink(Kernel) as kernel:
        ours = [link for link in kernel.devices().vxlans.values() if link.alias.startswith(ALIAS_PREFIX)]
        kernel.apply([DeleteLink(link.name) for link in ours if isinstance(link.params, TapParams) != userspace])


async def remove_leftover_tunnel(run_dir: Path) -> None:
    """Removes the WireGuard tunnel of the daemon with this run directory. Raises OverlayError."""
    try:
        await asyncio.to_thread(Device(run_dir).remove)
    except OSError as exc:
        raise OverlayError(f"cannot remove the WireGuard tunnel: {exc}") from exc


async def remove_leftover_proxy(run_dir: Path) -> None:
    """Ends the HTTPS proxy of the daemon with this run directory, and removes its keys. Raises OverlayError."""
    await HaproxyProcess(run_dir, SystemClock()).stop()


async def remove_leftover_relays(run_dir: Path) -> None:
    """Ends the relay processes, which serve published ports to IPv6 clients, of the daemon with this run
    directory.
    """
    await RelayProcesses(run_dir).remove_all()


async def remove_leftover_bridges() -> None:
    """Removes the bridges of cluster networks and the egress bridge, which connects containers to the outside.
    Call it after the Docker Engine that made them was uninstalled. Raises OverlayError.
    """
    await asyncio.to_thread(_remove_bridges)


def _remove_bridges() -> None:
    with netlink(Kernel) as kernel:
        names = [name for name in kernel.devices().bridges if is_overlay_bridge(name) or name == EGRESS_DEVICE]
        kernel.apply([DeleteLink(name) for name in names])


async def give_back_host() -> None:
    """Undoes pyswarm's changes to the network settings of a host that leaves the swarm.

    It removes the devices that limited the bandwidth of tasks, pyswarm's rules in the host's firewall, and
    repeated jumps to the chain DOCKER-USER. It lets bridged frames pass iptables again if they did so before.

    Call it after the host's containers and networks are gone, as Docker and the overlay change those jumps and the
    bridges' settings with each network. Raises OverlayError.
    """
    await asyncio.to_thread(_give_back_host)


def _give_back_host() -> None:
    bring_all({})
    let_pass(False)
    for program in PROGRAMS:
        with contextlib.suppress(OverlayError):  # as on a host without IPv6
            ClosedBridges(program).remove()
    with netlink(Kernel) as kernel:
        kernel.give_back_bridge_settings()
    change_firewalls(removals)  # a rule that stays does no harm

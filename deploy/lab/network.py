"""Makes the hosts' network: a namespace for each, and a switch namespace with a bridge between them."""

import json
import os
from pathlib import Path

from . import router
from .names import NETNS_DIR, Lab, LabHost
from .processes import run

# Keeps frames from the switch's netfilter, which would process every packet between hosts a second time.
_NO_BRIDGE_FILTER = """
for table in /proc/sys/net/bridge/bridge-nf-call-*; do [ ! -e "$table" ] || echo 0 > "$table"; done
"""
# Sets what Debian 13's package linux-sysctl-defaults sets for a network namespace. Devices inherit the defaults.
_DEBIAN_SYSCTLS = """
cd /proc/sys/net/ipv4
echo 2 > conf/default/rp_filter
echo 0 > conf/default/accept_source_route
echo 1 > conf/default/promote_secondaries
echo 0 2147483647 > ping_group_range || true  # A user namespace may lack these groups.
"""


def is_mounted(path: Path) -> bool:
    """Returns whether a namespace is bind-mounted at ``path``."""
    try:
        return os.stat(path).st_dev != os.stat(path.parent).st_dev
    except FileNotFoundError:
        return False


def _ensure_netns(path: Path) -> None:
    """Makes a network namespace unless it exists.

    An interrupted attempt leaves a plain file, which is replaced.
    """
    if is_mounted(path):
        return
    path.unlink(missing_ok=True)
    run("ip", "netns", "add", path.name)


def _batch(netns: str, *lines: str) -> None:
    run("ip", "-n", netns, "-batch", "-", stdin="\n".join(lines) + "\n")


def _links(netns: str) -> dict[str, list[str]]:
    """Returns the name of each link in a namespace, with its flags."""
    return {link["ifname"]: link["flags"] for link in json.loads(run("ip", "-n", netns, "-j", "link", "show"))}


def bridge_filter_off(lab: Lab) -> None:
    """Stops netfilter from processing bridged frames in the switch's namespace.

    This is repeated once the engines run, as the first engine on a machine may load br_netfilter, which starts
    with filtering on.
    """
    run("nsenter", f"--net={lab.switch_netns}", "--", "sh", "-c", _NO_BRIDGE_FILTER)


def ensure_switch(lab: Lab) -> None:
    """Makes the switch's namespace, bridge and address."""
    _ensure_netns(lab.switch_netns)
    if lab.bridge not in _links(lab.switch_name):
        _batch(lab.switch_name, f"link add {lab.bridge} type bridge stp_state 0 mcast_snooping 0")
    _batch(
        lab.switch_name,
        "link set lo up",
        f"addr replace {lab.switch_address}/24 dev {lab.bridge}",
        f"link set {lab.bridge} up",
    )
    bridge_filter_off(lab)


def ensure_host(host: LabHost) -> None:
    """Makes the host's namespaces, and its link to the switch.

    There is no default route, so nothing outside is reachable, and a pull from a registry fails at once.
    """
    _ensure_netns(host.netns)
    if host.stock_flag.exists():
        run("nsenter", f"--net={host.netns}", "--", "sh", "-ec", _DEBIAN_SYSCTLS)
    if not is_mounted(host.uts):
        host.uts.touch()
        run("unshare", f"--uts={host.uts}", "--", "hostname", host.name)
    if host.router_file.exists():
        _ensure_router(host)
    else:
        _plug_into_switch(host, host.kernel_name, "eth0")


def put_behind_router(host: LabHost, kind: str) -> None:
    """Puts a masquerading router between a host and the switch, or changes the kind of the one that is there."""
    router.ruleset(kind)  # refuses an unknown kind before anything changes
    if not host.router_file.exists():
        remove_link(host)
    host.router_file.write_text(kind)
    ensure_host(host)


def _ensure_router(host: LabHost) -> None:
    """Sets up a masquerading router between the host and the switch. The router takes over the host's switch port
    and address.
    """
    name = host.router_netns.name
    _ensure_netns(host.router_netns)
    enter = ("nsenter", f"--net={host.router_netns}", "--")
    run(*enter, "nft", "-f", "-", stdin=router.ruleset(host.router_file.read_text()))
    run(*enter, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
    _plug_into_switch(host, name, "wan")
    _ensure_cable(host.kernel_name, "eth0", name, "lan")
    _set_up(name, "lan", router.GATEWAY_ADDRESS)
    _set_up(host.kernel_name, "eth0", router.PRIVATE_ADDRESS)
    _batch(host.kernel_name, f"route replace {host.lab.network}.0/24 via {router.GATEWAY_ADDRESS}")


def _plug_into_switch(host: LabHost, netns: str, device: str) -> None:
    lab = host.lab
    _ensure_cable(netns, device, lab.switch_name, host.kernel_name)
    _batch(lab.switch_name, f"link set {host.kernel_name} master {lab.bridge} up")
    _set_up(netns, device, host.address)


def _ensure_cable(netns: str, device: str, other_netns: str, other_device: str) -> None:
    # Both ends of a veth are removed together, so it is enough to check one.
    if device not in _links(netns):
        run(
            *f"ip link add {device} netns {netns} mtu 1500 type veth".split(),
            *f"peer name {other_device} netns {other_netns} mtu 1500".split(),
        )


def _set_up(netns: str, device: str, address: str) -> None:
    _batch(netns, "link set lo up", f"addr replace {address}/24 broadcast + dev {device}", f"link set {device} up")


def set_link(host: LabHost, up: bool) -> None:
    """Cuts a host off at the switch, or undoes that. To the host it looks like a pulled cable."""
    run("ip", "-n", host.lab.switch_name, "link", "set", host.kernel_name, "up" if up else "down")


def remove_link(host: LabHost) -> None:
    """Removes both ends of the host's cable, which may be gone already."""
    if link_is_up(host) is not None:
        run("ip", "-n", host.lab.switch_name, "link", "del", host.kernel_name)


def link_is_up(host: LabHost) -> bool | None:
    """Returns whether the host's port on the switch is up, or None if the port does not exist."""
    if not is_mounted(host.lab.switch_netns):
        return None
    flags = _links(host.lab.switch_name).get(host.kernel_name)
    return None if flags is None else "UP" in flags


def namespaces(lab: Lab) -> list[Path]:
    """Returns the lab's network namespaces, including those that an interrupted attempt left."""
    if not NETNS_DIR.is_dir():
        return []
    return sorted(path for path in NETNS_DIR.iterdir() if lab.owned.fullmatch(path.name))


def remove_namespaces(lab: Lab) -> None:
    """Removes the namespaces and the links in them."""
    for path in namespaces(lab):
        remove_namespace(path)


def remove_namespace(path: Path) -> None:
    """Removes one network namespace and the links in it, or what an interrupted attempt left of it."""
    if is_mounted(path):
        run("ip", "netns", "del", path.name)
    path.unlink(missing_ok=True)
